package verdict

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A routeQueue is a BoundedQueue with a fixed number of places.
type routeQueue struct {
	places  chan struct{}
	maxWait time.Duration
}

func newRouteQueue(places int, maxWait time.Duration) routeQueue {
	return routeQueue{make(chan struct{}, places), maxWait}
}

func (q routeQueue) Enter(time.Duration) bool {
	select {
	case q.places <- struct{}{}:
		return true
	default:
		return false
	}
}

func (q routeQueue) Leave()                 { <-q.places }
func (q routeQueue) MaxWait() time.Duration { return q.maxWait }

// Requests pass in arrival order at the limit's rate. One that exceeds any bound on its wait is
// rejected immediately and takes nothing, however the waiters are ordered.
func TestQueueKeepsEveryBound(t *testing.T) {
	for _, mode := range []string{"node's scheduler", "local scheduler", "no scheduler", "request IDs"} {
		t.Run(mode, func(t *testing.T) {
			withNode(t, func(f *fixture) {
				if mode == "local scheduler" {
					f.checker = noScheduler{f.node}
				}
				for seed := range uint64(15) {
					checkQueueBounds(f, mode, seed)
				}
			})
		})
	}
}

func checkQueueBounds(f *fixture, mode string, seed uint64) {
	const interval = 250 * ms
	bounds := [...]int{9, 9, 9, 9, 9} // in waiters; one of them is tight
	tight, waiters := int(seed)%len(bounds), 1+rand.New(rand.NewPCG(seed, 0)).IntN(4)
	bounds[tight] = waiters
	timeFor := func(waiters int) time.Duration { return time.Duration(waiters)*interval + interval/2 }
	queued := newLimit(fmt.Sprint("queued", seed), fmt.Sprint("4/s burst 1 queue ", bounds[0]), 1)
	quota, trial := newLimit(fmt.Sprint("quota", seed), "quota 100", 1), shadow(newLimit(fmt.Sprint("trial", seed), "quota 100", 1))
	quota.Request.Durability = bucket.Async // a sync denial takes a moment, so simultaneous requests have no order
	queue := newRouteQueue(bounds[1], timeFor(bounds[2]))
	f.maxHold = timeFor(bounds[3])

	var requests []*request
	for i := range waiters + 2 {
		r := f.request(trial, quota, queued)
		r.Queue = queue
		switch mode {
		case "no scheduler":
			r.Schedulers = nil
		case "request IDs":
			r.Limits[2].Request.ID = fmt.Sprint(i)
		}
		requests = append(requests, r.startWithin(timeFor(bounds[4])))
	}
	for i, r := range requests[:waiters+1] {
		r.expect("admitted", time.Duration(i)*interval)
		equal(f, "exact wait", r.took, time.Duration(i)*interval)
		equal(f, "reported wait", r.Queued, r.took)
	}
	outcome := "queue-full"
	if tight == 0 {
		outcome = "denied by " + queued.Name
	}
	if p := requests[waiters+1].expect(outcome, 0).rejection; p.After <= 0 || p.After > timeFor(waiters+1) {
		f.Errorf("seed %d: retry after %v", seed, p.After)
	}
	f.expectLeft(quota, int64(99-waiters))
	f.expectLeft(trial, int64(99-waiters))
	equal(f, "occupied places", len(queue.places), 0)
	equal(f, "backlog entries", len(f.schedulers.backlog.costs), 0)
}

// A waiter holds nothing, so the next one moves up when its client leaves.
func TestCanceledWaiterFreesItsTurn(t *testing.T) {
	withNode(t, func(f *fixture) {
		queued, quota := newLimit("queued", "1/s queue 5", 1), newLimit("quota", "quota 10", 1)
		f.take(queued, 1)
		first, second := f.request(queued, quota).start(), f.request(queued, quota).start()
		f.expectLeft(quota, 10)
		first.cancel()
		first.expect("context canceled", 0)
		second.expect("admitted", time.Second)
		f.expectLeft(quota, 9)
	})
}

// A request that was charged on arrival is refunded if it cannot wait for its longest delay.
func TestAwaitTurnRefunds(t *testing.T) {
	withNode(t, func(f *fixture) {
		slow, fast, quota := newLimit("slow", "1/s queue 5", 1), newLimit("fast", "9/s queue 5", 1), newLimit("quota", "quota 10", 1)
		f.take(slow, 1)
		r := f.request(slow, fast, quota)
		_, err := r.Check(f.Context(), f.node)
		f.must(err)
		f.expectLeft(quota, 9)
		if p := r.AwaitTurn(f.Context(), f.node, 999*ms); p == nil || p.Kind() != "queue-full" {
			f.Errorf("rejection: %+v", p)
		}
		f.expectLeft(quota, 10)

		r = f.request(slow, quota)
		r.Schedulers = nil
		r.start().cancel()
		r.expect("context canceled", 0)
		f.expectLeft(quota, 10)
	})
}

// A request that exceeds another limit does not wait, and its rejection names that limit. That
// includes a cached denial by the queue, which says nothing about other limits.
func TestExceededLimitRejectsBeforeQueue(t *testing.T) {
	withNode(t, func(f *fixture) {
		f.cluster.Add("b")
		for _, holder := range []string{"a", "b"} {
			queued, user := newLimit(f.cluster.KeyAt(holder, "queued"), "1/10s queue 5", 1), newLimit(f.cluster.KeyAt("a", holder), "1/s", 1)
			f.take(queued, 1)
			f.take(user, 1)
			for range 3 {
				f.request(queued, user).start().expect("denied by "+user.Name, 0)
			}
		}
	})
}

// A request that lacks tokens of a second queued limit at its turn does not block the first queue.
func TestWaiterMovesBetweenQueues(t *testing.T) {
	withNode(t, func(f *fixture) {
		shared, user := newLimit("shared", "1/s queue 5", 1), newLimit("user", "1/5s queue 5", 1)
		f.take(shared, 1)
		first, second := f.request(shared, user).start(), f.request(shared).start()
		f.take(user, 1)
		second.expect("admitted", time.Second)
		first.expect("admitted", 5*time.Second)
	})
}

// A caller gets only as many places in a shared queue as its own limit can supply during the wait.
func TestCallerCannotFillSharedQueue(t *testing.T) {
	withNode(t, func(f *fixture) {
		f.maxHold = 10 * time.Second
		for text, want := range map[string]int{
			"quota 2": 2, "quota 3 per day": 3, "1/5s burst 2": 4, "1/m queue 2": 3, "sliding 2 per 6s": 4, "window 2 per 6s": 6,
		} {
			shared, own := newLimit("shared "+text, "1/s queue 20", 1), newLimit(text, text, 1)
			f.take(shared, 1)
			queue := newRouteQueue(20, time.Minute)
			for range 9 {
				r := f.request(shared, own)
				r.Queue = queue
				r.start()
			}
			equal(f, "waiters under "+text, len(queue.places), want)
		}
	})
}
