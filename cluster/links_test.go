package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peer"
)

// A holder steps down by giving up its partitions while it remains a member; Status.Impaired says
// why. Config.Alone lets a node become ready even if no seed responds.

func overPeerTransport(t *testing.T, s clustertest.Setup) clustertest.Setup {
	s.Transport = func(n *clustertest.Net, host string) protocol.Transport {
		listener, err := n.Listen(host + ":7947")
		if err != nil {
			t.Fatal(err)
		}
		tr, err := peer.New(peer.Config{Listener: listener, Dialer: func(ctx context.Context, addr string) (net.Conn, error) {
			return n.Dial(ctx, host, addr)
		}})
		if err != nil {
			t.Fatal(err)
		}
		return tr
	}
	return s
}

// A linkLoad spends from synchronously replicated budgets that never run out, so each rejection is wrong.
type linkLoad struct {
	*clustertest.Cluster
	t        *testing.T
	admitted [40]atomic.Int64 // by key
	rejected [40]atomic.Int64
}

// run checks each key twice per second. It returns when the last rejected or slow check ended, or 0.
func (l *linkLoad) run(d time.Duration, at ...string) time.Duration {
	var checks sync.WaitGroup
	var last atomic.Int64
	for began, round := time.Now(), 0; time.Since(began) < d; round++ {
		for k := range l.admitted {
			n, sent := l.Node(at[(k+round)%len(at)]), time.Now()
			checks.Go(func() {
				r := bucket.Request{
					Key: fmt.Sprint("team/", k), Limit: bucket.Limit{Burst: 1e6}, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny,
				}
				got, _ := n.Check(l.t.Context(), r)
				if got.Allowed {
					l.admitted[k].Add(1)
				} else {
					l.rejected[k].Add(1)
				}
				if !got.Allowed || time.Since(sent) >= time.Second {
					last.Store(int64(time.Since(began)) + 1)
				}
			})
		}
		time.Sleep(500 * time.Millisecond)
	}
	checks.Wait()
	return time.Duration(last.Load())
}

func (l *linkLoad) expectRecovery(within time.Duration, at ...string) {
	l.t.Helper()
	got := l.run(12*time.Second, at...)
	l.t.Logf("rejections and delays ended after %v", got.Round(time.Millisecond))
	if got > within {
		l.t.Errorf("expected them to end within %v", within)
	}
}

// expectSpend expects each budget to show all admitted checks. A rejected one may count, if its response was lost.
func (l *linkLoad) expectSpend(at string) {
	l.t.Helper()
	for k := range l.admitted {
		d, err := l.Node(at).Peek(l.t.Context(), fmt.Sprint("team/", k), bucket.Limit{Burst: 1e6})
		if extra := 1e6 - d.Remaining - l.admitted[k].Load(); err != nil || d.Degraded || extra < 0 || extra > l.rejected[k].Load() {
			l.t.Fatalf("budget %d shows %+v, %v; expected %d spent", k, d, err, l.admitted[k].Load())
		}
	}
}

// steppedDown lists the holders that report a step-down, or hold no partitions.
func (l *linkLoad) steppedDown() string {
	var down []string
	for _, name := range l.Names() {
		if s := l.Node(name).Status(); s.Impaired != "" || s.Partitions == 0 && name != "g" {
			down = append(down, name)
		}
	}
	return fmt.Sprint(down)
}

func (l *linkLoad) expectReturn() {
	l.t.Helper()
	if down := l.steppedDown(); down != "[]" {
		l.t.Errorf("after the repair %s is still down", down)
	}
	l.Settle()
}

// After one link breaks, all nodes soon serve again, and nothing spent is forgotten. One end steps
// down until the repair.
func TestOneBrokenLink(t *testing.T) {
	testtier.Slow(t)
	for name, tc := range map[string]struct {
		nodes              int
		verdict            clustertest.Verdict
		isOneWay, hasState bool
	}{
		"3 drop":           {3, clustertest.Drop, false, true},
		"3 reject":         {3, clustertest.Reject, false, false},
		"3 drop one way":   {3, clustertest.Drop, true, false},
		"3 reject one way": {3, clustertest.Reject, true, true},
		"10 drop":          {10, clustertest.Drop, false, false},
		"10 reject":        {10, clustertest.Reject, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startLinkLoad(t, tc.hasState, names(tc.nodes)...)
				if tc.isOneWay {
					l.BlockPeerPort("n01", tc.verdict, "n00")
				} else {
					l.BreakLink("n00", "n01", tc.verdict)
				}
				l.expectRecovery(3*time.Second, l.Names()...)
				l.expectSpend("n00")
				if down := l.steppedDown(); down != "[n01]" && (down != "[n00]" || tc.isOneWay) {
					t.Errorf("%s stepped down, expected one end of the link", down)
				}
				l.Heal()
				l.expectRecovery(0, l.Names()...)
				l.expectSpend("n01")
				l.expectReturn()
			})
		})
	}
}

