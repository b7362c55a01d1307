package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/chaos/loadgen"
	"github.com/noriahq/noria/internal/chaos/nodeapi"
)

// Clients run an open loop. Their in-flight requests are bounded per node, and per key at a node,
// so that an unresponsive node or holder does not block other keys. A request that cannot start
// within maxStartDelay is skipped.
const (
	maxInFlightPerNode = 256
	maxInFlightPerKey  = 8
	maxStartDelay      = time.Second

	acquireInterval = 5 * time.Millisecond
)

// A load sends the requests of a run.
type load struct {
	plan       Plan
	fleet      Fleet
	allChecker AllChecker // nil if unsupported
	saver      Saver      // nil if unsupported
	limits     []uint8    // by key
	together   [][]int32  // see History.Together
	hot        []uint8    // limits of the hot keys, which come first
	base       time.Time
	balancer   *balancer

	tally    [3]atomic.Int64 // by outcome
	degraded atomic.Int64
	skipped  atomic.Int64
	ids      atomic.Int64 // the last request ID

	mu      sync.Mutex
	records []Record      // guarded by mu
	errors  loadgen.Kinds // guarded by mu

	failures []Failure // the first maxFailures; guarded by mu
}

func newLoad(p Plan, fleet Fleet, limits []uint8, s *balancer) *load {
	l := &load{plan: p, fleet: fleet, limits: limits, hot: p.hot(), balancer: s, errors: loadgen.Kinds{}}
	l.saver, _ = fleet.(Saver)
	if l.allChecker, _ = fleet.(AllChecker); l.allChecker != nil {
		l.together = p.checkedWith(limits)
	}
	return l
}

// run sends requests until sending ends, waits for those in flight, and returns the
// sorted records. Canceling ctx, the parent of sending, aborts them.
func (l *load) run(ctx, sending context.Context) []Record {
	var g sync.WaitGroup
	for client := range l.plan.Clients {
		g.Go(func() { l.runClient(ctx, sending, client, &g) })
	}
	g.Wait()
	slices.SortFunc(l.records, func(a, b Record) int { return cmp.Compare(a.Called, b.Called) })
	return l.records
}

func (l *load) runClient(ctx, sending context.Context, client int, g *sync.WaitGroup) {
	r := rand.New(rand.NewPCG(l.plan.Seed, uint64(client)+1)) //nolint:gosec // load is no secret
	few := rand.NewZipf(r, 1.3, 8, uint64(l.plan.Keys-1))
	// Clients interleave in the schedule, which splits the rate evenly.
	p := loadgen.Pacer{
		Began: l.base, For: l.plan.maxLength(), Schedule: loadgen.Even(l.plan.Rate), First: int64(client), Stride: int64(l.plan.Clients),
	}
	for p.Next(sending) {
		key := l.pickKey(r, few, p.Due.Sub(l.base))
		record := Record{
			Called: p.Due.Sub(l.base), Key: int32(key), Cost: int32(1 + r.Int64N(l.plan.Limits[l.limits[key]].Cost)), Client: uint8(client),
		}
		if l.plan.Limits[l.limits[key]].Reserve {
			record.Refund = r.Int32N(record.Cost + 1)
		}
		choice := r.Uint32()
		g.Go(func() { l.dispatch(ctx, record, choice) })
	}
}

// dispatch sends and records the request scheduled at record.Called. The random choice selects the node.
func (l *load) dispatch(ctx context.Context, record Record, choice uint32) {
	for last := record.Called + maxStartDelay; ctx.Err() == nil; time.Sleep(acquireInterval) {
		// Read the clock first, because the chosen node may be killed in between.
		if record.Called = time.Since(l.base); record.Called > last {
			l.skipped.Add(1)
			return
		}
		permit, name, ok := l.balancer.acquire(record.Client, record.Key, choice)
		if !ok {
			continue
		}
		record.Asked = permit.node
		checks := l.checksOf(&record)
		l.send(ctx, &record, name, checks)
		l.balancer.release(permit)
		if record.Outcome == Allowed && checks[0].Reserve > 0 {
			l.settle(ctx, &record, checks, choice)
		}
		if ctx.Err() == nil { // cancellation may have caused the result
			l.mu.Lock()
			l.records = append(l.records, record)
			l.mu.Unlock()
		}
		return
	}
}

