package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/known"
	"github.com/noriahq/noria/ring"
)

// A mixedNet has current nodes, and the gossip of nodes that announce what release fa8e2f1a does.
type mixedNet struct {
	*clustertest.Cluster
	t       *testing.T
	wires   *clustertest.Wires
	keyring *gossip.Keyring // of all nodes, or nil
	older   []*gossip.Gossip
}

func startMixedNet(t *testing.T, names ...string) *mixedNet {
	m := &mixedNet{t: t}
	m.Cluster = clustertest.StartWith(t, clustertest.Setup{Transport: m.transport}, names...)
	return m
}

func (m *mixedNet) transport(n *clustertest.Net, host string) cluster.Transport {
	if m.wires == nil {
		m.wires = clustertest.NewWires(n)
	}
	return m.wires.Transport(host)
}

// startOlder adds count nodes to the older cluster, and returns the addresses of all its nodes.
func (m *mixedNet) startOlder(count int) (addrs []string) {
	for range count {
		host := m.Net.Host()
		transport, err := m.Net.Transport(host + ":7946")
		must(m.t, err)
		g, err := gossip.New(gossip.Config{
			ID: ring.Member(fmt.Sprint("old", len(m.older))), Bind: host + ":7946", PeerAddr: host + ":7947", Label: "noria",
			RingParams: ring.Params{Partitions: 1024}.String(), Protocol: 4, Newest: 8, Transport: transport, Keyring: m.keyring,
		})
		must(m.t, err)
		must(m.t, g.Start())
		go g.Run(m.t.Context()) // Join fails if it does
		m.older = append(m.older, g)
		_, err = g.Join(m.t.Context(), []string{m.older[0].Addr()})
		must(m.t, err)
	}
	time.Sleep(time.Second)
	for _, g := range m.older {
		addrs = append(addrs, g.Addr())
	}
	return addrs
}

// launch starts a current node without seeds, unless configure adds some. The channel gets the result of Run.
func (m *mixedNet) launch(configure func(*cluster.Config)) (*cluster.Node, <-chan error) {
	host := m.Net.Host()
	transport, err := m.Net.Transport(host + ":7946")
	must(m.t, err)
	c := cluster.Config{
		Name: "new", Gossip: host + ":7946", GossipTransport: transport, GossipKeyring: m.keyring,
		Transport: m.transport(m.Net, host), Ring: ring.Params{Partitions: 1024},
	}
	configure(&c)
	n, err := cluster.New(c)
	must(m.t, err)
	ended := make(chan error, 1)
	go func() { ended <- n.Run(m.t.Context()) }()
	<-n.Opened()
	return n, ended
}

// contact makes the first older node join through n.
func (m *mixedNet) contact(n *cluster.Node) {
	addr, _ := n.Addrs()
	must(m.t, m.older[0].Meet(m.t.Context(), addr))
}

// wantWithdrawal checks that Run ends with the upgrade advice, and that the older nodes see that as a graceful leave.
func (m *mixedNet) wantWithdrawal(ended <-chan error) {
	m.t.Helper()
	select {
	case err := <-ended:
		if !errors.Is(err, cluster.ErrMismatch) || !strings.Contains(err.Error(), "to eb1c8a70 first, or stop all nodes") {
			m.t.Errorf("Run = %v, want ErrMismatch with both ways to upgrade", err)
		}
	case <-time.After(15 * time.Second):
		m.t.Fatal("the node still runs")
	}
	time.Sleep(300 * time.Millisecond) // too short to detect a crash
	for _, g := range m.older {
		if v := g.View(); len(v.Members) != len(m.older) || len(v.Missing) > 0 {
			m.t.Errorf("an older node sees %+v, want only its own cluster", v)
		}
	}
}

// wantNeverDecides polls n until the test ends.
func wantNeverDecides(t *testing.T, n *cluster.Node) {
	r := bucket.Request{Key: "k", Limit: bucket.MustParseLimit("1/s"), Cost: 1}
	go func() {
		for ; t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			if d, err := n.Check(context.Background(), r); !errors.Is(err, cluster.ErrNotReady) || isReady(n) {
				t.Errorf("Check = %+v, %v, and ready is %t; want ErrNotReady", d, err, isReady(n))
				return
			}
		}
	}()
}

func isReady(n *cluster.Node) bool {
	select {
	case <-n.Ready():
		return true
	default:
		return false
	}
}

