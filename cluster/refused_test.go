package cluster_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/ring"
)

// A stranger is the transport of a node that the others refuse until accepted is set.
type stranger struct {
	cluster.Transport
	accepted atomic.Bool
	asked    atomic.Bool
	known    atomic.Bool // the first attempt to connect has ended
}

// Peer implements cluster.Transport.
func (s *stranger) Peer(id ring.Member, addr string) cluster.Peer {
	return &refusing{s.Transport.Peer(id, addr), s}
}

// Refusals implements cluster.RefusalReporter.
func (s *stranger) Refusals() []cluster.Refusal {
	if s.accepted.Load() || !s.known.Load() {
		return nil
	}
	return []cluster.Refusal{{ID: "a", By: cluster.RefusedByMember, Why: "it refuses a"}, {ID: "b", By: cluster.RefusedByMember, Why: "it refuses b"}}
}

type refusing struct {
	cluster.Peer
	s *stranger
}

// Ask implements cluster.Peer.
func (p *refusing) Ask(a *cluster.Ask) {
	if p.s.accepted.Load() {
		p.Peer.Ask(a)
		return
	}
	if p.s.asked.CompareAndSwap(false, true) {
		time.AfterFunc(time.Second, func() { p.s.known.Store(true) })
	}
	a.Done(cluster.ErrPeerRefused)
}

// A diary is a log that can be read while it is written.
type diary struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
}

// Write implements io.Writer.
func (d *diary) Write(b []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text.Write(b)
}

// String returns what was written.
func (d *diary) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text.String()
}

// A node that no other node accepts does not become ready, and its log has the reason. That holds even if the refusal comes after
// its first check for problems. Once it is accepted it becomes ready. If it is refused again, it stops being ready.
func TestRefusedNodeIsNotReady(t *testing.T) {
	testtier.Slow(t)
	bubble.Test(t, func(t *testing.T) {
		var (
			s   stranger
			log diary
		)
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			if c.Name == "c" {
				s.Transport = c.Transport
				c.Transport, c.Logger = &s, slog.New(slog.NewTextHandler(&log, nil))
			}
		}}, "a", "b")
		c.Launch("c")
		n := c.Node("c")
		time.Sleep(30 * time.Second)
		select {
		case <-n.Ready():
			t.Error("a node that no other one accepts is ready")
		default:
		}
		if s := n.Status(); s.Ready || len(s.Problems) != 3 || s.Members[0].Refusal != "it refuses a" {
			t.Errorf("status is %+v, want one that is not ready, why, and the refusals at the members", s)
		}
		s.accepted.Store(true)
		c.Settle()
		s.accepted.Store(false)
		time.Sleep(20 * time.Second)
		if n.Status().Ready {
			t.Error("a node that no other one accepts any more is ready")
		}
		s.accepted.Store(true)
		c.Settle()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := n.Leave(ctx); err != nil {
			t.Error(err)
		}
		if got := strings.Count(log.String(), "no other member accepts this node"); got < 2 || strings.Contains(log.String(), "; serving") {
			t.Errorf("the log says %d times that no other member accepts the node, want it after the start and later:\n%s", got, &log)
		}
	})
}
