package cluster

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Replication travels in peer requests of type OpCoreMessage. In the heir's Reply, Known means that
// it recognizes the sender, and DeposedBy lists rejected partitions with their newer holder. HeirWait
// and MoveWait bound a check's wait for a failover and a handoff.

// A fakeHeir handles replication with a test function.
type fakeHeir struct {
	*fakePeer
	replicate func(req *protocol.Request, msg *core.Message)
}

func (k *fakeHeir) Send(req *protocol.Request) {
	if req.Op == protocol.OpCoreMessage {
		if msg, err := new(core.Decoder).ReadMessage(req.Body); err == nil && msg.Kind == core.Replicate {
			k.replicate(req, msg)
			return
		}
	}
	k.fakePeer.Send(req)
}

func heirFails(err error) func(*protocol.Request, *core.Message) {
	return func(req *protocol.Request, _ *core.Message) { req.Done(err) }
}

func heirTimesOut(req *protocol.Request, _ *core.Message) {
	go func() {
		time.Sleep(req.Wait)
		req.Done(protocol.ErrPeerSilent)
	}()
}

func heirRejectsSender(req *protocol.Request, _ *core.Message) {
	req.Response = protocol.Response{Status: protocol.Decided, Body: (&core.Reply{}).Append(nil)}
	req.Done(nil)
}

func heirKnowsNewerTerm(req *protocol.Request, msg *core.Message) {
	r := core.Reply{Known: true}
	for _, part := range msg.Parts {
		r.DeposedBy = append(r.DeposedBy, core.PartitionInfo{Partition: part.Partition, Term: part.Term + 1, Holder: "c"})
	}
	req.Response = protocol.Response{Status: protocol.Decided, Body: r.Append(nil)}
	req.Done(nil)
}

// nodeWithHeir also returns sync requests for local keys.
func nodeWithHeir(t *testing.T, keep func(*protocol.Request, *core.Message)) (*Node, []bucket.Request) {
	t.Helper()
	n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error { return respondAllowed(req, to) })
	for _, m := range n.peers.View().Members {
		if p, ok := m.Conn.(*fakePeer); ok {
			m.Conn = &fakeHeir{p, keep}
		}
	}
	r.Durability, r.Limit = bucket.Sync, bucket.Limit{Burst: 10} // without a refill
	var reqs []bucket.Request
	for i := 0; len(reqs) < 5; i++ {
		r.Key = fmt.Sprintf("kept/%d", i)
		if place, err := n.Locate(r.Key); err == nil && place.Holder == "a" {
			reqs = append(reqs, r)
		}
	}
	return n, reqs
}

func TestSyncKeepsItsDeadline(t *testing.T) {
	for name, keep := range map[string]func(*protocol.Request, *core.Message){
		"lost": heirFails(protocol.ErrPeerLost), "silent": heirTimesOut, "unknown sender": heirRejectsSender,
	} {
		for _, deadline := range []time.Duration{20 * time.Millisecond, 100 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				n, reqs := nodeWithHeir(t, keep)
				for _, all := range [][]bucket.Request{reqs[:1], reqs[1:]} {
					ctx, cancel := context.WithTimeout(context.Background(), deadline)
					ds := make(bucket.Decisions, 1)
					var err error
					if len(all) == 1 {
						ds[0], err = n.Check(ctx, all[0])
					} else {
						ds, err = n.CheckAll(ctx, all)
					}
					if err != nil || ctx.Err() != nil || !ds[0].Degraded {
						t.Errorf("%s: %d checks with %v = %+v, %v; context: %v; want them degraded before the deadline",
							name, len(all), deadline, ds, err, ctx.Err())
					}
					cancel()
				}
				time.Sleep(time.Second)
			})
		}
	}
	synctest.Test(t, func(t *testing.T) {
		n, reqs := nodeWithHeir(t, heirTimesOut)
		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(10*time.Millisecond, cancel)
		began := time.Now()
		if d, err := n.Check(ctx, reqs[0]); !errors.Is(err, context.Canceled) || time.Since(began) != 10*time.Millisecond {
			t.Errorf("Check = %+v, %v after %v, want it to end when it is canceled, after 10ms", d, err, time.Since(began))
		}
		time.Sleep(time.Second)
	})
}

func TestCanceledSyncCostsNothing(t *testing.T) {
	for _, onLost := range []bucket.OnLost{bucket.Deny, bucket.Allow} {
		synctest.Test(t, func(t *testing.T) {
			n, reqs := nodeWithHeir(t, heirTimesOut)
			r := reqs[0]
			r.OnLost = onLost
			ctx, cancel := context.WithCancel(context.Background())
			time.AfterFunc(10*time.Millisecond, cancel)
			if d, err := n.Check(ctx, r); !errors.Is(err, context.Canceled) || n.fallback.decided.Load() != 0 {
				t.Errorf("%v: Check = %+v, %v, with %d degraded decisions", onLost, d, err, n.fallback.decided.Load())
			}
			r.Cost = 0
			if d, err := n.Check(context.Background(), r); err != nil || d.Remaining != r.Limit.Burst {
				t.Errorf("%v: afterwards %+v, %v, want a full bucket", onLost, d, err)
			}
			time.Sleep(time.Second)
		})
	}
}