// A starting node that meets older nodes never decides, whoever makes the contact, and leaves no
// trace in their cluster.
func TestOlderClusterStopsStart(t *testing.T) {
	type setup struct {
		isEncrypted bool
		configure   func(m *mixedNet, c *cluster.Config, older []string)
		contactAt   time.Duration // when an older node contacts the node; 0 for never
	}
	join := func(_ *mixedNet, c *cluster.Config, older []string) { c.Seeds = older }
	for name, s := range map[string]setup{
		"joins":     {configure: join},
		"encrypted": {configure: join, isEncrypted: true},
		"gateway":   {configure: func(_ *mixedNet, c *cluster.Config, older []string) { c.Seeds, c.Role = older, cluster.RoleGateway }},
		"may serve alone": {configure: func(_ *mixedNet, c *cluster.Config, older []string) {
			c.Role, c.AloneAfter = cluster.RoleAuto, time.Second
			c.FindSeeds = func(context.Context) ([]string, error) { return older, nil }
		}},
		"remembers them": {configure: func(m *mixedNet, c *cluster.Config, older []string) {
			dir := m.t.TempDir()
			saving(m.t, dir).Config(c)
			c.MembersFile = filepath.Join(dir, "members")
			peer := m.transport(m.Net, strings.TrimSuffix(older[0], ":7946"))
			addr, err := peer.Listen()
			must(m.t, err)
			go peer.Serve(m.t.Context(), cluster.Hello{ID: "old0", Label: "noria"}, struct{ cluster.Handler }{})
			must(m.t, known.New(c.MembersFile, c.Name, "noria").Save([]known.Member{{ID: "old0", Gossip: older[0], Peer: addr, Seen: time.Now()}}))
		}},
		"is their seed": {contactAt: 100 * time.Millisecond, configure: func(*mixedNet, *cluster.Config, []string) {}},
		"waits for a seed": {contactAt: time.Minute, configure: func(m *mixedNet, c *cluster.Config, _ []string) {
			c.Seeds = []string{m.Net.Host() + ":7946"}
		}},
	} {
		for _, size := range []int{1, 3} {
			t.Run(fmt.Sprint(name, "/", size), func(t *testing.T) {
				inBubble(t, func(t *testing.T) {
					m := startMixedNet(t)
					if s.isEncrypted {
						var err error
						m.keyring, err = gossip.NewKeyring([][]byte{make([]byte, 32)}, nil)
						must(t, err)
					}
					older := m.startOlder(size)
					n, ended := m.launch(func(c *cluster.Config) { s.configure(m, c, older) })
					wantNeverDecides(t, n)
					if s.contactAt > 0 {
						time.Sleep(s.contactAt)
						m.contact(n)
					}
					m.wantWithdrawal(ended)
				})
			})
		}
	}
}

// A node that bootstrapped by mistake stops when older nodes outnumber it.
func TestOlderMajorityStopsReadyNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := startMixedNet(t)
		m.startOlder(2)
		n, ended := m.launch(func(*cluster.Config) {})
		<-n.Ready()
		m.contact(n)
		m.wantWithdrawal(ended)
	})
}

// A stray older node becomes no member and stops no node, even if it lists dead ones or is a seed of a starting node.
func TestStrayOlderNodeIsIgnored(t *testing.T) {
	for _, names := range [][]string{{"a"}, {"a", "b", "c"}} {
		t.Run(fmt.Sprint(len(names)), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				m := startMixedNet(t, names...)
				<-m.Node("a").Ready()
				stray := m.startOlder(5)[0]
				for _, g := range m.older[1:] {
					must(t, g.Close())
				}
				m.contact(m.Node("a"))
				time.Sleep(20 * time.Second)
				if got := m.Spend("k", bucket.MustParseLimit("2/h"), 3); got != 2 {
					t.Errorf("%d of 3 requests are admitted, want 2", got)
				}
				seed, _ := m.Node("a").Addrs()
				n, ended := m.launch(func(c *cluster.Config) { c.Seeds = []string{stray, seed} })
				select {
				case err := <-ended:
					t.Fatalf("Run = %v", err)
				case <-n.Ready():
				}
				var got []string
				for _, member := range m.Node("a").Status().Members {
					got = append(got, string(member.ID))
				}
				if want := slices.Concat(names, []string{"new"}); !slices.Equal(got, want) {
					t.Errorf("the members are %q, want %q", got, want)
				}
			})
		})
	}
}
