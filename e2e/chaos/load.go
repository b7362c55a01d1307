package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Each client has several workers. At most perNode of them may wait for the same node, so an unresponsive node cannot block
// the client. A request that cannot start within giveUp of its scheduled time is skipped.
const (
	workers = 24
	perNode = 8
	giveUp  = time.Second
)

// A load sends the requests of a run.
type load struct {
	plan   Plan
	fleet  Fleet
	limits []uint8 // by key
	hot    []uint8 // limits of the first keys, which are the hot ones
	base   time.Time
	until  time.Time
	seats  *seats

	tickets [MaxClients]atomic.Int64
	tally   [3]atomic.Int64 // by outcome
	degrade atomic.Int64
	skipped atomic.Int64

	mu     sync.Mutex
	errors map[string]int64 // guarded by mu

	failures []Failure // the first maxFailures; guarded by mu
}

// newLoad returns a load that sends the requests of p to the fleet.
func newLoad(p Plan, fleet Fleet, limits []uint8, s *seats) *load {
	return &load{plan: p, fleet: fleet, limits: limits, hot: p.hot(), seats: s, errors: map[string]int64{}}
}

// run sends requests until the plan's duration is over or ctx ends, and returns all records. It waits for the requests
// in flight, which have a deadline.
func (l *load) run(ctx context.Context) []Record {
	l.until = l.base.Add(l.plan.Duration)
	all := make([][]Record, l.plan.Clients*workers)
	var g sync.WaitGroup
	for i := range all {
		g.Go(func() { all[i] = l.work(ctx, i/workers, uint64(i)) })
	}
	g.Wait()
	return sortRecords(all)
}

// work runs one worker of a client.
func (l *load) work(ctx context.Context, client int, number uint64) []Record {
	r := rand.New(rand.NewPCG(l.plan.Seed, number+1)) //nolint:gosec // load is no secret
	few := rand.NewZipf(r, 1.3, 8, uint64(l.plan.Keys-1))
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var records []Record
	for {
		// The clients take turns in the schedule, so each client has an equal share of the rate.
		ticket := (l.tickets[client].Add(1)-1)*int64(l.plan.Clients) + int64(client)
		start := l.base.Add(schedule(ticket, l.plan.Rate))
		if !start.Before(l.until) || !sleep(ctx, timer, time.Until(start)) {
			return records
		}
		if time.Since(start) > giveUp {
			l.skipped.Add(1)
			continue
		}
		key := l.pickKey(r, few)
		called := time.Since(l.base) // read before a node is chosen, because the node may be killed between the two
		node, name := l.seats.acquire(client, r)
		if node < 0 {
			l.skipped.Add(1)
			continue
		}
		limit := l.plan.Limits[l.limits[key]]
		record := l.send(ctx, called, client, name, key, 1+r.Int64N(limit.Cost))
		l.seats.release(client, node)
		if ctx.Err() != nil {
			return records // the run was stopped, which may have caused the result
		}
		record.Asked = uint16(node)
		records = append(records, record)
	}
}

// pickKey returns a random key. Each hot key is picked with the probability Limit.Hot. Half of the other requests are for a
// few frequent keys.
func (l *load) pickKey(r *rand.Rand, few *rand.Zipf) int {
	at := r.Float64()
	for key, limit := range l.hot {
		if at -= l.plan.Limits[limit].Hot; at < 0 {
			return key
		}
	}
	if r.IntN(2) == 0 {
		return int(few.Uint64())
	}
	return r.IntN(l.plan.Keys)
}

// schedule returns the start time of a ticket's request, relative to the first request.
func schedule(ticket int64, rate int) time.Duration {
	whole, part := ticket/int64(rate), ticket%int64(rate)
	return time.Duration(whole)*time.Second + time.Duration(part)*time.Second/time.Duration(rate)
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, timer *time.Timer, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer.Reset(d)
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// send sends a check to a node and returns its record. The argument called is the start time of the request.
func (l *load) send(run context.Context, called time.Duration, client int, node string, key int, cost int64) Record {
	ctx, cancel := context.WithTimeout(run, l.plan.Timeout)
	defer cancel()
	c := l.freeCheck(key)
	c.Cost, c.Client = cost, client
	record := Record{Key: int32(key), Cost: int32(cost), Called: called}
	answer, err := l.fleet.Check(ctx, node, c)
	record.Returned = time.Since(l.base)
	if err != nil {
		if run.Err() == nil { // otherwise the end of the run caused the error
			l.tally[Failed].Add(1)
			l.countError(err, record.Called, node)
		}
		return record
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
	return record
}

// freeCheck returns a check of the key with a cost of 0.
func (l *load) freeCheck(key int) Check {
	limit := l.plan.Limits[l.limits[key]]
	return Check{Key: keyName(key), Limit: limit.Limit, Durability: limit.Durability, OnLost: limit.OnLost, ColdStart: limit.ColdStart}
}

// maxKinds is the number of kinds of errors that are counted separately. maxFailures is the number of failed requests
// that are recorded individually.
const (
	maxKinds    = 20
	maxFailures = 2000
)

// countError counts an error by its kind, and records the failed request.
func (l *load) countError(err error, called time.Duration, node string) {
	kind := kindOf(err)
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.errors[kind]; !known && len(l.errors) >= maxKinds {
		kind = "other"
	}
	l.errors[kind]++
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
	case errors.Is(err, errUnreachable) || code == codes.Unavailable || code == codes.Canceled: // a closed connection is reported as Canceled
		return "connection refused or broken"
	case code != codes.Unknown:
		return fmt.Sprint("gRPC status ", code)
	}
	return clip(err.Error())
}

// errUnreachable is wrapped by errors of connections.
var errUnreachable = errors.New("node cannot be reached")
