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

	"github.com/noriahq/noria/e2e/internal/loadgen"
	"github.com/noriahq/noria/e2e/internal/nodeapi"
)

// A client starts its requests on schedule, whether or not earlier ones have their answers. At each node it has at most perNode
// requests in flight, and at most perKey of these for one key. So neither an unresponsive node nor a hot key whose holder is
// silent keeps the client from asking for other keys. A request is skipped if no node has room for it within giveUp of its
// scheduled time.
const (
	perNode = 256
	perKey  = 8
	giveUp  = time.Second

	roomEvery = 5 * time.Millisecond // interval at which a request looks for room
)

// A load sends the requests of a run.
type load struct {
	plan     Plan
	fleet    Fleet
	several  AllChecker // nil if the fleet is none
	saver    Saver      // nil if the fleet is none
	limits   []uint8    // by key
	together [][]int32  // see History.Together
	hot      []uint8    // limits of the first keys, which are the hot ones
	base     time.Time
	seats    *seats

	tally   [3]atomic.Int64 // by outcome
	degrade atomic.Int64
	skipped atomic.Int64
	ids     atomic.Int64 // the last request ID

	mu      sync.Mutex
	records []Record      // guarded by mu
	errors  loadgen.Kinds // guarded by mu

	failures []Failure // the first maxFailures; guarded by mu
}

// newLoad returns a load that sends the requests of p to the fleet.
func newLoad(p Plan, fleet Fleet, limits []uint8, s *seats) *load {
	l := &load{plan: p, fleet: fleet, limits: limits, hot: p.hot(), seats: s, errors: loadgen.Kinds{}}
	l.saver, _ = fleet.(Saver)
	if l.several, _ = fleet.(AllChecker); l.several != nil {
		l.together = p.checkedWith(limits)
	}
	return l
}

// run sends requests until the plan's duration is over or sending ends, and returns all records, sorted by time. It waits for
// the requests in flight, which have a deadline. The end of ctx, the parent of sending, interrupts them.
func (l *load) run(ctx, sending context.Context) []Record {
	var g sync.WaitGroup
	for client := range l.plan.Clients {
		g.Go(func() { l.runClient(ctx, sending, client, &g) })
	}
	g.Wait()
	slices.SortFunc(l.records, func(a, b Record) int { return cmp.Compare(a.Called, b.Called) })
	return l.records
}

// runClient starts the requests of one client, each in a goroutine of g.
func (l *load) runClient(ctx, sending context.Context, client int, g *sync.WaitGroup) {
	r := rand.New(rand.NewPCG(l.plan.Seed, uint64(client)+1)) //nolint:gosec // load is no secret
	few := rand.NewZipf(r, 1.3, 8, uint64(l.plan.Keys-1))
	// The clients take turns in the schedule, so each client has an equal share of the rate.
	p := loadgen.Pacer{Began: l.base, For: l.plan.Duration, Schedule: loadgen.Even(l.plan.Rate), First: int64(client), Stride: int64(l.plan.Clients)}
	for p.Next(sending) {
		key := l.pickKey(r, few, p.Due.Sub(l.base))
		record := Record{Called: p.Due.Sub(l.base), Key: int32(key), Cost: int32(1 + r.Int64N(l.plan.Limits[l.limits[key]].Cost)), Client: uint8(client)}
		if l.plan.Limits[l.limits[key]].Reserve {
			record.Refund = r.Int32N(record.Cost + 1)
		}
		choice := r.Uint32()
		g.Go(func() { l.ask(ctx, record, choice) })
	}
}

// ask sends the request that record describes, and keeps the result. record.Called is its scheduled time. The random
// number choice selects the node.
func (l *load) ask(ctx context.Context, record Record, choice uint32) {
	for last := record.Called + giveUp; ctx.Err() == nil; time.Sleep(roomEvery) {
		// The clock is read before a node is chosen, because the node may be killed between the two.
		if record.Called = time.Since(l.base); record.Called > last {
			l.skipped.Add(1)
			return
		}
		seat, name, ok := l.seats.acquire(record.Client, record.Key, choice)
		if !ok {
			continue
		}
		record.Asked = seat.node
		checks := l.checksOf(&record)
		l.send(ctx, &record, name, checks)
		l.seats.release(seat)
		if record.Outcome == Allowed && checks[0].Reserve > 0 {
			l.settle(ctx, &record, checks, choice)
		}
		if ctx.Err() == nil { // otherwise the run was stopped, which may have caused the result
			l.mu.Lock()
			l.records = append(l.records, record)
			l.mu.Unlock()
		}
		return
	}
}

