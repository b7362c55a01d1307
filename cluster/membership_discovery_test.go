package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

type fakeDNS struct {
	mu    sync.Mutex
	addrs []string // guarded by mu
	err   error    // guarded by mu
}

func (d *fakeDNS) find(context.Context) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.addrs), d.err
}

func (d *fakeDNS) set(err error, addrs ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addrs, d.err = addrs, err
}

func withDiscovery(of func(name string) *fakeDNS, gossip map[string]string) clustertest.Setup {
	return clustertest.Setup{Config: func(c *cluster.Config) {
		gossip[c.Name] = c.Gossip
		c.Seeds, c.FindSeeds = nil, of(c.Name).find
	}}
}

func TestDiscoveryFormsOneCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all fakeDNS
		gossip := map[string]string{}
		c := clustertest.StartWith(t, withDiscovery(func(string) *fakeDNS { return &all }, gossip))
		for _, name := range []string{"a", "b", "c"} {
			c.Launch(name)
		}
		time.Sleep(10 * time.Second)
		for _, name := range c.Names() {
			if c.Node(name).Status().Ready {
				t.Errorf("%s is ready and has found no node, not even itself", name)
			}
		}
		all.set(nil, gossip["a"], gossip["b"], gossip["c"])
		c.Settle()
	})
}

func TestDiscoveringOnlySelfBootstraps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all fakeDNS
		gossip := map[string]string{}
		c := clustertest.StartWith(t, withDiscovery(func(name string) *fakeDNS { return &all }, gossip))
		c.Launch("a")
		all.set(errors.New("another name does not answer"), gossip["a"])
		time.Sleep(10 * time.Second)
		if c.Node("a").Status().Ready {
			t.Error("a node is the first although it could not look everywhere")
		}
		all.set(nil, gossip["a"])
		c.Settle()
		c.Launch("b")
		began := time.Now()
		c.Settle()
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("b finds a after %v", took)
		}
	})
}

func TestLateDiscoveryMergesClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs := map[string]*fakeDNS{"a": {}, "b": {}}
		gossip := map[string]string{}
		c := clustertest.StartWith(t, withDiscovery(func(name string) *fakeDNS { return dirs[name] }, gossip))
		for _, name := range []string{"a", "b"} {
			c.Launch(name)
			dirs[name].set(nil, gossip[name])
		}
		time.Sleep(30 * time.Second)
		for _, name := range []string{"a", "b"} {
			if s := c.Node(name).Status(); !s.Ready || len(s.Members) != 1 {
				t.Fatalf("%s is %+v, want it ready and alone", name, s)
			}
		}
		dirs["b"].set(nil, gossip["a"], gossip["b"])
		time.Sleep(15 * time.Second)
		for _, name := range []string{"a", "b"} {
			if s := c.Node(name).Status(); len(s.Members) != 2 {
				t.Errorf("%s is %+v after 15 s, want two members", name, s)
			}
		}
		c.Settle()
	})
}

func withSkipRefusing(of func(name string) *fakeDNS, gossip map[string]string) clustertest.Setup {
	found := withDiscovery(of, gossip)
	return clustertest.Setup{Config: func(c *cluster.Config) {
		found.Config(c)
		c.SkipRefusing = true
	}}
}

// closedPorts returns count addresses that refuse connections, on the host of addr.
func closedPorts(addr string, count int) (addrs []string) {
	host, _, _ := strings.Cut(addr, ":")
	for i := range count {
		addrs = append(addrs, fmt.Sprintf("%s:%d", host, 1+i))
	}
	return addrs
}

// No node becomes ready alone while another runs, however many addresses refuse connections.
func TestSkipRefusing(t *testing.T) {
	testtier.Slow(t)
	for _, others := range []int{1, 3, 200} {
		for _, apart := range []time.Duration{0, time.Millisecond, 3500 * time.Millisecond, time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				var all fakeDNS
				gossip := map[string]string{}
				c := clustertest.StartWith(t, withSkipRefusing(func(string) *fakeDNS { return &all }, gossip))
				c.Launch("a")
				listed := append(closedPorts(gossip["a"], others), gossip["a"])
				all.set(nil, listed...)
				time.Sleep(apart)
				c.Launch("b")
				all.set(nil, append(listed, gossip["b"])...)
				select {
				case <-c.Node("b").Ready():
				case <-time.After(10 * time.Second):
				}
				if s := c.Node("b").Status(); !s.Ready || len(s.Members) != 2 {
					t.Errorf("with %d others, %v after a: b is %+v, want it ready with two members", others, apart, s)
				}
				c.Settle()
			})
		}
	}
}

func TestSkipRefusingMerges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dirs := map[string]*fakeDNS{"a": {}, "b": {}}
		gossip := map[string]string{}
		c := clustertest.StartWith(t, withSkipRefusing(func(name string) *fakeDNS { return dirs[name] }, gossip))
		for _, name := range []string{"a", "b"} {
			c.Launch(name)
			dirs[name].set(nil, append(closedPorts(gossip["a"], 100), gossip[name])...)
		}
		time.Sleep(30 * time.Second)
		if s := c.Node("a").Status(); !s.Ready || len(s.Members) != 1 {
			t.Fatalf("a is %+v, want it ready and alone", s)
		}
		dirs["b"].set(nil, append(closedPorts(gossip["a"], 100), gossip["a"], gossip["b"])...)
		time.Sleep(12 * time.Second)
		if s := c.Node("a").Status(); len(s.Members) != 2 {
			t.Errorf("a is %+v after 12 s, want two members", s)
		}
		c.Settle()
	})
}

func TestSkipRefusingWaitsIfPeersMayExist(t *testing.T) {
	for name, change := range map[string]func(c *cluster.Config, silent string) (found []string){
		"without SkipRefusing": func(c *cluster.Config, _ string) []string {
			c.SkipRefusing = false
			return append(closedPorts(c.Gossip, 1), c.Gossip)
		},
		"for a fixed seed": func(c *cluster.Config, _ string) []string {
			c.Seeds = closedPorts(c.Gossip, 1)
			return []string{c.Gossip}
		},
		"until it finds itself": func(c *cluster.Config, _ string) []string { return closedPorts(c.Gossip, 1) },
		"for a silent address": func(c *cluster.Config, silent string) []string {
			return append(closedPorts(c.Gossip, 1), c.Gossip, silent+":7946")
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var (
				all          fakeDNS
				host, silent string
			)
			c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) {
				host, _, _ = strings.Cut(c.Gossip, ":")
				c.Seeds, c.FindSeeds, c.SkipRefusing = nil, all.find, true
				all.set(nil, change(c, silent)...)
			}})
			silent = c.Net.Host()
			c.Launch("a")
			c.Net.Cut([]string{host}, []string{silent})
			time.Sleep(time.Minute)
			if c.Node("a").Status().Ready {
				t.Errorf("a node does not wait %s", name)
			}
		})
	}
}
