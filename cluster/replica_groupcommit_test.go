package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A take is a forwarded charge, sent as a peer request. A replication message is Awaited if a
// sync check waits for it.

// A commitCluster counts peer requests, and delays replication of slowKey like a slow disk.
type commitCluster struct {
	*clustertest.Cluster
	delay    atomic.Int64
	requests [256]atomic.Int64 // by operation
	replicas atomic.Int64      // messages
	calls    atomic.Int64      // mentions of a call's ID in these
}

type commitTransport struct {
	protocol.Transport
	protocol.Handler
	fixture *commitCluster
}

func (c *commitTransport) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	c.Handler = h
	return c.Transport.Serve(ctx, self, c)
}

func (c *commitTransport) Handle(from ring.Member, reqs []protocol.Request) {
	for i := range reqs {
		c.fixture.requests[reqs[i].Op].Add(1)
		if bytes.Contains(reqs[i].Body, []byte(slowKey)) {
			c.fixture.replicas.Add(1)
			c.fixture.calls.Add(int64(bytes.Count(reqs[i].Body, []byte("call-"))))
			if msg, err := new(core.Decoder).ReadMessage(reqs[i].Body); err == nil && msg.Awaited {
				time.Sleep(time.Duration(c.fixture.delay.Load()))
			}
		}
	}
	c.Handler.Handle(from, reqs)
}

func startCommitCluster(t *testing.T, delay time.Duration, names ...string) *commitCluster {
	f, setup := new(commitCluster), roles()
	var wires *clustertest.Wires
	setup.Transport = func(n *clustertest.Net, host string) protocol.Transport {
		if wires == nil {
			wires = clustertest.NewWires(n)
		}
		return &commitTransport{Transport: wires.Transport(host), fixture: f}
	}
	f.Cluster = clustertest.StartWith(t, setup, names...)
	time.Sleep(2 * time.Second)          // for the replicas
	f.requests[protocol.OpTake].Store(0) // nodes probe each other at the start
	f.delay.Store(int64(delay))
	return f
}

// call returns a sync reservation of a key at the node a.
func (f *commitCluster) call(key, id int, rule bucket.OnLost) bucket.Request {
	return bucket.Request{
		Key: f.KeyAt("a", fmt.Sprint(slowKey, key, "/")), Limit: bucket.Limit{Tokens: 1, Per: time.Hour, Burst: 1000}, Cost: 1,
		ID: fmt.Sprint("call-", id), Reserve: time.Minute, Durability: bucket.Sync, OnLost: rule,
	}
}

func (f *commitCluster) expectRequests(t *testing.T, op protocol.Op, expected int64) {
	t.Helper()
	if got := f.requests[op].Load(); got != expected {
		t.Errorf("%d requests to %v, expected %d", got, op, expected)
	}
}

// Concurrent calls share their messages, and each reservation travels about once, although the heir
// takes several ticks.
func TestGroupCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 200
		f := startCommitCluster(t, 70001*time.Microsecond, "a", "b")
		var all sync.WaitGroup
		for i := range calls {
			all.Go(func() {
				if d, err := f.Node("a").Check(t.Context(), f.call(0, i, bucket.Deny)); err != nil || !d.Allowed {
					t.Errorf("call %d: %+v, %v", i, d, err)
				}
			})
			time.Sleep(1003 * time.Microsecond)
		}
		all.Wait()
		time.Sleep(time.Second)
		// One trip mentions an ID twice: as that of a request, and of a reservation.
		if messages, mentions := f.replicas.Load(), f.calls.Load(); messages > calls/10 || mentions < 2*calls || mentions > 3*calls {
			t.Errorf("%d calls took %d messages with %d mentions of their IDs", calls, messages, mentions)
		}
	})
}

// A take and its settlement wait for a slow heir, and are sent once. Their holder does not count as lost meanwhile.
func TestSlowHeirCausesNoRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startCommitCluster(t, 2*time.Second, "a", "b", "g")
		r, g := f.call(0, 0, bucket.Share), f.Node("g")
		if d, err := g.Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded {
			t.Errorf("Check: %+v, %v; expected the holder's decision", d, err)
		}
		if s, err := g.Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID}); err != nil || !s[0].Known {
			t.Errorf("Settle: %+v, %v", s, err)
		}
		f.expectRequests(t, protocol.OpTake, 1)
		f.expectRequests(t, protocol.OpSettle, 1)
		f.expectRequests(t, protocol.OpRefund, 0)
		if g.HasLost("a") {
			t.Error("the holder has counted as lost")
		}
	})
}

// Waiters for one heir keep their own deadlines and rules. A rejected one is refunded once.
func TestDeadlinesWithLateHeir(t *testing.T) {
	for at, remote := range map[string]int64{"a": 0, "g": 1} {
		synctest.Test(t, func(t *testing.T) {
			f := startCommitCluster(t, 6*time.Second, "a", "b", "g")
			var all sync.WaitGroup
			for i, c := range []struct {
				rule                 bucket.OnLost
				timeout, least, most int64 // in milliseconds
			}{{bucket.Deny, 60000, 4500, 5100}, {bucket.Deny, 2000, 1700, 2000}, {bucket.Allow, 60000, 0, 550}} {
				all.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(c.timeout)*time.Millisecond)
					defer cancel()
					began := time.Now()
					d, err := f.Node(at).Check(ctx, f.call(0, i, c.rule))
					if took := time.Since(began).Milliseconds(); err != nil || !d.Degraded ||
						d.Allowed != (c.rule == bucket.Allow) || took < c.least || took > c.most {
						t.Errorf("call %d at %s: %+v, %v after %d ms", i, at, d, err, took)
					}
				})
			}
			all.Wait()
			f.delay.Store(0)
			time.Sleep(2 * time.Second)
			f.expectRequests(t, protocol.OpTake, 3*remote)
			f.expectRequests(t, protocol.OpRefund, 2*remote)
			r := f.call(0, 0, bucket.Deny)
			if d, err := f.Node("a").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != 999 {
				t.Errorf("at %s: %+v, %v; expected only the admitted call to be charged", at, d, err)
			}
		})
	}
}

// A frozen heir delays no other heir's queue. Its own requests wait for the next heir, without another attempt.
func TestWaitThroughChangeOfHeir(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const calls = 40
		f := startCommitCluster(t, 0, "a", "b", "c", "g")
		var reqs []bucket.Request
		for i := range calls {
			reqs = append(reqs, f.call(i, i, bucket.Deny))
		}
		f.Freeze("b")
		defer f.Thaw("b")
		var all sync.WaitGroup
		var quick atomic.Int64
		for i, r := range reqs {
			at := []string{"a", "g"}[i%2]
			all.Go(func() {
				began := time.Now()
				if d, err := f.Node(at).Check(t.Context(), r); err != nil || !d.Allowed || d.Degraded {
					t.Errorf("%s: %+v, %v", r.ID, d, err)
				} else if at == "a" && time.Since(began) < 20*time.Millisecond {
					quick.Add(1)
				}
			})
		}
		all.Wait()
		if quick.Load() == 0 || quick.Load() == calls/2 {
			t.Errorf("%d of %d calls were quick, expected those of the other heir", quick.Load(), calls/2)
		}
		f.expectRequests(t, protocol.OpTake, calls/2)
		f.expectRequests(t, protocol.OpRefund, 0)
	})
}
