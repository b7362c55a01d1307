package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// The ledger is the replicated set of overrides and API keys. A joining node must copy it before it
// is ready, and a leaving node must pass it on. amend writes entries as key=value.

// A ledgerTap counts, and can fail, the peer requests that replicate the ledger (overrides and API keys).
type ledgerTap struct {
	requests, bytes atomic.Int64
	failsTo         atomic.Value // of ring.Member
	failsPulls      atomic.Bool  // only probes and pushes get through
}

type (
	tappedTransport struct {
		protocol.Transport
		tap *ledgerTap
	}
	tappedPeer struct {
		protocol.Peer
		tap *ledgerTap
		id  ring.Member
	}
)

func (tap *ledgerTap) setup() clustertest.Setup {
	var wires *clustertest.Wires
	return withGateways(clustertest.Setup{Transport: func(n *clustertest.Net, host string) protocol.Transport {
		if wires == nil {
			wires = clustertest.NewWires(n)
		}
		return tappedTransport{wires.Transport(host), tap}
	}})
}

func (t tappedTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return tappedPeer{t.Transport.Peer(id, addr), t.tap, id}
}

func (p tappedPeer) Send(req *protocol.Request) {
	if req.Op == protocol.OpLedger {
		p.tap.requests.Add(1)
		m, _ := reconcile.Decode(req.Body)
		p.tap.bytes.Add(int64(len(req.Body)))
		if p.tap.failsTo.Load() == p.id || m.Flags == 0 && p.tap.failsPulls.Load() {
			req.Done(protocol.ErrPeerBusy)
			return
		}
	}
	p.Peer.Send(req)
}

// launchAndWatch starts nodes together, and expects each to have the entries on becoming ready.
func launchAndWatch(t *testing.T, c *clustertest.Cluster, want string, names ...string) (wait func()) {
	t.Helper()
	var ready sync.WaitGroup
	for _, name := range names {
		c.Launch(name)
		n := c.Node(name)
		ready.Go(func() {
			<-n.Ready()
			if ledgerOf(n) != want {
				t.Errorf("%s is ready with %q, want %q", name, ledgerOf(n), want)
			}
		})
	}
	return ready.Wait
}

// Joiners do not accept each other's empty copies.
func TestJoinersWaitForLedger(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var tap ledgerTap
		c := clustertest.StartWith(t, tap.setup(), "a")
		amend(t, c.Node("a"), "o=1")
		tap.failsTo.Store(ring.Member("a"))
		wait := launchAndWatch(t, c, "o=1", "b", "c", "g1", "g2")
		time.Sleep(5 * time.Second)
		if !c.Node("b").Ledger().IsLoading() || !c.Node("g1").Ledger().IsLoading() || c.Node("a").Ledger().IsLoading() {
			t.Error("want the ledgers of the joiners marked as loading, and no other")
		}
		tap.failsTo.Store(ring.Member(""))
		wait()
	})
}

func TestJoinerWarnsOfLostSource(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var tap ledgerTap
		var log logBuffer
		setup := tap.setup()
		setup.Config = log.config
		c := clustertest.StartWith(t, setup, "a")
		amend(t, c.Node("a"), "o=1")
		tap.failsTo.Store(ring.Member("a"))
		began := time.Now()
		c.Launch("b")
		time.Sleep(time.Second)
		c.Kill("a")
		<-c.Node("b").Ready()
		if n := log.count("sync timed out for some members"); n != 1 || time.Since(began) < 10*time.Second {
			t.Errorf("b is ready after %v with %d warnings, want 10 s and one", time.Since(began), n)
		}
	})
}

func TestGatewayWaitsForStartingHolder(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var tap ledgerTap
		c := clustertest.StartWith(t, tap.setup(), "a", "g0")
		amend(t, c.Node("a"), "o=1")
		c.Leave("a")
		tap.failsPulls.Store(true)
		wait := launchAndWatch(t, c, "o=1", "b", "g1")
		time.Sleep(30 * time.Second)
		tap.failsPulls.Store(false)
		wait()
	})
}

