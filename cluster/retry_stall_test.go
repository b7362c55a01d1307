package cluster_test

import (
	"context"
	"slices"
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

// A take is a forwarded charge. If its request has a Hold ID, it can be rolled back for
// store.HoldFor. Wait and MaxWait are timeouts. An undecided check is rejected because no holder
// confirmed it in time, not because of its limit.

// A lossyTransport loses the response to the first take that can be refunded.
type lossyTransport struct {
	protocol.Transport
	hasLost *atomic.Bool
}

func (t lossyTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return lossyPeer{t.Transport.Peer(id, addr), t.hasLost}
}

type lossyPeer struct {
	protocol.Peer
	hasLost *atomic.Bool
}

func (p lossyPeer) Send(req *protocol.Request) {
	if req.Op != protocol.OpTake || req.Hold == 0 || p.hasLost.Swap(true) {
		p.Peer.Send(req)
		return
	}
	sent := protocol.NewRequest()
	sent.Op, sent.Checks, sent.Hold, sent.Epoch, sent.Wait, sent.MaxWait = req.Op, slices.Clone(req.Checks), req.Hold, req.Epoch, req.Wait, req.MaxWait
	p.Peer.Send(sent)
	go func() {
		<-sent.Finished()
		req.Done(protocol.ErrPeerLost)
	}()
}

// A check loses its response and then stalls. It is retried if the first charge can still be refunded or
// recognized, and is undecided otherwise. It is never charged twice.
func TestStalledCheckIsChargedOnce(t *testing.T) {
	testtier.Slow(t)
	for name, tc := range map[string]struct {
		stall     time.Duration
		id        string
		isAllowed bool
	}{
		"short stall":           {3 * time.Second, "", true},
		"long stall":            {store.HoldFor + time.Second, "", false},
		"long stall with an ID": {store.HoldFor + time.Second, "call", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var hasLost, hasStalled atomic.Bool
				stall := func(_ protocol.ResponseStatus, err error) {
					if err != nil && !hasStalled.Swap(true) {
						time.Sleep(tc.stall)
					}
				}
				var wires *clustertest.Wires
				c := clustertest.StartWith(t, clustertest.Setup{
					Transport: func(n *clustertest.Net, host string) protocol.Transport {
						if wires == nil {
							wires = clustertest.NewWires(n)
						}
						return lossyTransport{wires.Transport(host), &hasLost}
					},
					Config: func(c *cluster.Config) {
						c.Trace = func(context.Context, cluster.Hop) func(protocol.ResponseStatus, error) { return stall }
					},
				}, "a", "b", "c")
				time.Sleep(time.Second) // for replication
				r := bucket.Request{
					Key: c.KeyAt("b", "k"), Limit: monthly(), Cost: 10, ID: tc.id, Durability: bucket.Sync, OnLost: bucket.Deny,
				}
				d, err := c.Node("a").Check(t.Context(), r)
				if !hasStalled.Load() {
					t.Fatal("the response was not lost")
				}
				if err != nil || d.Allowed != tc.isAllowed || d.Undecided == tc.isAllowed {
					t.Errorf("Check = %+v, %v; want allowed %t, and otherwise undecided", d, err, tc.isAllowed)
				}
				time.Sleep(store.HoldFor)
				level, err := c.Node("b").Peek(t.Context(), r.Key, r.Limit)
				if spent := r.Limit.Burst - level.Remaining; err != nil || spent != r.Cost {
					t.Errorf("%d tokens are spent, error %v; want %d", spent, err, r.Cost)
				}
			})
		})
	}
}
