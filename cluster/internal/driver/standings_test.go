package driver

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A testNode is the driver of the node z. It ticks only in run, and the test responds for its peers.
type testNode struct {
	*Driver
	protocol.Transport
	t *testing.T
}

type mutePeer struct{ protocol.Peer }

func (mutePeer) Send(*protocol.Request) {}

func (*testNode) Peer(ring.Member, string) protocol.Peer { return mutePeer{} }

func withNode(t *testing.T, isGateway bool, test func(*testNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		const partitions = 16
		newStore := func() *store.Store {
			s, err := store.New(store.Config{Partitions: partitions})
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		n, log, now := &testNode{t: t}, slog.New(slog.DiscardHandler), clock.New(time.Now())
		directory, err := peers.New(peers.Config{
			Self: "z", Ring: ring.Params{Partitions: partitions}, Transport: n, Now: func() bucket.Instant { return bucket.Instant(now.Now()) },
			OnConnect: func(*gossip.Member) {}, OnError: func(*gossip.Member, error) {}, OnResponse: func(*gossip.Member) {},
		})
		if err != nil {
			t.Fatal(err)
		}
		guard := crash.NewGuard(log, func() { t.Error("the core panicked") })
		guard.Close() // no goroutine sends a message or awaits its reply
		n.Driver, err = New(Config{
			Core: core.Config{
				Self: "z", Boot: 1, Gateway: isGateway, Partitions: partitions, Store: newStore(), Replicas: newStore(), StallAfter: timing.PeerWait,
			},
			Peers: directory, Guard: guard, Events: new(telemetry.Events), Clock: now, Log: log,
		})
		if err != nil {
			t.Fatal(err)
		}
		test(n)
	})
}

func (n *testNode) setHolders(ids ...ring.Member) {
	var all []gossip.Member
	for _, id := range append(ids, "z") {
		m := gossip.Member{ID: id, Boot: 1}
		m.Gateway = id == "z"
		all = append(all, m)
	}
	v, err := n.config.Peers.NewView(&peers.View{}, all, "")
	if err != nil {
		n.t.Fatal(err)
	}
	n.config.Peers.SetView(v)
	n.Step(func(c *core.Core, now bucket.Instant) { c.View(now, v.ForCore()) })
}

func (n *testNode) run(long time.Duration) {
	for began := time.Now(); time.Since(began) < long; time.Sleep(timing.Tick) {
		n.Tick(core.Health{}, func(bucket.Instant) {})
	}
}

// report delivers the reply to a heartbeat of the given age, from a holder that has no view of z.
func (n *testNode) report(from ring.Member, s core.Standing, age time.Duration) {
	n.config.Peers.View().Member(from).OnResponse()
	o := core.Envelope{To: from, Boot: 1, Msg: &core.Message{Kind: core.Heartbeat}, Sent: n.now() - bucket.Instant(age)}
	n.OnReply(o, &core.Reply{Boot: 1, Standing: s})
}

func (n *testNode) timeOut(id ring.Member) {
	n.config.Peers.OnError(n.config.Peers.View().Member(id), protocol.ErrPeerSilent)
}

func (n *testNode) expect(want core.Standing, when string) {
	n.t.Helper()
	_, isOut := n.Outage().Start()
	if isOut != (want != core.Deciding) || n.Outage().IsCertain() != (want == core.NoQuorum) {
		n.t.Errorf("%s: outage %v, certain %v; want standing %d", when, isOut, n.Outage().IsCertain(), want)
	}
}

func TestGatewayWaitsWhileHolderDoes(t *testing.T) {
	withNode(t, true, func(n *testNode) {
		n.setHolders("a", "b")
		n.run(timing.Tick)
		n.report("a", core.Paused, 0)
		n.expect(core.Deciding, "before b's report")
		n.report("b", core.NoQuorum, 0)
		n.run(2 * timing.CertainAfter)
		n.expect(core.Paused, "while a may resume")
		n.report("a", core.NoQuorum, 0)
		n.expect(core.NoQuorum, "once both have confirmed their outage")
		n.report("a", core.Deciding, time.Second)
		n.expect(core.NoQuorum, "after an overtaken report")
		n.report("b", core.Paused, 0)
		n.expect(core.Paused, "while b may resume")
		n.timeOut("b")
		n.run(timing.SilentFor + timing.Tick)
		n.expect(core.NoQuorum, "once b is unreachable")
		n.report("b", core.Deciding, 0)
		n.expect(core.Deciding, "once b decides")
	})
}

func TestSuccessorsEarlierReportStartsNoOutage(t *testing.T) {
	withNode(t, true, func(n *testNode) {
		n.setHolders("a", "b")
		n.report("a", core.Deciding, 0)
		n.report("b", core.Paused, 0)
		n.run(timing.GatewayHeartbeat / 2)
		n.setHolders("b")
		n.run(timing.Heartbeat)
		n.expect(core.Deciding, "before b's next report")
		n.report("b", core.Paused, 0)
		n.expect(core.Paused, "after it")
	})
}

func TestGatewaysOwnStallIsNoOutage(t *testing.T) {
	withNode(t, true, func(n *testNode) {
		n.setHolders("a")
		n.report("a", core.Deciding, 0)
		n.run(timing.GatewayHeartbeat)
		n.timeOut("a")
		time.Sleep(time.Minute)
		n.run(timing.Heartbeat)
		n.expect(core.Deciding, "right after the stall")
		n.run(timing.UnreconciledFor)
		n.expect(core.Paused, "once a has had time to respond")
	})
}

// The holder responds to other requests, so it never counts as silent.
func TestReportExpires(t *testing.T) {
	withNode(t, true, func(n *testNode) {
		const timeout = timing.GatewayHeartbeat + timing.Fence
		n.setHolders("a")
		n.report("a", core.Deciding, 0)
		n.run(2*timeout - timing.Heartbeat)
		n.expect(core.Deciding, "while the next report may arrive")
		n.run(2 * timing.Heartbeat)
		n.expect(core.Paused, "after that")
	})
}

func TestHolderWithoutViewDoesNotReportQuorum(t *testing.T) {
	withNode(t, false, func(n *testNode) {
		req := protocol.Request{Body: (&core.Message{Kind: core.Heartbeat, Boot: 1}).Append(nil)}
		n.OnMessage("g", &req)
		if r, err := core.ReadReply(req.Response.Body); err != nil || r.Standing != core.Paused {
			n.t.Errorf("the reply is %+v, %v; want standing %d", r, err, core.Paused)
		}
	})
}
