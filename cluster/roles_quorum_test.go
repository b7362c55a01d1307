package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// A gatewayCluster has holders, and the gateway g. Status.Outage decides /readyz?strict.
type gatewayCluster struct {
	*clustertest.Cluster
	t *testing.T

	omitsStanding atomic.Bool  // holders respond like those of d8c31b6a
	heartbeats    atomic.Int64 // from g to all holders
	keys          int          // used so far
}

// withGateway runs test once all holders vote. They save their state if hasState is set.
func withGateway(t *testing.T, holders string, hasState bool, test func(*gatewayCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f, state := &gatewayCluster{t: t}, reopen(t, saving(t, t.TempDir()))
		f.Cluster = clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Ring.Partitions = 64
			if c.Name == "g" {
				c.Role = cluster.RoleGateway
				return
			}
			c.Transport = &heartbeatTap{Transport: c.Transport, Relayer: c.Transport.(protocol.Relayer), fixture: f}
			if hasState {
				state.Config(c)
			}
		}}, append(strings.Fields(holders), "g")...)
		f.Net.SetLatency(time.Millisecond)
		time.Sleep(3 * timing.Fence)
		test(f)
	})
}

// A heartbeatTap is the transport of a holder in a gatewayCluster.
type heartbeatTap struct {
	protocol.Transport
	protocol.Relayer
	protocol.Handler
	fixture *gatewayCluster
}

func (h *heartbeatTap) Serve(ctx context.Context, self protocol.Hello, handler protocol.Handler) error {
	h.Handler = handler
	return h.Transport.Serve(ctx, self, h)
}

func (h *heartbeatTap) Handle(from ring.Member, reqs []protocol.Request) {
	h.Handler.Handle(from, reqs)
	for i := range reqs {
		if from != "g" || reqs[i].Op != protocol.OpCoreMessage {
			continue
		}
		h.fixture.heartbeats.Add(1)
		if r, err := core.ReadReply(reqs[i].Response.Body); err == nil && h.fixture.omitsStanding.Load() {
			r.Standing = core.Unreported
			reqs[i].Response.Body = r.Append(nil)
		}
	}
}

// breakLinks cuts each of some off from each of others.
func (f *gatewayCluster) breakLinks(some, others string) {
	for a := range strings.FieldsSeq(some) {
		for b := range strings.FieldsSeq(others) {
			f.BreakLink(a, b, clustertest.Drop)
		}
	}
}

// await polls until g's outage is as wanted.
func (f *gatewayCluster) await(isOut bool, within time.Duration) {
	f.t.Helper()
	for began := time.Now(); f.Node("g").Status().Outage > 0 != isOut; time.Sleep(timing.Tick) {
		if time.Since(began) > within {
			f.t.Fatalf("after %v, the gateway's outage is %v; want one: %v", within, f.Node("g").Status().Outage, isOut)
		}
	}
}

// expectChecks sends g concurrent checks of new keys, and expects the timely admission of all.
func (f *gatewayCluster) expectChecks(isDegraded bool) {
	f.t.Helper()
	var all sync.WaitGroup
	g := f.Node("g")
	for range 16 {
		f.keys++
		r := bucket.Request{Key: fmt.Sprint("k", f.keys), Limit: bucket.MustParseLimit("600/m"), Cost: 1}
		all.Go(func() {
			began := time.Now()
			if d, err := g.Check(f.t.Context(), r); err != nil || !d.Allowed || d.Degraded != isDegraded || time.Since(began) > 2*timing.PeerWait {
				f.t.Errorf("Check(%s) = %+v, %v after %v; want a prompt admission, degraded: %v", r.Key, d, err, time.Since(began), isDegraded)
			}
		})
	}
	all.Wait()
}

// expectOutage expects g to report an outage soon, and then to apply on_lost without waiting.
func (f *gatewayCluster) expectOutage() {
	f.t.Helper()
	f.await(true, timing.MaxSilence+timing.GatewayHeartbeat)
	time.Sleep(timing.CertainAfter + timing.MessageWait)
	for range 5 {
		f.expectChecks(true)
		f.await(true, 0)
		time.Sleep(time.Second)
	}
	if got := f.Node("g").Status().Trouble(); !strings.HasSuffix(got, "this gateway reaches no holder that has one") {
		f.t.Errorf("Trouble = %q", got)
	}
}

// expectRecovery expects g's outage to end one fast heartbeat after the holder's.
func (f *gatewayCluster) expectRecovery(holder string) {
	f.t.Helper()
	isBack := func() bool { s := f.Node(holder).Status(); return s.Deciding && s.Ready }
	for began := time.Now(); !isBack(); time.Sleep(timing.Tick) {
		if time.Since(began) > time.Minute {
			f.t.Fatalf("%s does not decide", holder)
		}
	}
	f.await(false, timing.Fence/timing.HeartbeatsPerFence+2*timing.Tick)
	f.Settle()
	time.Sleep(2 * timing.Fence)
	f.expectChecks(false)
}

