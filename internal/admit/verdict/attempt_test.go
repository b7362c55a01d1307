package verdict

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/httpstatus"
)

func failureLimit(name string, failures int) Limit {
	l := reserving(newLimit(name, fmt.Sprintf("quota %d per day", failures), 1), Requests)
	l.Count = new(httpstatus.Set)
	return l
}

// Parallel attempts have the outcomes of sequential ones: each is admitted, in arrival order, unless
// earlier failures have used up the limit.
func TestParallelAttemptsActLikeSequentialOnes(t *testing.T) {
	withNode(t, func(f *fixture) {
		for seed := range uint64(30) {
			rng := rand.New(rand.NewPCG(seed, 0))
			left := 1 + rng.IntN(3)
			l := failureLimit(fmt.Sprint("seed", seed), left)
			l.Request.Durability = bucket.Async // a sync denial takes a moment, so simultaneous requests have no order
			var requests []*request
			for range 8 {
				requests = append(requests, f.request(l).start())
			}
			for i, r := range requests {
				if left == 0 {
					equal(f, fmt.Sprint("attempt ", i), r.outcome(), "denied by "+l.Name)
					equal(f, "rejected without waiting in vain", r.took < time.Second, true)
					continue
				}
				equal(f, fmt.Sprint("attempt ", i), r.outcome(), "admitted")
				cost := rng.IntN(3) / 2
				f.settle(r.Limits, int64(cost))
				left -= cost
				time.Sleep(lastAttemptPoll)
			}
			f.expectLeft(l, int64(left))
			equal(f, "waiters and queues", f.schedulers.attempts.waiters+len(f.schedulers.attempts.byKey), 0)
		}
	})
}

func TestNewAttemptDoesNotOvertakeWaiters(t *testing.T) {
	withNode(t, func(f *fixture) {
		l := failureLimit("login", 1)
		running, waiting := f.request(l).start().expect("admitted", 0), f.request(l).start()
		time.Sleep(3 * time.Second)
		f.settle(running.Limits, 0)
		late := f.request(l).start()
		waiting.expect("admitted", 3*time.Second)
		late.cancel()
		late.expect("context canceled", 0)
	})
}

func TestAttemptWaitsOnlyWhileThatHelps(t *testing.T) {
	withNode(t, func(f *fixture) {
		l, rate := failureLimit("login", 1), newLimit("rate", "1/m", 1)
		f.maxHold = 2 * time.Second
		f.request(rate, l).start().expect("admitted", 0)
		f.request(rate, l).start().expect("denied by rate", 0)
		equal(f, "shadow denials", f.request(shadow(l)).start().expect("admitted", 0).Shadowed, nil)

		r := f.request(l).start().expect("denied by login", f.maxHold)
		equal(f, "retry time while the token may return", r.rejection.After, time.Second)
		r = f.request(l)
		r.Queue = newRouteQueue(0, time.Minute)
		r.start().expect("denied by login", 0)
	})
}

// Shadow limits report what would have been rejected for good. Slots are never overdrawn.
func TestShadowReservations(t *testing.T) {
	withNode(t, func(f *fixture) {
		login, slot := shadow(failureLimit("login", 1)), shadow(reserving(newLimit("slot", "concurrency 1", 1), Slots))
		f.settle(f.request(login, slot).start().expect("admitted", 0).Limits[:1], 1)
		r := f.request(login, slot).start().expect("admitted", 0)
		equal(f, "shadow denials", r.Shadowed, []string{"login", "slot"})
		if r.Limits[1].Charged || r.Ignored != nil {
			f.Errorf("slot: %+v, %v", r.Limits[1], r.Ignored)
		}
	})
}