// pickKey picks each hot key with probability Limit.Hot. Half of the other picks follow a Zipf distribution.
func (l *load) pickKey(r *rand.Rand, few *rand.Zipf, due time.Duration) int {
	at := r.Float64()
	for key, limit := range l.hot {
		at -= l.plan.Limits[limit].Hot
		if at < 0 {
			return key
		}
	}
	inUse := l.plan.Keys
	if l.plan.NewKeys {
		inUse = min(inUse, 1+int(float64(inUse)*float64(due)/float64(l.plan.Duration)))
	}
	if r.IntN(2) == 0 {
		rank := int(few.Uint64()) % inUse
		return either(l.plan.NewKeys, inUse-1-rank, rank)
	}
	return r.IntN(inUse)
}

// send makes the request and completes record.
func (l *load) send(run context.Context, record *Record, node string, checks []Check) {
	ctx, cancel := context.WithTimeout(run, l.plan.Timeout)
	defer cancel()
	resp, err := l.check(ctx, node, checks)
	record.Returned = time.Since(l.base)
	if err != nil {
		if run.Err() == nil { // ignores cancellation
			l.tally[Failed].Add(1)
			l.countError(err, record.Called, node)
		}
		return
	}
	record.Outcome, record.Source, record.Decided = Denied, sourceOf(resp), l.balancer.index(resp.Node)
	if resp.Allowed {
		record.Outcome = Allowed
		record.Returned += resp.Delay
	}
	l.tally[record.Outcome].Add(1)
	if resp.Degraded {
		l.degraded.Add(1)
	}
}

// checksOf returns the checks for record's key and its group. Budget requests have IDs, so that a
// failover cannot charge them twice.
func (l *load) checksOf(record *Record) []Check {
	keys := []int32{record.Key}
	if l.together != nil {
		keys = l.together[record.Key]
	}
	checks := make([]Check, len(keys))
	for i, key := range keys {
		checks[i] = l.zeroCostCheck(int(key))
		checks[i].Cost, checks[i].Client = int64(record.Cost), int(record.Client)
		if l.plan.isBudget(l.plan.Limits[l.limits[key]]) {
			checks[i].ID = fmt.Sprint("r", l.ids.Add(1))
			checks[i].Reserve = either(l.plan.Limits[l.limits[record.Key]].Reserve, reservationTTL, 0)
		}
	}
	return checks
}

func (l *load) check(ctx context.Context, node string, checks []Check) (Answer, error) {
	if len(checks) == 1 {
		return l.fleet.Check(ctx, node, checks[0])
	}
	return l.allChecker.CheckAll(ctx, node, checks)
}

func (l *load) zeroCostCheck(key int) Check {
	limit := l.plan.Limits[l.limits[key]]
	return Check{Key: keyName(key), Limit: limit.Limit, Durability: limit.Durability, OnLost: limit.OnLost, ColdStart: limit.ColdStart}
}

// maxFailures is the number of failed requests that are recorded individually.
const maxFailures = 2000

func (l *load) countError(err error, called time.Duration, node string) {
	kind := errorKind(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.errors.Add(kind, 1)
	if len(l.failures) < maxFailures {
		l.failures = append(l.failures, Failure{Called: called, Node: node, Error: oneLine(err)})
	}
}

func oneLine(err error) string {
	text := strings.Join(strings.Fields(err.Error()), " ")
	return strings.ToValidUTF8(text[:min(len(text), 200)], "")
}

func errorKind(err error) string {
	code := status.Code(err)
	switch {
	case errors.Is(err, context.DeadlineExceeded) || code == codes.DeadlineExceeded:
		return "no answer until the deadline"
		// a closed connection is reported as Canceled
	case errors.Is(err, nodeapi.ErrUnreachable) || code == codes.Unavailable || code == codes.Canceled:
		return "connection refused or broken"
	case code != codes.Unknown:
		return fmt.Sprint("gRPC status ", code)
	}
	return truncate(err.Error())
}
