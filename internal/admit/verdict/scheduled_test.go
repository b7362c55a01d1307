package verdict

import (
	"fmt"
	"math/bits"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/problem"
)

// scheduledBy gives r a Ticket for the scheduler that has the given limits.
func (r *request) scheduledBy(limits ...Limit) *request {
	call := schedule.Call{Name: limits[0].Name, Key: limits[0].Name, MaxWait: 10 * time.Second}
	for _, l := range limits {
		call.Demands = append(call.Demands, schedule.Demand{
			Key: l.Request.Key, Name: l.Name, Estimate: l.Unit == Tokens, Learn: true,
		})
	}
	r.Ticket = &Ticket{Call: call, Schedulers: r.Schedulers}
	return r
}

// admit waits for r's turn and, unlike Decide, keeps it.
func (r *request) admit() *request {
	r.f.Helper()
	if allowed, err := r.CheckWithin(r.f.Context(), r.f.checker, r.f.maxHold); !allowed {
		r.f.Fatalf("not admitted: %+v, %+v, %v", r.Applied, r.Ticket.rejection, err)
	}
	r.f.Cleanup(func() { r.Ticket.Done(nil) })
	return r
}

// A request is charged at its turn. One that exceeds its own limit is rejected on arrival, or at its
// turn, and leaves the scheduler's tokens to the next.
func TestScheduledRequestIsChargedAtItsTurn(t *testing.T) {
	withNode(t, func(f *fixture) {
		provider, own, trial := newLimit("provider", "1/s", 1), newLimit("own", "1/m", 1), shadow(newLimit("trial", "quota 9", 1))
		start := func(limits ...Limit) *request {
			return f.request(limits...).scheduledBy(provider, newLimit("does not apply", "1/s", 1)).start()
		}
		f.take(provider, 1)
		first, second, third := start(trial, own, provider), start(trial, own, provider), start(provider)
		f.expectLeft(own, 1)
		h := http.Header{}
		first.expect("admitted", time.Second).WriteHeaders(h)
		equal(f, "wait header", h.Get("X-Noria-Queued-Ms"), "1000")
		equal(f, "has a turn after Decide", first.Ticket.HasTurn(), false)
		start(own, provider).expect("denied by own", 0)
		start(newLimit("provider", "1/s", 2)).expect("denied by provider", 0)
		second.expect("denied by own", 2*time.Second)
		third.expect("admitted", 2*time.Second)
		f.expectLeft(trial, 8)
	})
}

// Each bound ends the wait, and the request is not charged.
func TestScheduledWaitIsBounded(t *testing.T) {
	withNode(t, func(f *fixture) {
		slot, own := reserving(newLimit("slot", "concurrency 1", 1), Slots), newLimit("own", "quota 9", 1)
		next := func() *request { return f.request(own, slot).scheduledBy(slot) }
		next().admit()
		r := next().start().expect("queue-full", 10*time.Second)
		equal(f, "stale levels", len(r.Visible()), 0)
		next().startWithin(2*time.Second).expect("queue-full", 2*time.Second)
		f.maxHold = 3 * time.Second
		r = next()
		r.Queued = 2 * time.Second
		r.start().expect("queue-full", time.Second)
		r = next().start()
		r.cancel()
		r.expect("context canceled", 0)
		f.expectLeft(own, 8)
	})
}

// A peek misses leased tokens, so a real check on arrival may pass. The request still pays once if it
// is admitted, and nothing otherwise.
func TestPrecheckChargesOnce(t *testing.T) {
	withNode(t, func(f *fixture) {
		for _, own := range []Limit{newLimit("plain", "quota 9", 1), reserving(newLimit("reserving", "quota 9", 1), Tokens)} {
			f.checker = faultyNode{f.node, func(r bucket.Request, d *bucket.Decision) error {
				if r.Cost == 0 {
					d.Remaining = 0
				}
				return nil
			}}
			provider := newLimit("provider of "+own.Name, "1/h", 1)
			for _, outcome := range []string{"admitted", "queue-full"} {
				f.request(own, provider).scheduledBy(provider).start().expect(outcome, 0)
				f.expectLeft(own, 8)
			}
		}
	})
}

