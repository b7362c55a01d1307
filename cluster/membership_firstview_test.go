package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A view is a node's list of members. As a ColdStart rule, bucket.Empty rejects keys whose buckets
// were lost, so a loss cannot pass unnoticed.

// A firstViewRecorder is a log handler that records the first view's size, and delays the next view.
type firstViewRecorder struct{ first atomic.Int64 }

func (*firstViewRecorder) Enabled(context.Context, slog.Level) bool { return true }
func (s *firstViewRecorder) WithAttrs([]slog.Attr) slog.Handler     { return s }
func (s *firstViewRecorder) WithGroup(string) slog.Handler          { return s }

func (s *firstViewRecorder) Handle(_ context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		if r.Message == "members changed" && a.Key == "member_count" && s.first.CompareAndSwap(0, a.Value.Int64()) {
			time.Sleep(3 * time.Second)
		}
		return true
	})
	return nil
}

// The first view has the whole cluster, so no buckets count as lost.
func TestFirstViewAfterLateSeeds(t *testing.T) {
	testtier.Slow(t)
	for _, late := range []time.Duration{0, 70 * time.Millisecond, 200 * time.Millisecond, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			slow := new(firstViewRecorder)
			c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
				if c.Name == "c" {
					c.Logger = slog.New(slow)
				}
			}}, "a", "b")
			c.Launch("c")
			c.Freeze("c")
			time.Sleep(late)
			c.Thaw("c")
			c.Settle()
			time.Sleep(5 * time.Second)
			if got := slow.first.Load(); got != 3 {
				t.Errorf("seeds %v late: the first view has %d members, want 3", late, got)
			}
			for i := range 100 {
				r := bucket.Request{Key: fmt.Sprint("new:", i), Limit: limit(t, "quota 10"), Cost: 1, ColdStart: bucket.Empty}
				if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed {
					t.Fatalf("seeds %v late: Check(%q) = %+v, %v, want it allowed", late, r.Key, d, err)
				}
			}
		})
	}
}

// A restarted node that hears only of a gateway does not assume it is the only holder.
func TestFirstViewAfterNewsOfGateway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &nodeLauncher{t: t, net: clustertest.NewNet(1)}
		l.wires = clustertest.NewWires(l.net)
		first, second, gate := l.net.Host(), l.net.Host(), l.net.Host()
		joins := func(c *cluster.Config) { c.Seeds = []string{net.JoinHostPort(first, "7946")} }
		a, _ := l.run("a", first, nil)
		b, ended := l.run("b", second, joins)
		g, _ := l.run("g", gate, func(c *cluster.Config) { joins(c); c.Role = cluster.RoleGateway })
		time.Sleep(10 * time.Second)

		l.net.Cut([]string{first}, []string{second})
		_ = b.Close() // never fails
		<-ended
		slow := new(firstViewRecorder)
		b, _ = l.run("b", second, func(c *cluster.Config) { joins(c); c.Logger = slog.New(slow) })
		g.SetPolicy(1)
		time.Sleep(5 * time.Second)
		if got := slow.first.Load(); got != 3 {
			t.Errorf("the first view has %d members, want 3", got)
		}
		for _, n := range []*cluster.Node{a, b, g} {
			_ = n.Close()
		}
		time.Sleep(time.Minute) // until the last probes of memberlist have ended
	})
}
