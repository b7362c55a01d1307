package noria_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria"
)

// The first node among refusing, dead, resetting and foreign addresses serves within 15 s, and the second one finds it.
func TestFirstRollout(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		p.start(p.add(1)[0], func(c *noria.Config) { c.Node.Label, c.Join = "search", nil })
		old, host := p.add(100), p.add(1)[0]
		for _, dead := range old[50:] {
			p.net.Block(host, dead, clustertest.Drop)
		}
		sidecar, err := p.net.Listen(old[0] + ":7946")
		p.check(err)
		defer sidecar.Close()
		go func() {
			for conn, err := sidecar.Accept(); err == nil; conn, err = sidecar.Accept() {
				conn.Close()
			}
		}()
		began := time.Now()
		first := p.start(host)
		if took := time.Since(began); took > 15*time.Second || !first.Health().Alone {
			p.Errorf("after %v the health is %+v, expected it alone within 15s", took, first.Health())
		}
		p.expectProblem(first, "serving alone")
		p.spend(first, "user", 3, 3)
		second := p.start(p.add(1)[0])
		p.spend(second, "user", 5, 2)
		p.awaitHealthy(first, second)
	})
}

// What each cluster spent of a quota is summed, exactly once.
func TestSeparateClustersMerge(t *testing.T) {
	testtier.Slow(t)
	testMerge(t, 1, 1, 0, false)
	testMerge(t, 3, 3, 0, false)
}

// The same holds for any sizes and numbers of earlier handoffs, and if a new node connects the clusters.
func TestSeparateClustersMergeInAnyShape(t *testing.T) {
	testtier.Long(t)
	for _, sizes := range [][2]int{{1, 1}, {2, 2}, {3, 1}, {1, 3}, {3, 3}, {2, 4}, {4, 3}} {
		for _, pause := range []time.Duration{0, 12 * time.Second} {
			testMerge(t, sizes[0], sizes[1], pause, false)
			testMerge(t, sizes[0], sizes[1], pause, true)
		}
	}
}

func testMerge(t *testing.T, left, right int, pause time.Duration, addsNode bool) {
	t.Run(fmt.Sprint(left, right, pause, addsNode), func(t *testing.T) {
		withPods(t, func(p *pods) {
			hosts := p.add(left + right)
			p.net.Cut(hosts[:left], hosts[left:])
			all := append(p.startAll(hosts[:left], pause), p.startAll(hosts[left:], pause)...)
			a, b := all[0], all[left]
			p.spend(a, "a", 3, 3)
			p.spend(b, "a", 1, 1)
			p.spend(a, "b", 1, 1)
			p.spend(b, "b", 3, 3)
			p.net.Heal()
			if addsNode {
				all = append(all, p.start(p.add(1)[0]))
			}
			for i := 0; a.Health().Members < len(all) && i < 100 || i < 3; i++ {
				time.Sleep(300 * time.Millisecond)
				p.spend(all[i%len(all)], fmt.Sprint("new", i, "-"), 1, 1)
			}
			p.awaitHealthy(all...)
			p.spend(b, "a", 2, 1)
			p.spend(a, "b", 2, 1)
		})
	})
}

// Limits still apply per process.
func TestNoBootstrapWithStateOrWrongSecret(t *testing.T) {
	testtier.Slow(t)
	for name, edit := range map[string]func(*pods, *noria.Config){
		"secret":    func(_ *pods, c *noria.Config) { c.Secret = "a3bf4f1b2b0b822cd15d6c15b0f00a08" },
		"no secret": func(_ *pods, c *noria.Config) { c.Secret = "" },
		"keyring": func(p *pods, c *noria.Config) {
			keyring, err := gossip.NewKeyring([][]byte{[]byte("0123456789abcdef")}, nil)
			p.check(err)
			c.Secret, c.Node.GossipKeyring = "", keyring
		},
		"state": func(p *pods, c *noria.Config) { c.Node.StateDir = p.TempDir() },
	} {
		t.Run(name, func(t *testing.T) {
			withPods(t, func(p *pods) {
				if name != "state" {
					p.start(p.add(1)[0])
				}
				f, err := p.try(context.Background(), p.add(40)[0], func(c *noria.Config) { edit(p, c) })
				if h := f.Health(); !errors.Is(err, cluster.ErrNoSeed) || h.Members != 0 || len(h.Problems) == 0 {
					p.Errorf("Start = %v with the health %+v, expected ErrNoSeed and no cluster", err, h)
				}
				p.spendRate(f, "user", 6, 5)
			})
		})
	}
}

