package schedule_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A turn is the scheduler's permission for one waiting call to check its limits. A Demand is its
// request under one limit. With Learn, the limit adapts to the amount that the upstream reports.
// The pool has a node's waiting calls. A Request is a request to a peer.

// A fixture is the nodes a, b and c, with a scheduler and its limit at c.
type fixture struct {
	*clustertest.Cluster
	t    *testing.T
	call schedule.Call
	tap  atomic.Pointer[tap]

	mu     sync.Mutex
	served map[string]int // by tenant
	checks []span         // of served calls, by their end
}

type span struct{ began, ended time.Time }

// A tap intercepts scheduler messages to a peer.
type tap func(p protocol.Peer, req *protocol.Request)

type (
	tappedTransport struct {
		protocol.Transport
		fixture *fixture
	}
	tappedPeer struct {
		protocol.Peer
		id      ring.Member
		fixture *fixture
	}
)

func (t tappedTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return tappedPeer{t.Transport.Peer(id, addr), id, t.fixture}
}

func (p tappedPeer) Send(req *protocol.Request) {
	if tap := p.fixture.tap.Load(); tap != nil && req.Op == protocol.OpSchedule {
		req.Holder = p.id
		(*tap)(p.Peer, req)
		return
	}
	p.Peer.Send(req)
}

func (r *fixture) setTap(f tap) { r.tap.Store(&f) }

func withFixture(t *testing.T, limit string, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &fixture{t: t, served: map[string]int{}}
		var wires *clustertest.Wires
		r.Cluster = clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			if wires == nil {
				wires = clustertest.NewWires(n)
			}
			return tappedTransport{wires.Transport(host), r}
		}}, "a", "b", "c")
		r.Net.SetLatency(time.Millisecond)
		time.Sleep(time.Second)
		key := r.KeyAt("c", "model")
		request := bucket.Request{Key: key, Limit: bucket.MustParseLimit(limit), Cost: 1, OnLost: bucket.Deny, Durability: bucket.Sync}
		r.call = schedule.Call{Name: "s", Key: r.KeyAt("c", "scheduler"), MaxWait: time.Minute}
		r.call.Demands = []schedule.Demand{{Request: request, Learn: true}}
		test(t, r)
	})
}

func checkAt(n *cluster.Node) schedule.Check {
	return func(ctx context.Context, planned []bucket.Request) (schedule.Checked, error) {
		ds, err := n.CheckAll(ctx, planned)
		return schedule.Checked{Allowed: ds.Allowed(), Rejoin: true, Decisions: ds}, err
	}
}

func (r *fixture) serve(ctx context.Context, n *cluster.Node, c schedule.Call) error {
	arrived := time.Now()
	turn, err := n.Scheduler().Wait(ctx, c, checkAt(n))
	if err == nil {
		turn.Done(nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.served[c.Tenant]++
		r.checks = append(r.checks, span{arrived.Add(turn.Waited()), time.Now()})
	}
	return err
}

// start begins a call, and returns its result once it has had time to join.
func (r *fixture) start(ctx context.Context, node, tenant string) <-chan error {
	n, c, result := r.Node(node), r.call, make(chan error, 1)
	c.Tenant = tenant
	go func() { result <- r.serve(ctx, n, c) }()
	time.Sleep(20 * time.Millisecond)
	return result
}

// load keeps four calls waiting until the test ends. None may fail.
func (r *fixture) load(node, tenant string, weight int) {
	n, c, ctx := r.Node(node), r.call, r.t.Context()
	c.Tenant, c.Weight = tenant, weight
	var workers sync.WaitGroup
	r.t.Cleanup(workers.Wait)
	for range 4 {
		workers.Go(func() {
			for ctx.Err() == nil {
				if err := r.serve(ctx, n, c); err != nil && ctx.Err() == nil {
					r.t.Errorf("call at %s: %v", node, err)
					return
				}
			}
		})
	}
}

func (r *fixture) servedIn(d time.Duration) (gold, normal int) {
	r.mu.Lock()
	clear(r.served)
	r.mu.Unlock()
	time.Sleep(d)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.served["gold"], r.served["normal"]
}

func (r *fixture) stats(node string) schedule.Stats { return r.Node(node).Scheduler().Stats()[0] }

// expectFallback requires node a to use the limit without the holder's scheduler, while the tap is in place.
func (r *fixture) expectFallback(f tap) {
	r.setTap(f)
	time.Sleep(time.Second)
	if gold, normal := r.servedIn(2 * time.Second); gold+normal < 19 || r.stats("a").Local == 0 {
		r.t.Errorf("served %d with %d local turns, expected 20 and some", gold+normal, r.stats("a").Local)
	}
	r.tap.Store(nil)
}

// expectWithinLimit compares each interval's allowance with the checks that began and ended in it.
func (r *fixture) expectWithinLimit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit := r.call.Demands[0].Limit
	for _, first := range r.checks {
		var count int64
		for _, c := range r.checks {
			if c.began.Before(first.began) {
				continue
			}
			count++
			if count > limit.Burst+int64(c.ended.Sub(first.began)/limit.Refill(1)) {
				r.t.Fatalf("allowed %d calls from %v to %v", count, first.began, c.ended)
			}
		}
	}
}

