package clustertest

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/protocol"
)

// A Cluster runs nodes on one Net. Call its methods from one goroutine in a testing/synctest
// bubble, because they sleep. Errors fail the test.
type Cluster struct {
	t     testing.TB
	Net   *Net
	setup Setup
	nodes []*running // live nodes, oldest first
}

// A Setup configures the nodes of a Cluster.
type Setup struct {
	// Transport returns the transport of a node on host of n. Default: Wires.
	Transport func(n *Net, host string) protocol.Transport

	// Config, if not nil, adjusts each node's configuration. The ring defaults to 1,024 partitions;
	// 0 selects the production default, which would dominate test time.
	Config func(*cluster.Config)
}

type running struct {
	*cluster.Node
	name string
	host string
	stop context.CancelFunc
	done chan error
}

// partitions is enough for 30 nodes.
const partitions = 1024

// Start starts the named nodes and calls Settle. They stop when the test ends.
func Start(t testing.TB, names ...string) *Cluster { return StartWith(t, Setup{}, names...) }

// StartWith is Start with a Setup.
func StartWith(t testing.TB, s Setup, names ...string) *Cluster {
	t.Helper()
	c := &Cluster{t: t, Net: NewNet(1), setup: s}
	if c.setup.Transport == nil {
		wires := NewWires(c.Net)
		c.setup.Transport = func(_ *Net, host string) protocol.Transport { return wires.Transport(host) }
	}
	t.Cleanup(c.stop)
	c.Add(names...)
	return c
}

// Add launches the named nodes and calls Settle.
func (c *Cluster) Add(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.Launch(name)
	}
	c.Settle()
}

// Launch starts a node without waiting for it to join.
func (c *Cluster) Launch(name string) {
	c.t.Helper()
	host := c.Net.Host()
	gossip := net.JoinHostPort(host, "7946")
	tr, err := c.Net.Transport(gossip)
	if err != nil {
		c.t.Fatal(err)
	}
	config := cluster.Config{Name: name, Transport: c.setup.Transport(c.Net, host), Gossip: gossip, GossipTransport: tr}
	config.Ring.Partitions = partitions
	if len(c.nodes) > 0 {
		config.Seeds = []string{net.JoinHostPort(c.nodes[0].host, "7946")}
	}
	if c.setup.Config != nil {
		c.setup.Config(&config)
	}
	n, err := cluster.New(config)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{Node: n, name: name, host: host, stop: cancel, done: make(chan error, 1)}
	go func() { r.done <- n.Run(ctx) }()
	c.nodes = append(c.nodes, r)
}

// Node returns the named live node.
func (c *Cluster) Node(name string) *cluster.Node { return c.running(name).Node }

func (c *Cluster) running(name string) *running {
	c.t.Helper()
	for _, r := range c.nodes {
		if r.name == name {
			return r
		}
	}
	c.t.Fatalf("no living node %q", name)
	return nil
}

// Names returns the live nodes' names.
func (c *Cluster) Names() []string {
	names := make([]string, len(c.nodes))
	for i, r := range c.nodes {
		names[i] = r.name
	}
	return names
}

