package cluster_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// A Request is a peer request, and a Refusal records who rejected a peer connection, and why.

// A rejectedTransport is rejected by all peers until accepted is set.
type rejectedTransport struct {
	protocol.Transport
	accepted  atomic.Bool
	attempted atomic.Bool
	known     atomic.Bool // the first attempt to connect has ended
}

func (s *rejectedTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return &rejectingPeer{s.Transport.Peer(id, addr), s}
}

func (s *rejectedTransport) Refusals() []protocol.Refusal {
	if s.accepted.Load() || !s.known.Load() {
		return nil
	}
	return []protocol.Refusal{
		{ID: "a", By: protocol.RefusedByMember, Reason: "it refuses a"}, {ID: "b", By: protocol.RefusedByMember, Reason: "it refuses b"},
	}
}

type rejectingPeer struct {
	protocol.Peer
	s *rejectedTransport
}

func (p *rejectingPeer) Send(req *protocol.Request) {
	if p.s.accepted.Load() {
		p.Peer.Send(req)
		return
	}
	if p.s.attempted.CompareAndSwap(false, true) {
		time.AfterFunc(time.Second, func() { p.s.known.Store(true) })
	}
	req.Done(protocol.ErrPeerRefused)
}

type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer // guarded by mu
}

func (d *syncBuffer) Write(b []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text.Write(b)
}

func (d *syncBuffer) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.text.String()
}

// Readiness follows acceptance, even if a rejection comes after the first check for problems.
func TestRejectedNodeIsNotReady(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var (
			s   rejectedTransport
			log syncBuffer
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
			t.Errorf("status is %+v, want one that is not ready, why, and the rejections at the members", s)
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
			t.Errorf("the log reports %d times that no other member accepts the node, want it after the start and later:\n%s", got, &log)
		}
	})
}