func expectReason(t *testing.T, err error, reason schedule.Reason) {
	t.Helper()
	if e, ok := errors.AsType[*schedule.RejectedError](err); !ok || e.Reason != reason || e.RetryAfter <= 0 {
		t.Errorf("got %v, expected the rejection %s", err, reason)
	}
}

// A fault fails no call and exceeds no limit. Afterward, weights apply across nodes, and the whole limit is used.
func TestWeightsSurviveFaults(t *testing.T) {
	testtier.Slow(t)
	for name, fault := range map[string]func(*fixture){
		"none":    func(*fixture) {},
		"kill":    func(r *fixture) { r.Kill("c"); time.Sleep(5 * time.Second) },
		"freeze":  func(r *fixture) { r.Freeze("c"); time.Sleep(8 * time.Second); r.t.Cleanup(func() { r.Thaw("c") }) },
		"rollout": func(r *fixture) { r.Leave("c"); r.Add("c") },
		"drain":   func(r *fixture) { r.Node("a").HandOver(r.t.Context()) },
		"partition": func(r *fixture) {
			r.Cut("a")
			time.Sleep(3 * time.Second)
			if gold, normal := r.servedIn(2 * time.Second); gold != 0 || normal < 19 {
				r.t.Errorf("served %d without a quorum and %d with one, expected 0 and 20", gold, normal)
			}
			r.Heal()
			r.Settle()
		},
		"rejecting holder": func(r *fixture) {
			r.expectFallback(func(_ protocol.Peer, req *protocol.Request) { req.Response.Status = protocol.Invalid; req.Done(nil) })
		},
		"one way": func(r *fixture) {
			r.expectFallback(func(p protocol.Peer, req *protocol.Request) {
				if req.Holder == "c" {
					p.Send(req)
				} else {
					req.Done(protocol.ErrPeerLost)
				}
			})
		},
		"lost and late batches": func(r *fixture) {
			var count atomic.Int64
			r.setTap(func(p protocol.Peer, req *protocol.Request) {
				switch count.Add(1) % 11 {
				case 0:
					late := protocol.NewRequest()
					late.Op, late.Body, late.Wait = req.Op, req.Body, req.Wait
					time.AfterFunc(400*time.Millisecond, func() { p.Send(late) })
					fallthrough
				case 5:
					req.Done(protocol.ErrPeerSilent)
				default:
					p.Send(req)
				}
			})
			time.Sleep(4 * time.Second)
			r.tap.Store(nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, "10/s burst 2", func(t *testing.T, r *fixture) {
				r.load("a", "gold", 3)
				r.load("a", "normal", 1)
				r.load("b", "normal", 1)
				time.Sleep(time.Second)
				fault(r)
				time.Sleep(2 * time.Second)
				if gold, normal := r.servedIn(4 * time.Second); gold < 28 || normal < 8 || gold+normal < 39 {
					t.Errorf("served %d and %d, expected 30 and 10", gold, normal)
				}
				r.expectWithinLimit()
			})
		})
	}
}

