package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Handle serves incoming peer requests. store.HoldFor is how long a charge can be rolled
// back.

const slowKey = "slowly-replicated"

// lostAfter is the delay from which a message is lost, as it is if it times out in the send queue.
const lostAfter = time.Second

// A slowReplication is a transport that delays replication of keys prefixed with slowKey.
type slowReplication struct {
	protocol.Transport
	protocol.Handler
	delay func() time.Duration
}

func (s *slowReplication) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	s.Handler = h
	return s.Transport.Serve(ctx, self, s)
}

func (s *slowReplication) Handle(from ring.Member, reqs []protocol.Request) {
	if bytes.Contains(reqs[0].Body, []byte(slowKey)) {
		delay := s.delay()
		time.Sleep(delay)
		if delay >= lostAfter {
			reqs[0].Response = protocol.Response{Status: protocol.NotHolder}
			return
		}
	}
	s.Handler.Handle(from, reqs)
}

// An overloaded heir gets changes late and out of order, so sync reservations are refunded and
// retried. Then the holder dies. Once all calls are settled, the quota is charged exactly their
// costs.
func TestSettledExactlyWithSlowHeir(t *testing.T) {
	testtier.Slow(t)
	for name, delay := range map[string]func() time.Duration{
		"reordered":          func() time.Duration { return rand.N(100 * time.Millisecond) },
		"lost":               func() time.Duration { return min(600*time.Millisecond<<rand.N(4), lostAfter) },
		"late and reordered": func() time.Duration { return rand.N(900 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { settleWithSlowHeir(t, delay) })
		})
	}
}

func settleWithSlowHeir(t *testing.T, delay func() time.Duration) {
	var (
		wires          *clustertest.Wires
		isSlow, isOver atomic.Bool
		spent, calls   atomic.Int64
		callers        sync.WaitGroup
	)
	c := clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
		if wires == nil {
			wires = clustertest.NewWires(n)
			wires.Unordered = true
		}
		return &slowReplication{Transport: wires.Transport(host), delay: func() time.Duration {
			if isSlow.Load() {
				return delay()
			}
			return 0
		}}
	}}, "a", "b", "c")
	time.Sleep(2 * time.Second) // for the replicas
	r := bucket.Request{Key: c.KeyAt("b", slowKey), Limit: bucket.Limit{Burst: 1_000_000}, Durability: bucket.Sync, OnLost: bucket.Deny}
	for i := range 100 {
		n := c.Node([]string{"a", "c"}[i%2])
		callers.Go(func() {
			for !isOver.Load() {
				spent.Add(reserveAndSettle(t, n, r, fmt.Sprint(calls.Add(1))))
			}
		})
	}
	time.Sleep(time.Second)
	isSlow.Store(true)
	time.Sleep(3 * time.Second)
	c.Kill("b")
	isSlow.Store(false)
	isOver.Store(true)
	callers.Wait()
	time.Sleep(store.HoldFor) // for the refunds
	d, err := c.Node("a").Check(t.Context(), r)
	if charged := r.Limit.Burst - d.Remaining; err != nil || charged != spent.Load() {
		t.Errorf("%d tokens are charged (%v) with %d open reservations, expected %d", charged, err,
			c.Node("a").Status().Reservations+c.Node("c").Status().Reservations, spent.Load())
	}
}

// reserveAndSettle makes one call as a gateway does, and returns its cost.
func reserveAndSettle(t *testing.T, n *cluster.Node, r bucket.Request, id string) int64 {
	r.ID, r.Cost, r.Reserve = id, 300, time.Minute
	d, err := n.Check(t.Context(), r)
	time.Sleep(rand.N(time.Second))
	if err != nil || !d.Allowed {
		return 0
	}
	s := bucket.Settlement{Key: r.Key, ID: id, Cost: rand.Int64N(r.Cost)}
	for range 20 {
		if _, err = n.Settle(t.Context(), s); err == nil {
			return s.Cost
		}
		time.Sleep(250 * time.Millisecond)
	}
	t.Errorf("settle %s: %v", id, err)
	return s.Cost
}
