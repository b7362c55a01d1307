package gossip_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// A seedWatcher is a node whose seed is absent, with counts of what that costs.
type seedWatcher struct {
	memberlist.NodeAwareTransport
	slog.Handler
	*node

	dials, logs atomic.Int64
	aliases     map[string]string // addresses that lead to others
}

func (w *seedWatcher) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	w.dials.Add(1)
	if to, ok := w.aliases[addr]; ok {
		addr = to
	}
	return w.NodeAwareTransport.(interface {
		DialContext(context.Context, string, string) (net.Conn, error)
	}).DialContext(ctx, network, addr)
}

func (*seedWatcher) Enabled(context.Context, slog.Level) bool { return true }

func (w *seedWatcher) Handle(context.Context, slog.Record) error {
	w.logs.Add(1)
	return nil
}

func (f *testCluster) startWatcher(seed string, aliases map[string]string) *seedWatcher {
	w := &seedWatcher{Handler: slog.DiscardHandler, aliases: aliases}
	w.node = f.start("watcher", "", func(c *gossip.Config) {
		w.NodeAwareTransport, c.Transport, c.Logger = c.Transport, w, slog.New(w)
	})
	_, _ = w.Join(f.Context(), []string{seed}) // most seeds here fail
	time.Sleep(time.Second)
	return w
}

// A seed that never becomes a member costs a bounded number of connections and log records.
func TestCostOfAbsentSeed(t *testing.T) {
	const host, seed = "10.9.9.9", "10.9.9.9:7946"
	for name, c := range map[string]struct {
		prepare             func(*testCluster) (aliases map[string]string)
		mostDials, mostLogs int64 // per minute; a state exchange logs up to four records, mostly at level Debug
	}{
		"refusing": {func(f *testCluster) map[string]string { f.net.Kill(host); return nil }, 601, 0},
		"vanished": {func(f *testCluster) map[string]string { f.net.Vanish(host); return nil }, 601, 0},
		"paused":   {func(f *testCluster) map[string]string { f.start("seed", host); f.net.Freeze(host); return nil }, 21, 24},
		"another cluster": {func(f *testCluster) map[string]string {
			f.start("seed", host, func(c *gossip.Config) { c.Label = "other" })
			return nil
		}, 607, 24},
		"alias of a member": {func(f *testCluster) map[string]string {
			return map[string]string{seed: f.start("seed", "").Addr()}
		}, 0, 24},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newTestCluster(t)
				w := f.startWatcher(seed, c.prepare(f))
				w.dials.Store(0)
				w.logs.Store(0)
				time.Sleep(time.Minute)
				if dials, logs := w.dials.Load(), w.logs.Load(); dials > c.mostDials || logs > c.mostLogs {
					t.Errorf("%d connections and %d log records in a minute, want at most %d and %d", dials, logs, c.mostDials, c.mostLogs)
				}
			})
		})
	}
}

// A seed that has joined this cluster before is no new node, but the clusters still merge.
func TestFormerSeedIsJoinedAfterNetworkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		seed := f.start("seed", "", func(c *gossip.Config) { c.RejoinInterval = gossip.Never })
		w := f.startWatcher(seed.Addr(), nil)
		f.net.Cut([]string{seed.host}, []string{w.host})
		time.Sleep(time.Minute)
		w.Forget("seed")
		f.net.Heal()
		if took := f.awaitMembers([]*node{w.node}, seed, w.node); took > time.Second {
			t.Errorf("the clusters merged after %v, want 1s at most", took)
		}
	})
}

// A seed is probed from the moment that Join names it.
func TestNodeAtAbsentSeedIsJoinedWithinBootstrapWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newTestCluster(t)
		a, host := f.start("a", ""), f.net.Host()
		time.Sleep(time.Second)
		if _, err := a.Join(t.Context(), []string{host + ":7946"}); !errors.Is(err, gossip.ErrNoSeed) {
			t.Fatalf("Join = %v, want ErrNoSeed", err)
		}
		seed := f.start("seed", host)
		if took := f.wait("the seed is found", func() bool { return len(seed.Members()) == 2 }); took >= timing.BootstrapWait {
			t.Errorf("the seed was found after %v, want less than %v", took, timing.BootstrapWait)
		}
	})
}
