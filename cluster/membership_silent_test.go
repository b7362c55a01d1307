package cluster_test

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An address is silent if it keeps a connection open without responding, like a paused process.

// A firstStart is a way in which nodes bootstrap a cluster. seeds has the gossip addresses of all nodes.
type firstStart struct {
	names     []string
	configure func(c *cluster.Config, seeds []string)
	maxWait   time.Duration // for a silent address
}

func firstStarts() map[string]firstStart {
	find := func(c *cluster.Config, seeds []string) {
		c.Seeds, c.FindSeeds = nil, func(context.Context) ([]string, error) { return append([]string{}, seeds...), nil }
	}
	return map[string]firstStart{
		"holders": {[]string{"x", "y"}, func(c *cluster.Config, seeds []string) { c.Seeds = seeds }, time.Minute},
		"candidates": {[]string{"x", "y"}, func(c *cluster.Config, seeds []string) {
			find(c, seeds)
			c.Role = cluster.RoleAuto
		}, time.Minute},
		"AloneAfter": {[]string{"x"}, func(c *cluster.Config, seeds []string) {
			find(c, seeds)
			c.AloneAfter = time.Second
		}, time.Minute},
		"Alone": {[]string{"x"}, func(c *cluster.Config, seeds []string) { c.Seeds, c.Alone = seeds, true }, 10 * time.Second},
	}
}

// newCluster returns an empty cluster, in which s configures the nodes x and y. They must be on the
// second and third host, and list the first as a seed.
func (s firstStart) newCluster(t *testing.T) *clustertest.Cluster {
	return clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
		c.Ring.Partitions = 64
		if c.Name >= "x" {
			s.configure(c, []string{"10.0.0.1:7946", "10.0.0.2:7946", "10.0.0.3:7946"})
		}
	}})
}

func (s firstStart) launch(c *clustertest.Cluster) *cluster.Node {
	for _, name := range s.names {
		c.Launch(name)
	}
	return c.Node("x")
}

func TestNoBootstrapNextToPausedMember(t *testing.T) {
	for name, start := range firstStarts() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, quota := start.newCluster(t), limit(t, "quota 5")
				c.Add("a")
				c.Spend("user", quota, 5)
				c.Freeze("a")
				x := start.launch(c)
				time.Sleep(start.maxWait - 2*time.Second)
				s, err := x.Status(), x.JoinErr()
				if s.Ready || !strings.Contains(s.JoinError, "10.0.0.1:7946") || !errors.Is(err, gossip.ErrSilent) || !errors.Is(err, cluster.ErrNoSeed) {
					t.Errorf("ready: %t, with the join error %q; expected to wait for the silent a", s.Ready, s.JoinError)
				}
				c.Thaw("a")
				began := time.Now()
				c.Settle()
				if took, allowed := time.Since(began), c.Spend("user", quota, 5); took > 3*time.Second || allowed > 0 || x.JoinErr() != nil {
					t.Errorf("joining took %v (%v), and a spent quota admits %d", took, x.JoinErr(), allowed)
				}
			})
		})
	}
}

// A node without seeds waits for the members of its previous run.
func TestNoBootstrapNextToPausedFormerPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, isRestart := filepath.Join(t.TempDir(), "members"), false
		c := firstStart{configure: func(c *cluster.Config, _ []string) {
			c.MembersFile = file
			if isRestart {
				c.Seeds = nil
			}
		}}.newCluster(t)
		c.Add("a", "x")
		c.Kill("x")
		c.Settle()
		c.Freeze("a")
		isRestart = true
		c.Launch("x")
		time.Sleep(20 * time.Second)
		if s := c.Node("x").Status(); s.Ready {
			t.Errorf("x serves next to the paused a: %+v", s)
		}
		c.Thaw("a")
		c.Settle()
	})
}

// An address without a node delays a first start only while it keeps a connection open, and not forever.
func TestBootstrapNextToOtherPrograms(t *testing.T) {
	testtier.Slow(t)
	const never = time.Hour
	for name, start := range firstStarts() {
		timeToServe := func(prepare func(t *testing.T, n *clustertest.Net, host string)) (took time.Duration) {
			synctest.Test(t, func(t *testing.T) {
				c, began := start.newCluster(t), time.Now()
				prepare(t, c.Net, c.Net.Host())
				select {
				case <-start.launch(c).Ready():
				case <-time.After(2 * time.Minute):
				}
				took = time.Since(began)
			})
			return took
		}
		refused := timeToServe(func(*testing.T, *clustertest.Net, string) {})
		sweep := map[bool]time.Duration{true: 3 * time.Second}[name == "AloneAfter"] // its last attempt times out
		for other, tc := range map[string]struct {
			prepare  func(t *testing.T, n *clustertest.Net, host string)
			maxDelay time.Duration
		}{
			"dropped packets":           {func(_ *testing.T, n *clustertest.Net, host string) { n.Vanish(host) }, sweep + 200*time.Millisecond},
			"sidecar without a process": {closesAfter(0), 0},
			"sidecar without a route":   {closesAfter(10 * time.Second), sweep + 11*time.Second},
			"program that never closes": {closesAfter(never), sweep + start.maxWait},
		} {
			if delay := timeToServe(tc.prepare) - refused; delay > tc.maxDelay+100*time.Millisecond {
				t.Errorf("%s, %s: the start takes %v longer than %v, expected at most %v", name, other, delay, refused, tc.maxDelay)
			}
		}
	}
}

// closesAfter accepts connections at a host's gossip port, and closes them without a response.
func closesAfter(d time.Duration) func(t *testing.T, n *clustertest.Net, host string) {
	return func(t *testing.T, n *clustertest.Net, host string) {
		l, err := n.Listen(host + ":7946")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go func() {
					defer c.Close()
					c.SetDeadline(time.Now().Add(d))
					io.Copy(io.Discard, c)
				}()
			}
		}()
	}
}