// After a timeout at its turn, a request cancels what it may have reserved, and keeps waiting.
func TestUndecidedTurnIsRetried(t *testing.T) {
	withNode(t, func(f *fixture) {
		var checks atomic.Int64
		f.checker = faultyNode{f.node, func(_ bucket.Request, d *bucket.Decision) error {
			if checks.Add(1) == 1 {
				*d = bucket.Decision{Degraded: true, Undecided: true, RetryAfter: ms}
			}
			return nil
		}}
		slots := reserving(newLimit("slots", "concurrency 5", 1), Slots)
		f.request(slots).scheduledBy(slots).start().expect("admitted", 0)
		f.expectLeft(slots, 4)
	})
}

func TestTurnUsesEstimateAndLearnedLimit(t *testing.T) {
	withNode(t, func(f *fixture) {
		tokens := reserving(newLimit("tokens", "1000/m", 100), Tokens)
		ticket := f.request(tokens).scheduledBy(tokens).admit().Ticket
		ticket.Observer()(schedule.Feedback{Levels: []schedule.Level{{Limit: 500, HasLimit: true}}})
		ticket.Done(func(*Limit) int64 { return 25 })
		got := f.request(tokens).scheduledBy(tokens).admit().Limits[0].Request
		equal(f, "second check", fmt.Sprint(got.Cost, " of ", got.Limit), "25 of 500/m")
	})
}

// A route has upstreams in order of priority. limits[i] belongs to upstream i.
type route struct {
	upstreams []schedule.Upstream
	limits    []Limit
	own       Limit // the caller's
}

func newRoute(name string, size int) (rt route) {
	rt.own = newLimit(name+"-own", "9/h", 1)
	for i := range size {
		l := newLimit(fmt.Sprint(name, "-", i), "9/h", 1)
		l.Upstreams = 1 << i
		rt.limits, rt.upstreams = append(rt.limits, l), append(rt.upstreams, schedule.Upstream{Name: l.Name, Account: l.Name, Priority: i})
	}
	return rt
}

func (rt route) request(f *fixture, eligible uint64, prober Prober) *request {
	r := f.request(append(slices.Clone(rt.limits), rt.own)...).scheduledBy(rt.limits...)
	r.Ticket.SetUpstreams(rt.upstreams, UpstreamsFromMask(eligible), prober)
	return r
}

// For every set of eligible upstreams, retries visit exactly those, by priority. Each charges and
// shows only that upstream's limit, and the caller's own limit is charged once.
func TestRetriesVisitEligibleUpstreams(t *testing.T) {
	withNode(t, func(f *fixture) {
		for eligible := uint64(1); eligible < 1<<5; eligible++ {
			rt := newRoute(fmt.Sprintf("%05b", eligible), 5)
			r := rt.request(f, eligible, nil).admit()
			for i, l := range rt.limits {
				if eligible&(1<<i) == 0 {
					continue
				}
				equal(f, "upstream", rt.upstreams[r.Ticket.Upstream()].Name, l.Name)
				if visible := r.Visible(); len(visible) != 2 || visible[0].Name != l.Name {
					f.Fatalf("visible at %s: %+v", l.Name, visible)
				}
				r.Ticket.Avoid(UpstreamsFromMask(1<<i|^eligible), bucket.Never)
				equal(f, "another turn after "+l.Name, r.Ticket.Rejoin(f.Context()), eligible>>(i+1) != 0)
			}
			for i, l := range rt.limits {
				f.expectLeft(l, 9-int64(eligible>>i&1))
			}
			f.expectLeft(rt.own, 8)
		}
	})
}

// For every set of eligible upstreams, the scheduler counts a moved request at its new upstream.
func TestMove(t *testing.T) {
	withNode(t, func(f *fixture) {
		rt := newRoute("route", 4)
		for eligible := uint64(1); eligible < 1<<4; eligible++ {
			rt.own.Request.Key = fmt.Sprint(eligible)
			ticket, last := rt.request(f, eligible, nil).admit().Ticket, bits.Len64(eligible)-1
			ticket.Move(last)
			synctest.Wait()
			var busy []string
			for _, u := range f.node.Scheduler().Stats()[0].Instances[0].Upstreams {
				if u.Running > 0 {
					busy = append(busy, u.Name)
				}
			}
			equal(f, fmt.Sprintf("busy upstreams of %04b", eligible), busy, []string{rt.upstreams[last].Name})
			equal(f, "upstream", ticket.Upstream(), last)
			ticket.Done(nil)
		}
	})
}