// After Start has given up, the node joins a late peer. Its spend until then still counts, and its slots stay valid.
func TestLatePeer(t *testing.T) {
	withPods(t, func(p *pods) {
		hosts := p.add(2)
		fixed := func(c *noria.Config) { c.Join = []string{hosts[0] + ":7946", hosts[1] + ":7946"} }
		first, err := p.try(context.Background(), hosts[0], fixed)
		if !errors.Is(err, cluster.ErrNoSeed) || !errors.Is(first.Err(), cluster.ErrNotReady) {
			p.Errorf("Start = %v and Err = %v, expected ErrNoSeed and ErrNotReady", err, first.Err())
		}
		p.expectProblem(first, "cannot join any seed")
		p.spendRate(first, "user", 3, 3)
		p.check(first.NamedSlots("jobs", "concurrency 1").Run(p.Context(), "ann", func(ctx context.Context) error {
			second := p.start(hosts[1], fixed)
			p.awaitHealthy(first, second)
			p.spendRate(second, "user", 5, 2)
			time.Sleep(15 * time.Second) // for a renewal
			return ctx.Err()
		}))
		p.spendRate(first, "user", 1, 0)
		p.check(first.Err())
	})
}

// A Fleet that is used after its context has ended logs an error, admits new users within its share, and keeps spent limits spent.
func TestCanceledContext(t *testing.T) {
	testtier.Slow(t)
	for _, others := range []int{0, 2} {
		withPods(t, func(p *pods) {
			peers := p.startAll(p.add(others), 0)
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			f, err := p.try(ctx, p.add(1)[0])
			p.check(err)
			cancel()
			time.Sleep(5 * time.Second)
			p.spendRate(f, "early", 3, 3)
			p.expectProblem(f, "context of noria.Start has ended")
			for _, peer := range peers {
				p.check(peer.Close())
			}
			share := 5 / (others + 1)
			p.spendRate(f, "later", 6, share)
			<-f.Done()
			p.spendRate(f, "last", 6, share)
			p.spendRate(f, "early", 5, min(share, 2))
		})
	}
}

// A secured service starts, replaces all its pods and stops without a warning.
func TestHealthyRolloutIsQuiet(t *testing.T) {
	testtier.Slow(t)
	for _, pause := range []time.Duration{0, 2 * time.Second} {
		withPods(t, func(p *pods) {
			fleets := p.startAll(p.add(3), pause)
			for i, old := range fleets {
				fleets[i] = p.start(p.add(1)[0])
				p.check(old.Close())
				p.spend(fleets[i], "user", 1, 1)
			}
			p.awaitHealthy(fleets...)
			for _, f := range fleets {
				p.check(f.Close())
			}
			if log := p.warnings.String(); log != "" {
				p.Errorf("with pods that start %v apart, the log has:\n%s", pause, log)
			}
		})
	}
}

// Both sides warn while two programs share a cluster.
func TestOtherProgram(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		orders := p.start(p.add(1)[0])
		search := p.start(p.add(1)[0], func(c *noria.Config) { c.Node.Program = "example.com/search" })
		p.expectProblem(orders, "example.com/search")
		p.expectProblem(search, "example.com/search")
		p.check(search.Close())
		p.awaitHealthy(orders)
	})
}

// Without a quorum, the log names a call and a setting instead of a command.
func TestAdviceForServices(t *testing.T) {
	testtier.Slow(t)
	withPods(t, func(p *pods) {
		hosts := p.add(2)
		p.awaitHealthy(p.startAll(hosts, 0)...)
		p.net.Cut(hosts[:1], hosts[1:])
		time.Sleep(20 * time.Second)
		if log := p.warnings.String(); !strings.Contains(log, "fleet.Node().Forget") ||
			!strings.Contains(log, hosts[0]) || strings.Contains(log, "noria members") {
			p.Errorf("expected advice for a service in the log:\n%s", log)
		}
	})
}