// expectNoOutage fails the test if g reports an outage during do, or soon after.
func (f *gatewayCluster) expectNoOutage(do func()) {
	f.t.Helper()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, stop := context.WithCancel(f.t.Context())
	defer stop()
	g := f.Node("g")
	watcher.Go(func() {
		for began := time.Now(); ctx.Err() == nil; time.Sleep(timing.Tick) {
			if s := g.Status(); s.Outage > 0 {
				f.t.Errorf("after %v: %s", time.Since(began), s.Trouble())
				return
			}
		}
	})
	do()
	time.Sleep(2 * timing.MaxSilence)
	f.expectChecks(false)
}

// The last holder to stop has all keys, so the restart waits for it.
func TestGatewaySharesOutageOfWaitingRestart(t *testing.T) {
	withGateway(t, "a b c", true, func(f *gatewayCluster) {
		for _, name := range []string{"a", "b", "c"} {
			f.Leave(name)
		}
		f.Launch("a")
		f.Launch("b")
		<-f.Node("a").Ready()
		<-f.Node("b").Ready()
		f.expectOutage()
		f.Launch("c")
		f.expectRecovery("c")
	})
}

func TestGatewaySharesOutageOfHolders(t *testing.T) {
	for name, c := range map[string]struct {
		holders string
		fault   func(*gatewayCluster)
	}{
		"even split":                {"a b c d", func(f *gatewayCluster) { f.breakLinks("a b", "c d") }},
		"lost host and broken link": {"a b c", func(f *gatewayCluster) { f.Cut("c"); f.breakLinks("a", "b") }},
		"with the minority":         {"a b c", func(f *gatewayCluster) { f.Cut("a", "g") }},
		"alone":                     {"a b c", func(f *gatewayCluster) { f.Cut("g") }},
	} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, c.holders, false, func(f *gatewayCluster) {
				c.fault(f)
				f.expectOutage()
				f.Heal()
				f.Settle()
				f.expectRecovery("a")
			})
		})
	}
}

func TestGatewayKeepsQuorumWhileHolderDecides(t *testing.T) {
	for name, c := range map[string]struct {
		holders string
		fault   func(*gatewayCluster)
	}{
		"crash":               {"a b c", func(f *gatewayCluster) { f.Kill("a") }},
		"crash of one of two": {"a b", func(f *gatewayCluster) { f.Kill("a") }},
		"lost host":           {"a b c", func(f *gatewayCluster) { f.Cut("a") }},
		"reaches one holder":  {"a b c", func(f *gatewayCluster) { f.breakLinks("g", "a b") }},
		"reaches two of five": {"a b c d e", func(f *gatewayCluster) { f.Cut("a", "b"); f.breakLinks("g", "c") }},
		"rollout": {"a b c", func(f *gatewayCluster) {
			for _, name := range []string{"a", "b", "c"} {
				f.Launch(name + "2")
				f.Leave(name)
			}
		}},
		"only holder is replaced": {"a", func(f *gatewayCluster) { f.Add("b"); f.Leave("a") }},
		"slow holders": {"a b c", func(f *gatewayCluster) {
			for _, oneWay := range []int{100, 200, 300, 500, 800, 1} {
				f.Net.SetLatency(time.Duration(oneWay) * time.Millisecond)
				time.Sleep(3 * time.Second)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withGateway(t, c.holders, false, func(f *gatewayCluster) { f.expectNoOutage(func() { c.fault(f) }) })
		})
	}
}

func TestGatewayCountsHoldersThatReportNoStanding(t *testing.T) {
	withGateway(t, "a b c", false, func(f *gatewayCluster) {
		f.expectNoOutage(func() { f.omitsStanding.Store(true) })
		f.Cut("a", "g")
		f.expectOutage()
		f.Heal()
		f.Settle()
		f.expectRecovery("a")
	})
}

func TestGatewayPollsOnlyDuringOutage(t *testing.T) {
	withGateway(t, "a b c d", false, func(f *gatewayCluster) {
		expectRate := func(perHolder int64) {
			t.Helper()
			f.heartbeats.Store(0)
			time.Sleep(4 * time.Second)
			if got := f.heartbeats.Load(); got > 4*(4*perHolder+1) {
				f.t.Errorf("4 holders got %d heartbeats in 4 s, want %d per second each", got, perHolder)
			}
		}
		expectRate(1)
		f.breakLinks("a b", "c d")
		f.await(true, timing.HolderWait)
		expectRate(4)
		f.Heal()
		f.expectRecovery("a")
		expectRate(1)
	})
}