// A gateway needs the ledger to apply on_lost.
func TestGatewayGetsLedgerWithoutHolder(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), "a", "g0")
		amend(t, c.Node("a"), "o=1")
		c.Leave("a")
		c.Launch("g1")
		time.Sleep(2 * time.Second)
		if g := c.Node("g1"); g.Ledger().IsLoading() || ledgerOf(g) != "o=1" || g.Status().Ready {
			t.Errorf("g1 has %q; loading: %t, ready: %t", ledgerOf(g), g.Ledger().IsLoading(), g.Status().Ready)
		}
	})
}

// HandOver handles the ledger, because Leave may have no time left. A loss is logged once.
func TestHandOverWarnsOfLedger(t *testing.T) {
	for warning, joiners := range map[string][]string{
		`confirmed the latest overrides and API keys" node=a err="context deadline exceeded"`: {"b"},
		`are lost unless another node saved them" node=a entry_count=1 h`:                     nil,
	} {
		t.Run(fmt.Sprint(len(joiners), " joiners"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				var tap ledgerTap
				var log logBuffer
				setup := tap.setup()
				setup.Config = log.config
				c := clustertest.StartWith(t, setup, "a")
				amend(t, c.Node("a"), "o=1")
				tap.failsPulls.Store(true)
				for _, name := range joiners {
					c.Launch(name)
				}
				time.Sleep(time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				must(t, c.Node("a").HandOver(ctx))
				first := log.count(warning)
				_ = c.Node("a").Leave(ctx) // it may have no time left
				if first != 1 || log.count(warning) != 1 || log.count("err=<nil>") > 0 {
					t.Errorf("HandOver warns %d times, want once; with Leave %d times; %d errors are nil",
						first, log.count(warning), log.count("err=<nil>"))
				}
			})
		})
	}
}

func TestLeaverHandsOverLedger(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var tap ledgerTap
		c := clustertest.StartWith(t, tap.setup(), "a")
		amend(t, c.Node("a"), "o=1")
		tap.failsTo.Store(ring.Member("a"))
		wait := launchAndWatch(t, c, "o=1", "b")
		time.Sleep(time.Second)
		time.AfterFunc(4*time.Second, func() { tap.failsTo.Store(ring.Member("")) })
		c.Leave("a")
		wait()
	})
}

func TestLedgerSurvivesRollout(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), "a0", "b0", "g0")
		amend(t, c.Node("g0"), "o=0", "p=1")
		for i, name := range []string{"a", "b", "g"} {
			launchAndWatch(t, c, fmt.Sprintf("o=%d p=1", i), name+"1")()
			amend(t, c.Node(name+"0"), fmt.Sprint("o=", i+1))
			c.Leave(name + "0")
		}
		c.Kill("b1")
		launchAndWatch(t, c, "o=3 p=1", "b1")()
		c.Settle()
		wantLedger(t, c, "o=3 p=1")
	})
}

func TestLedgerFromLastGateway(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, withGateways(clustertest.Setup{}), "a", "g")
		amend(t, c.Node("a"), "o=1")
		c.Leave("a")
		launchAndWatch(t, c, "o=1", "b")()
	})
}

func TestIdleLedgerTrafficIsLow(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var tap ledgerTap
		c := clustertest.StartWith(t, tap.setup(), "a", "b", "g")
		for _, most := range []int64{11, 33} {
			tap.requests.Store(0)
			tap.bytes.Store(0)
			time.Sleep(30 * time.Second)
			if asks, bytes := tap.requests.Load()/3, tap.bytes.Load()/3; asks == 0 || asks > most || bytes > 20*most {
				t.Errorf("in 30 s a node sends %d requests with %d bytes, want 1 to %d requests of 20 bytes", asks, bytes, most)
			}
			amend(t, c.Node("a"), "o=1")
		}
	})
}