func TestSuccessorInheritsAgeAmountAndPause(t *testing.T) {
	withFixture(t, "10/s burst 2", func(t *testing.T, r *fixture) {
		observe := func(f schedule.Feedback, node string) {
			turn, err := r.Node(node).Scheduler().Wait(t.Context(), r.call, checkAt(r.Node(node)))
			if err != nil {
				t.Fatal(err)
			}
			turn.Observe(f)
			turn.Done(nil)
		}
		halved := []schedule.Level{{Limit: 5, HasLimit: true}}
		observe(schedule.Feedback{Levels: halved}, "c")
		observe(schedule.Feedback{}, "a")
		observe(schedule.Feedback{Rejected: true, RetryAfter: 10 * time.Second, Levels: halved}, "c")
		paused := time.Now()
		var results []<-chan error
		for _, node := range []string{"a", "b", "b", "a"} {
			results = append(results, r.start(t.Context(), node, ""))
		}
		r.call.MaxWait = time.Second
		expectReason(t, <-r.start(t.Context(), "b", ""), schedule.Paused)
		r.Kill("c")
		for i, result := range results {
			err := <-result
			if late := time.Since(paused) - 10*time.Second - time.Duration(i)*200*time.Millisecond; err != nil ||
				late < 0 || late > 100*time.Millisecond {
				t.Errorf("call %d ended %v after its time, with %v", i, late, err)
			}
		}
	})
}

func TestFullPoolDropsNewestOfLargestTenant(t *testing.T) {
	withFixture(t, "1/s burst 1", func(t *testing.T, r *fixture) {
		r.call.MaxWaiters = 3
		var results []<-chan error
		for _, tenant := range []string{"noisy", "noisy", "noisy", "noisy", "quiet", "quiet"} {
			results = append(results, r.start(t.Context(), "a", tenant))
		}
		for i, result := range results {
			err := <-result
			if i == 3 || i == 5 {
				expectReason(t, err, schedule.Full)
			} else if err != nil {
				t.Errorf("call %d: %v", i, err)
			}
		}
		if st := r.stats("a"); st.Served != 4 || st.Rejected[schedule.Full] != 2 || st.Waiters != 0 {
			t.Errorf("got %+v, expected 4 served and 2 rejected", st)
		}
	})
}

// Calls that fit need neither time nor a place to wait, however their messages overlap.
func TestBurstIsNotRejected(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Hour} {
		t.Run(wait.String(), func(t *testing.T) {
			withFixture(t, "1/m burst 40", func(t *testing.T, r *fixture) {
				r.call.MaxWait, r.call.MaxWaiters = wait, 1
				var calls sync.WaitGroup
				for range 40 {
					calls.Go(func() {
						if err := r.serve(t.Context(), r.Node("a"), r.call); err != nil {
							t.Error(err)
						}
					})
					time.Sleep(300 * time.Microsecond)
				}
				calls.Wait()
				r.call.MaxWait = 0
				expectReason(t, r.serve(t.Context(), r.Node("a"), r.call), schedule.TooLate)
			})
		})
	}
}

func TestDeparturesAndDeadlinesLeaveNothing(t *testing.T) {
	withFixture(t, "concurrency 1", func(t *testing.T, r *fixture) {
		r.call.MaxWait, r.call.Demands[0].Reserve, r.call.Demands[0].Learn = time.Second, time.Minute, false
		<-r.start(t.Context(), "a", "")
		ctx, leave := context.WithCancel(t.Context())
		left := r.start(ctx, "a", "")
		leave()
		began := time.Now()
		expectReason(t, <-r.start(t.Context(), "a", ""), schedule.TooLate)
		if err := <-left; !errors.Is(err, context.Canceled) || time.Since(began) != time.Second || r.stats("a").Left != 1 {
			t.Errorf("got %v after %v, with %+v", err, time.Since(began), r.stats("a"))
		}
		time.Sleep(time.Second)
		if all := r.Node("c").Scheduler().Stats(); len(all) != 0 {
			t.Errorf("the holder keeps %+v", all)
		}
	})
}