// An upstream whose limit can never admit the request is skipped. If all are, the first explains why.
func TestHopelessUpstreamsAreSkipped(t *testing.T) {
	withNode(t, func(f *fixture) {
		rt := newRoute("route", 4)
		rt.limits[0].Request.Limit = bucket.Limit{Window: bucket.DenyAll}
		rt.limits[1].Request.Cost = 10
		f.take(rt.limits[2], 9) // only full for now
		equal(f, "upstream", rt.request(f, 0b1111, nil).admit().Ticket.Upstream(), 3)
		rt.request(f, 0b0011, nil).start().expect("denied by route-0", 0)
		rt.request(f, 0b0010, nil).start().expect("denied by route-1", 0)
		rt.request(f, 0b0111, nil).start().expect("queue-full", 0)
	})
}

// An outage is a Prober whose upstreams are all down. It allows one probe at a time.
type outage struct{ isProbing atomic.Bool }

func (*outage) IsDown(Candidate) bool     { return true }
func (o *outage) MayProbe(Candidate) bool { return !o.isProbing.Load() }

func (o *outage) Enter(Candidate) (endProbe func(), ok bool) {
	if o.isProbing.Swap(true) {
		return nil, false
	}
	return func() { o.isProbing.Store(false) }, true
}

func TestOneRequestProbesAtATime(t *testing.T) {
	withNode(t, func(f *fixture) {
		rt, prober := newRoute("route", 1), new(outage)
		probe := rt.request(f, 1, prober).admit().Ticket
		equal(f, "is a probe", probe.IsProbe(), true)
		rt.request(f, 1, prober).start().expect("upstream-unavailable", 10*time.Second)

		next := rt.request(f, 1, prober).start()
		f.take(rt.own, 8)
		probe.Done(nil)
		equal(f, "next probe", next.outcome(), "denied by route-own")
		equal(f, "a denied probe still blocks others", prober.isProbing.Load(), false)
	})
}

// A blocked upstream does not hide the room at another, wherever their buckets are.
func TestBlockedUpstreamIsSkipped(t *testing.T) {
	withNode(t, func(f *fixture) {
		f.cluster.Add("b")
		for placement := range 1 << 2 {
			rt := newRoute(fmt.Sprint("route", placement), 2)
			for i, l := range rt.limits {
				rt.limits[i].Request.Key = f.cluster.KeyAt([]string{"a", "b"}[placement>>i&1], l.Name)
			}
			f.must(f.node.Block(f.Context(), rt.limits[0].Request, time.Hour))
			equal(f, "upstream", rt.request(f, 0b11, nil).admit().Ticket.Upstream(), 1)
		}
	})
}

// Load shedding and bans end the wait, although the limit will have room later.
func TestFinalDenialAtTurnIsNotRetried(t *testing.T) {
	withNode(t, func(f *fixture) {
		for outcome, denial := range map[string]bucket.Decision{
			"denied by provider":         {Banned: true, RetryAfter: time.Second},
			problem.Undecided("").Kind(): {Shed: true, Undecided: true, Degraded: true, RetryAfter: time.Second},
		} {
			f.checker = faultyNode{f.node, func(_ bucket.Request, d *bucket.Decision) error {
				*d = denial
				return nil
			}}
			provider := newLimit("provider", "9/s", 1)
			f.request(provider).scheduledBy(provider).start().expect(outcome, 0)
		}
	})
}

func TestFailedCheckAtTurnKeepsNoReservation(t *testing.T) {
	withNode(t, func(f *fixture) {
		f.checker = faultyNode{f.node, func(bucket.Request, *bucket.Decision) error { return errLost }}
		slots := reserving(newLimit("slots", "concurrency 5", 1), Slots)
		f.request(slots).scheduledBy(slots).start().expect(errLost.Error(), 0)
		f.expectLeft(slots, 5)
	})
}

func TestOwnLimitRejectsOnArrivalWhateverTheUpstream(t *testing.T) {
	withNode(t, func(f *fixture) {
		rt := newRoute("route", 2)
		for _, l := range append(rt.limits, rt.own) {
			f.take(l, 9)
		}
		rt.request(f, 0b11, nil).start().expect("denied by route-own", 0)
	})
}