// Under bucket.Allow, a holder waits only briefly for a silent or newly lost heir, and never longer
// than the sender does.
func TestAllowBoundsWaitForHeir(t *testing.T) {
	testtier.Slow(t)
	for _, tt := range []struct {
		name        string
		keep        func(*protocol.Request, *core.Message)
		wait        time.Duration // how long the peer waits
		first, then time.Duration // bounds for the first response, and a later one
	}{
		{"lost", heirFails(protocol.ErrPeerLost), time.Second, timing.HeirWait + 2*timing.MinReplicaPause, 0},
		{"lost, short", heirFails(protocol.ErrPeerLost), 40 * time.Millisecond, 40 * time.Millisecond, 0},
		{"unknown sender", heirRejectsSender, time.Second, timing.MoveWait, timing.MoveWait},
		{"unknown sender, short", heirRejectsSender, 40 * time.Millisecond, 40 * time.Millisecond, 40 * time.Millisecond},
		{"silent", heirTimesOut, time.Second, 50 * time.Millisecond, 50 * time.Millisecond},
		{"silent, short", heirTimesOut, 40 * time.Millisecond, 40 * time.Millisecond, 40 * time.Millisecond},
		{"busy", heirFails(protocol.ErrPeerBusy), time.Second, 0, 0},
		{"refused", heirFails(protocol.ErrPeerRefused), time.Second, 0, 0},
		{"shut down", heirFails(protocol.ErrPeerShutdown), time.Second, 0, 0},
		{"held by another", heirKnowsNewerTerm, time.Second, 2 * timing.MinReplicaPause, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			n, reqs := nodeWithHeir(t, tt.keep)
			for i, most := range []time.Duration{tt.first, tt.then} {
				var requests []protocol.Request
				for _, r := range reqs[:2] {
					p := n.peers.View().Table.Partition(ring.Hash(r.Key))
					r.OnLost = bucket.Allow
					requests = append(requests, protocol.Request{Op: protocol.OpTake, Wait: tt.wait, Checks: []protocol.Check{{Partition: p, Request: r}}})
				}
				began := time.Now()
				n.Handle("b", requests)
				if took := time.Since(began); took > most {
					t.Errorf("%s: response %d took %v, want at most %v", tt.name, i, took, most)
				}
				for _, req := range requests {
					if tt.name == "held by another" && i > 0 {
						break // this node is not the holder any more
					}
					if req.Response.Status != protocol.Decided || !req.Checks[0].Decision.Degraded {
						t.Errorf("%s: response %d = %+v, %+v, want it degraded", tt.name, i, req.Response, req.Checks[0].Decision)
					}
				}
				time.Sleep(timing.HeirWait + timing.HeirWait/4) // until the loss is too old to wait for another heir
			}
		})
	}
}

func TestSyncCheckWaitsForNextHeir(t *testing.T) {
	for name, keep := range map[string]func(*protocol.Request, *core.Message){"lost": heirFails(protocol.ErrPeerLost), "unknown sender": heirRejectsSender} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			n, reqs := nodeWithHeir(t, func(req *protocol.Request, msg *core.Message) {
				if time.Since(began) < timing.HeirWait/2 {
					keep(req, msg)
					return
				}
				req.Done(ackCoreMessage(req))
			})
			if d, err := n.Check(context.Background(), reqs[0]); err != nil || d.Degraded || !d.Allowed {
				t.Errorf("%s: Check = %+v, %v, want it allowed as soon as there is an heir", name, d, err)
			}
			time.Sleep(time.Second)
		})
	}
}

func TestOnLostSkipsWaitForLongLostHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, r := scriptedNode(t, func(ring.Member, *protocol.Request) error { return protocol.ErrPeerLost })
		r.OnLost = bucket.Allow
		check := func() time.Duration {
			began := time.Now()
			if d, err := n.Check(context.Background(), r); err != nil || !d.Degraded {
				t.Errorf("Check = %+v, %v, want it degraded", d, err)
			}
			return time.Since(began)
		}
		if check() == 0 {
			t.Error("a holder that just hung up was not waited for")
		}
		time.Sleep(2 * timing.HeirWait)
		if took := check(); took > 0 {
			t.Errorf("a check of a holder that was lost long ago was degraded after %v, want immediately", took)
		}
		time.Sleep(time.Second)
	})
}

// A check waits timing.HeirWait for failover before on_lost admits it. Backoff adds at most half.
func TestHeirOfExitedHolder(t *testing.T) {
	refused := fmt.Errorf("%w: %w", protocol.ErrPeerLost, syscall.ECONNREFUSED)
	for _, tt := range []struct {
		comes    time.Duration
		degraded bool
	}{{timing.HeirWait / 2, false}, {timing.HeirWait * 3 / 4, false}, {timing.HeirWait * 3 / 2, true}} {
		for _, together := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				var began time.Time
				n, _, r := scriptedNode(t, func(to ring.Member, req *protocol.Request) error {
					if time.Since(began) < tt.comes {
						return refused
					}
					return respondAllowed(req, to)
				})
				began, r.OnLost = time.Now(), bucket.Allow
				ds := make(bucket.Decisions, 1)
				var err error
				if together {
					ds, err = n.CheckAll(context.Background(), []bucket.Request{r})
				} else {
					ds[0], err = n.Check(context.Background(), r)
				}
				if took := time.Since(began); err != nil || ds[0].Degraded != tt.degraded || took > min(tt.comes, timing.HeirWait)*3/2 {
					t.Errorf("heir after %v, together %v: %+v, %v after %v, want degraded %v",
						tt.comes, together, ds[0], err, took, tt.degraded)
				}
				time.Sleep(time.Second)
			})
		}
	}
}