func TestHotKeyIsNotLeased(t *testing.T) {
	withFixture(t, "100000/s", func(t *testing.T, r *fixture) {
		r.call.Demands[0].Durability = bucket.Request{}.Durability
		r.load("a", "gold", 1)
		if served, _ := r.servedIn(300 * time.Millisecond); served < 100 || r.Node("a").Decisions().Lease.Allowed != 0 {
			t.Errorf("served %d, and borrowed %+v", served, r.Node("a").Decisions().Lease)
		}
	})
}

func TestStoppedNodeFailsItsWaiters(t *testing.T) {
	withFixture(t, "2/m burst 1", func(t *testing.T, r *fixture) {
		<-r.start(t.Context(), "a", "")
		result, began := r.start(t.Context(), "a", ""), time.Now()
		r.Kill("a")
		if err := <-result; !errors.Is(err, cluster.ErrNotReady) || time.Since(began) > 2*time.Second {
			t.Errorf("got %v after %v, expected ErrNotReady promptly", err, time.Since(began))
		}
	})
}

// A batch job that fills the pool does not lock out its tenant's interactive calls.
func TestFullPoolCountsPrioritiesSeparately(t *testing.T) {
	withFixture(t, "1/s burst 1", func(t *testing.T, r *fixture) {
		r.call.MaxWaiters = 3
		var results []<-chan error
		for i := range 5 {
			r.call.Low = i < 4
			results = append(results, r.start(t.Context(), "a", "team"))
		}
		for i, result := range results {
			err := <-result
			if i == 3 {
				expectReason(t, err, schedule.Full)
			} else if err != nil {
				t.Errorf("call %d: %v", i, err)
			}
		}
	})
}

// Calls use all of a sliding limit and never more, even if their cost leaves a remainder.
func TestSlidingLimit(t *testing.T) {
	testtier.Slow(t)
	for _, cost := range []int{1, 7} {
		withFixture(t, "sliding 100 per 10s", func(t *testing.T, r *fixture) {
			r.call.Demands[0].Cost = int64(cost)
			r.load("a", "gold", 1)
			r.load("b", "normal", 1)
			most := 100 / cost
			if gold, normal := r.servedIn(22 * time.Second); gold+normal < 3*most {
				t.Errorf("cost %d: served %d and %d, expected %d in all", cost, gold, normal, 3*most)
			}
			r.mu.Lock()
			defer r.mu.Unlock()
			for i := most; i < len(r.checks); i++ {
				if took := r.checks[i].ended.Sub(r.checks[i-most].began); took < 10*time.Second {
					t.Fatalf("cost %d: %d calls in %v", cost, most+1, took)
				}
			}
		})
	}
}

// A call waits for the oldest token of a sliding window, and for the end of a block. It is rejected
// only if that comes too late.
func TestSlidingWaitsAndBlocks(t *testing.T) {
	withFixture(t, "sliding 2 per 10s", func(t *testing.T, r *fixture) {
		ctx, n := t.Context(), r.Node("a")
		r.call.MaxWait = 3 * time.Second
		serveAfter := func(want time.Duration) {
			t.Helper()
			began := time.Now()
			if err := r.serve(ctx, n, r.call); err != nil || time.Since(began).Round(100*time.Millisecond) != want {
				t.Fatalf("%v after %v, expected a turn after %v", err, time.Since(began), want)
			}
		}
		if err := n.Block(ctx, r.call.Demands[0].Request, time.Second); err != nil {
			t.Fatal(err)
		}
		serveAfter(time.Second)
		time.Sleep(8 * time.Second)
		serveAfter(0)
		serveAfter(2 * time.Second)
		expectReason(t, r.serve(ctx, n, r.call), schedule.TooLate)

		r.call.Demands[0].Limit = bucket.MustParseLimit("5/s ban 1m")
		if err := r.serve(ctx, n, r.call); !errors.Is(err, bucket.ErrLimit) {
			t.Errorf("a limit with a ban: %v, expected ErrLimit", err)
		}
	})
}