// If nobody reaches a node's peer port, the others take over its keys until the repair. It forwards
// its clients' requests.
func TestUnreachablePeerPort(t *testing.T) {
	testtier.Slow(t)
	for name, tc := range map[string]struct {
		nodes    int
		verdict  clustertest.Verdict
		hasState bool
	}{
		"3 drop":   {3, clustertest.Drop, true},
		"3 reject": {3, clustertest.Reject, false},
		"10 drop":  {10, clustertest.Drop, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startLinkLoad(t, tc.hasState, append(names(tc.nodes), "g")...)
				l.BlockPeerPort("n00", tc.verdict, l.Names()[1:]...)
				l.expectRecovery(10*time.Second, l.Names()...)
				l.expectSpend("n01")
				if down := l.steppedDown(); down != "[n00]" {
					t.Errorf("%s stepped down, expected n00", down)
				}
				if err := l.Node("n01").Forget(t.Context(), []ring.Member{"n00"}, false); !errors.Is(err, cluster.ErrAlive) {
					t.Errorf("Forget returns %v, expected ErrAlive", err)
				}
				l.Heal()
				l.expectRecovery(0, l.Names()...)
				l.expectSpend("n00")
				l.expectReturn()
			})
		})
	}
}

// startLinkLoad starts a cluster that has spent from each budget. A small one uses the real transport.
func startLinkLoad(t *testing.T, hasState bool, names ...string) *linkLoad {
	var s clustertest.Setup
	if hasState {
		s = saving(t, t.TempDir())
	}
	if len(names) < 10 {
		s = overPeerTransport(t, s)
	}
	l := &linkLoad{t: t, Cluster: clustertest.StartWith(t, withGateways(s), names...)}
	l.run(2*time.Second, names...)
	return l
}

// A gateway reaches a holder through another one, and changes the relay if that fails.
func TestGatewayUsesRelay(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		l := startLinkLoad(t, false, "a", "b", "c", "g")
		l.BreakLink("g", "a", clustertest.Drop)
		l.BreakLink("g", "b", clustertest.Drop)
		l.expectRecovery(5*time.Second, "g")
		l.Heal()
		l.BreakLink("g", "a", clustertest.Drop)
		l.run(3*time.Second, "g")
		l.Kill("c")
		l.expectRecovery(3*time.Second, "g")
		l.expectSpend("g")
	})
}

// One of two nodes serves alone once DNS drops the other. If that was only isolated, they merge
// within 10 s of contact.
func TestDNSRemovesLostHost(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		var dropped atomic.Int64
		c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
			c.Alone = c.Name == "a"
			c.FindSeeds = func(context.Context) ([]string, error) {
				return []string{"10.0.0.1:7946", "10.0.0.2:7946"}[:2-dropped.Load()], nil
			}
		}}, "a", "b")
		l := &linkLoad{t: t, Cluster: c}
		l.run(3*time.Second, "a", "b")
		c.Cut("b")
		if got := l.run(10*time.Second, "a"); got < 9*time.Second {
			t.Errorf("a decides alone after %v, while DNS lists b", got)
		}
		dropped.Store(1)
		l.expectRecovery(7*time.Second, "a")
		c.Heal()
		l.expectRecovery(10*time.Second, "a", "b")
		l.expectSpend("b")
	})
}

// A node whose peer connections were all rejected serves each request as soon as it reports a quorum again.
func TestServesOnceQuorumIsBack(t *testing.T) {
	testtier.Long(t)
	for phase := time.Duration(0); phase < time.Second; phase += 190 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			l := startLinkLoad(t, false, "a", "b", "c")
			l.BlockPeerPort("b", clustertest.Reject, "a", "c")
			l.BlockPeerPort("a", clustertest.Reject, "b")
			l.BlockPeerPort("c", clustertest.Reject, "b")
			l.run(16*time.Second, l.Names()...)
			time.Sleep(phase)
			l.Heal()
			for healed := time.Now(); !l.Node("b").Status().Deciding; time.Sleep(time.Millisecond) {
				if time.Since(healed) > 5*time.Second {
					t.Fatal("b has no quorum 5s after the repair")
				}
			}
			if last := l.run(time.Second, "b"); last > 0 && last < time.Second { // a request may wait longer for a reconnection
				t.Errorf("b rejects a request %v after it has reported a quorum", last)
			}
		})
	}
}
