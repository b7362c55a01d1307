package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Replication arrives as peer requests of type OpCoreMessage. A message is awaited if a sync check
// waits for it.

// A stalledHeir is a transport that delays its responses to sync replication.
type stalledHeir struct {
	protocol.Transport
	protocol.Handler
}

const heirStall = 3 * time.Second

func (s *stalledHeir) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	s.Handler = h
	return s.Transport.Serve(ctx, self, s)
}

func (s *stalledHeir) Handle(from ring.Member, reqs []protocol.Request) {
	isAwaited := slices.ContainsFunc(reqs, func(req protocol.Request) bool {
		msg, err := new(core.Decoder).ReadMessage(req.Body)
		return req.Op == protocol.OpCoreMessage && err == nil && msg.IsAwaited()
	})
	s.Handler.Handle(from, reqs)
	if isAwaited {
		time.Sleep(heirStall)
	}
}

// While sync checks wait for the disks of all heirs, the holder keeps its quorum, and other
// reservations are made and settled immediately.
func TestPlainChecksPassStalledHeirs(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var wires *clustertest.Wires
		c := clustertest.StartWith(t, clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
			if wires == nil {
				wires = clustertest.NewWires(n)
			}
			return &stalledHeir{Transport: wires.Transport(host)}
		}}, "a", "b", "c")
		time.Sleep(2 * time.Second) // for the replicas
		var callers sync.WaitGroup
		n := c.Node("a")
		for i := range 10 { // enough keys for both heirs
			r := bucket.Request{
				Key: c.KeyAt("b", fmt.Sprint("budget", i)), Limit: bucket.Limit{Burst: 100}, Cost: 1, Durability: bucket.Sync,
			}
			callers.Go(func() { n.Check(t.Context(), r) })
			callers.Go(func() { c.Node("b").Check(t.Context(), r) })
		}
		for i, end := 0, time.Now().Add(heirStall); time.Now().Before(end) && !t.Failed(); i++ {
			time.Sleep(5 * time.Millisecond)
			r := bucket.Request{
				Key: c.KeyAt("b", fmt.Sprint("slot", i)), Limit: bucket.Limit{Burst: 1}, Cost: 1, ID: "id", Reserve: time.Minute,
				Durability: bucket.Async,
			}
			began := time.Now()
			d, err := n.Check(t.Context(), r)
			if err == nil {
				_, err = n.Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID})
			}
			if err != nil || !d.Allowed || d.Degraded || time.Since(began) > 0 {
				t.Errorf("call %d: %+v, %v after %v, expected an immediate admission by the holder", i, d, err, time.Since(began))
			}
		}
		callers.Wait()
		time.Sleep(3 * heirStall) // for the stalled responses
	})
}