// pickKey returns a random key for a request at the given time. Each hot key is picked with the probability Limit.Hot. Half of the other requests are for a
// few frequent keys.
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

// send sends the request that record describes to a node, and completes the record.
func (l *load) send(run context.Context, record *Record, node string, checks []Check) {
	ctx, cancel := context.WithTimeout(run, l.plan.Timeout)
	defer cancel()
	answer, err := l.check(ctx, node, checks)
	record.Returned = time.Since(l.base)
	if err != nil {
		if run.Err() == nil { // otherwise the end of the run caused the error
			l.tally[Failed].Add(1)
			l.countError(err, record.Called, node)
		}
		return
	}
	record.Outcome, record.Source, record.Decided = Denied, sourceOf(answer), l.seats.index(answer.Node)
	if answer.Allowed {
		record.Outcome = Allowed
		record.Returned += answer.Delay
	}
	l.tally[record.Outcome].Add(1)
	if answer.Degraded {
		l.degrade.Add(1)
	}
}

// checksOf returns the checks for the key of record, and for the keys that are checked with it. Requests for budgets have
// IDs, without which a charge may be repeated when its holder dies.
func (l *load) checksOf(record *Record) []Check {
	keys := []int32{record.Key}
	if l.together != nil {
		keys = l.together[record.Key]
	}
	checks := make([]Check, len(keys))
	for i, key := range keys {
		checks[i] = l.freeCheck(int(key))
		checks[i].Cost, checks[i].Client = int64(record.Cost), int(record.Client)
		if l.plan.isBudget(l.plan.Limits[l.limits[key]]) {
			checks[i].ID = fmt.Sprint("r", l.ids.Add(1))
			checks[i].Reserve = either(l.plan.Limits[l.limits[record.Key]].Reserve, reserveFor, 0)
		}
	}
	return checks
}

// check sends checks to a node, in one request.
func (l *load) check(ctx context.Context, node string, checks []Check) (Answer, error) {
	if len(checks) == 1 {
		return l.fleet.Check(ctx, node, checks[0])
	}
	return l.several.CheckAll(ctx, node, checks)
}

// freeCheck returns a check of the key with a cost of 0.
func (l *load) freeCheck(key int) Check {
	limit := l.plan.Limits[l.limits[key]]
	return Check{Key: keyName(key), Limit: limit.Limit, Durability: limit.Durability, OnLost: limit.OnLost, ColdStart: limit.ColdStart}
}

// maxFailures is the number of failed requests that are recorded individually.
const maxFailures = 2000

// countError counts an error by its kind, and records the failed request.
func (l *load) countError(err error, called time.Duration, node string) {
	kind := kindOf(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.errors.Add(kind, 1)
	if len(l.failures) < maxFailures {
		l.failures = append(l.failures, Failure{Called: called, Node: node, Error: oneLine(err)})
	}
}

// oneLine returns the text of err as one line of at most 200 bytes.
func oneLine(err error) string {
	text := strings.Join(strings.Fields(err.Error()), " ")
	return strings.ToValidUTF8(text[:min(len(text), 200)], "")
}

// kindOf returns the same text for all errors of one kind.
func kindOf(err error) string {
	code := status.Code(err)
	switch {
	case errors.Is(err, context.DeadlineExceeded) || code == codes.DeadlineExceeded:
		return "no answer until the deadline"
	case errors.Is(err, nodeapi.ErrUnreachable) || code == codes.Unavailable || code == codes.Canceled: // a closed connection is reported as Canceled
		return "connection refused or broken"
	case code != codes.Unknown:
		return fmt.Sprint("gRPC status ", code)
	}
	return clip(err.Error())
}
