package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// A brokenContext panics inside the call that gets it.
type brokenContext struct{ context.Context }

func (brokenContext) Deadline() (time.Time, bool) { panic("planted") }

// manyKeys returns requests for enough keys that each node holds some.
func manyKeys() (all []bucket.Request) {
	for i := range 30 {
		all = append(all, bucket.Request{Key: fmt.Sprint("k", i), Limit: bucket.Limit{Burst: 10}, Cost: 1, ColdStart: bucket.Empty})
	}
	return all
}

func callsOf(n *cluster.Node, r bucket.Request) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"Check":    func(ctx context.Context) error { _, err := n.Check(ctx, r); return err },
		"CheckAll": func(ctx context.Context) error { _, err := n.CheckAll(ctx, []bucket.Request{r}); return err },
		"GiveBack": func(ctx context.Context) error { _, err := n.GiveBack(ctx, r); return err },
		"Drain":    func(ctx context.Context) error { _, err := n.Drain(ctx, r); return err },
		"Charge":   func(ctx context.Context) error { return n.Charge(ctx, r) },
		"Reset":    func(ctx context.Context) error { return n.Reset(ctx, r.Key) },
		"Settle": func(ctx context.Context) error {
			_, err := n.Settle(ctx, bucket.Settlement{Key: r.Key, ID: "id"})
			return err
		},
		"CheckEach": func(ctx context.Context) error {
			c := &cluster.SingleCheck{Request: r}
			n.CheckEach(ctx, []*cluster.SingleCheck{c})
			return c.Err
		},
	}
}

func wantPanicked(t *testing.T, n *cluster.Node) {
	t.Helper()
	calls := callsOf(n, manyKeys()[0])
	calls["Leave"] = n.Leave
	for name, call := range calls {
		if err := call(t.Context()); !errors.Is(err, cluster.ErrPanicked) || !errors.Is(err, cluster.ErrNotReady) {
			t.Errorf("%s after the panic: %v, want ErrPanicked and ErrNotReady", name, err)
		}
	}
	if s := n.Status(); s.Ready || len(s.Problems) != 1 || n.Stats().Ring != 0 {
		t.Errorf("after the panic: %+v, want it not ready, with the reason", s)
	}
}

// Run returns the error and logs the stack. Failover takes under a second.
func TestPanicEndsNode(t *testing.T) {
	plants := map[string]func(t *testing.T, n, other *cluster.Node){
		"tick":    func(_ *testing.T, n, _ *cluster.Node) { n.PlantNoStore() },
		"spawned": func(_ *testing.T, n, _ *cluster.Node) { n.PlantSpawnedPanic() },
		"peer": func(t *testing.T, n, other *cluster.Node) {
			t.Helper()
			n.PlantNoReplicas()
			for _, r := range manyKeys() {
				r.Key += "'"
				if _, err := other.Check(t.Context(), r); err != nil {
					t.Error(err)
				}
			}
		},
	}
	for name := range callsOf(nil, bucket.Request{}) {
		plants[name] = func(t *testing.T, n, _ *cluster.Node) {
			t.Helper()
			r := manyKeys()[0]
			for place, _ := n.Locate(r.Key); place.Target == "c"; place, _ = n.Locate(r.Key) {
				r.Key += "'"
			}
			if err := callsOf(n, r)[name](brokenContext{t.Context()}); !errors.Is(err, cluster.ErrPanicked) {
				t.Errorf("the call that panics returns %v, want ErrPanicked", err)
			}
		}
	}
	for name, plant := range plants {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { panicEndsNode(t, plant) })
		})
	}
}

func panicEndsNode(t *testing.T, plant func(t *testing.T, n, other *cluster.Node)) {
	t.Helper()
	l := &nodeLauncher{t: t, net: clustertest.NewNet(1)}
	l.wires = clustertest.NewWires(l.net)
	first := l.net.Host()
	joins := func(c *cluster.Config) { c.Seeds = []string{net.JoinHostPort(first, "7946")} }
	var log strings.Builder // the handler locks, and the test reads after Run
	a, _ := l.run("a", first, nil)
	b, _ := l.run("b", l.net.Host(), joins)
	c, ended := l.run("c", l.net.Host(), func(c *cluster.Config) { joins(c); c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	defer time.Sleep(time.Minute) // until the last probes of memberlist have ended
	defer a.Close()
	defer b.Close()
	time.Sleep(10 * time.Second)
	for _, r := range manyKeys() {
		if _, err := a.Check(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(100 * time.Millisecond)

	plant(t, c, a)
	if err := <-ended; !errors.Is(err, cluster.ErrPanicked) {
		t.Errorf("Run = %v, want ErrPanicked", err)
	}
	if !strings.Contains(log.String(), "panic.go") {
		t.Errorf("the log has no stack:\n%s", &log)
	}
	wantPanicked(t, c)
	began := time.Now()
	for _, r := range manyKeys() {
		if d, err := a.Check(t.Context(), r); err != nil || d.Degraded || d.Node == "c" || d.Remaining != 8 {
			t.Errorf("Check(%q) = %+v, %v, want 8 left at the next holder", r.Key, d, err)
		}
	}
	if took := time.Since(began); took > time.Second {
		t.Errorf("the others took over after %v", took)
	}
}

// This needs real time, because synctest's clock does not advance while a goroutine waits for a lock.
func TestPanicWithLockTaken(t *testing.T) {
	l := &nodeLauncher{t: t, net: clustertest.NewNet(1)}
	l.wires = clustertest.NewWires(l.net)
	n, ended := l.run("a", l.net.Host(), nil)
	<-n.Ready()
	defer n.PlantPanicWithLock()()
	if err := <-ended; !errors.Is(err, cluster.ErrPanicked) {
		t.Errorf("Run = %v, want ErrPanicked", err)
	}
	wantPanicked(t, n)
}