// Settle waits up to a minute until the live nodes agree on a ring of exactly themselves, and hold
// their partitions.
func (c *Cluster) Settle() {
	c.t.Helper()
	for range 6000 {
		if c.settled() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	for _, r := range c.nodes {
		c.t.Logf("%s: %+v", r.name, r.Status())
	}
	c.t.Fatal("the nodes do not agree after a minute")
}

// settled requires that no node lacks an assigned partition (Wanted), and that all agree.
func (c *Cluster) settled() bool {
	for _, r := range c.nodes {
		s := r.Status()
		if !s.Ready || s.Wanted > 0 || len(s.Members) != len(c.nodes) || s.Epoch != c.nodes[0].Status().Epoch {
			return false
		}
	}
	return true
}

// Kill stops a node like kill -9.
func (c *Cluster) Kill(name string) {
	r := c.running(name)
	c.Net.Kill(r.host)
	c.stopNode(r)
}

// Leave drains a node gracefully and calls Settle.
func (c *Cluster) Leave(name string) {
	c.t.Helper()
	r := c.running(name)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := r.Leave(ctx); err != nil {
		c.t.Errorf("%s.Leave: %v", name, err)
	}
	c.stopNode(r)
	c.Settle()
}

func (c *Cluster) stopNode(r *running) {
	c.t.Helper()
	r.stop()
	if err := <-r.done; err != nil && !errors.Is(err, net.ErrClosed) {
		c.t.Errorf("%s.Run: %v", r.name, err)
	}
	_ = r.Close() // the test may have broken the disk
	c.nodes = slices.DeleteFunc(c.nodes, func(o *running) bool { return o == r })
}

func (c *Cluster) stop() {
	c.Net.Heal()
	for len(c.nodes) > 0 {
		c.stopNode(c.nodes[len(c.nodes)-1])
	}
	time.Sleep(time.Minute) // for memberlist's last probes and dials
}

// Cut creates a network partition between the named nodes and the rest.
func (c *Cluster) Cut(names ...string) {
	var side, rest []string
	for _, r := range c.nodes {
		if slices.Contains(names, r.name) {
			side = append(side, r.host)
		} else {
			rest = append(rest, r.host)
		}
	}
	c.Net.Cut(side, rest)
}

// BreakLink firewalls two nodes from each other only.
func (c *Cluster) BreakLink(a, b string, v Verdict) {
	c.Net.Block(c.running(a).host, c.running(b).host, v)
	c.Net.Block(c.running(b).host, c.running(a).host, v)
}

// BlockPeerPort firewalls name's peer port against the given nodes. Gossip and its outbound connections pass.
func (c *Cluster) BlockPeerPort(name string, v Verdict, from ...string) {
	_, addr := c.Node(name).Addrs()
	for _, other := range from {
		c.Net.Block(c.running(other).host, addr, v)
	}
}

// Heal removes all network partitions and firewall rules.
func (c *Cluster) Heal() { c.Net.Heal() }

// Freeze stops a node's traffic, like SIGSTOP.
func (c *Cluster) Freeze(name string) { c.Net.Freeze(c.running(name).host) }

// Thaw undoes Freeze.
func (c *Cluster) Thaw(name string) { c.Net.Thaw(c.running(name).host) }

// Holder returns the live node that holds key at the highest term. If there is none, it returns the
// first node's presumed holder, which may be dead because routes update lazily.
func (c *Cluster) Holder(key string) string {
	c.t.Helper()
	var holder string
	var term protocol.Term
	for i, r := range c.nodes {
		place, err := r.Locate(key)
		switch {
		case err != nil && i == 0:
			c.t.Fatal(err)
		case err != nil: // the node has not joined yet
		case i == 0:
			holder = string(place.Holder)
		}
		if err == nil && string(place.Holder) == r.name && place.Term > term {
			holder, term = r.name, place.Term
		}
	}
	return holder
}

// KeyAt returns a key that begins with prefix and is held by the named node.
func (c *Cluster) KeyAt(name, prefix string) string {
	c.t.Helper()
	for i := range 100_000 {
		key := prefix + "/" + strconv.Itoa(i)
		if c.Holder(key) == name {
			return key
		}
	}
	c.t.Fatalf("%s holds none of 100,000 keys", name)
	return ""
}

// Spend sends single-token checks to the live nodes round-robin, and returns how many were allowed.
// They are bucket.Async and bucket.Full, so that they reveal any spend that the cluster has lost.
func (c *Cluster) Spend(key string, l bucket.Limit, times int) (allowed int) {
	c.t.Helper()
	for i := range times {
		r := c.nodes[i%len(c.nodes)]
		d, err := r.Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1, Durability: bucket.Async, ColdStart: bucket.Full})
		if err != nil {
			c.t.Fatalf("%s.Check(%q): %v", r.name, key, err)
		}
		if d.Allowed {
			allowed++
		}
	}
	return allowed
}

// OpenState opens a node's directory for Config.State, so that a test can break it.
func OpenState(t testing.TB, path, node string) *snapshot.Dir {
	t.Helper()
	dir, err := snapshot.Open(path, node, "noria")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}
