package cluster_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Forget removes lost members from the quorum count. A run is one process lifetime of a node.
// Config.MembersFile is the file of last known members, and Config.Alone lets a node become ready even if
// no seed responds.

// A nodeLauncher starts nodes without seeds, at reusable addresses.
type nodeLauncher struct {
	t     *testing.T
	net   *clustertest.Net
	wires *clustertest.Wires
}

// run returns the node and a channel for Run's result.
func (l *nodeLauncher) run(name, host string, change func(*cluster.Config)) (*cluster.Node, <-chan error) {
	l.t.Helper()
	gossip := net.JoinHostPort(host, "7946")
	tr, err := l.net.Transport(gossip)
	if err != nil {
		l.t.Fatal(err)
	}
	c := cluster.Config{Name: name, Transport: l.wires.Transport(host), Gossip: gossip, GossipTransport: tr}
	c.Ring.Partitions = 64
	if change != nil {
		change(&c)
	}
	n, err := cluster.New(c)
	if err != nil {
		l.t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- n.Run(context.Background()) }()
	return n, ended
}

// start returns the node and a function that stops it gracefully.
func (l *nodeLauncher) start(name, host string, change func(*cluster.Config)) (*cluster.Node, func()) {
	l.t.Helper()
	n, ended := l.run(name, host, change)
	return n, func() {
		leaving, done := context.WithTimeout(context.Background(), 10*time.Second)
		defer done()
		if err := n.Leave(leaving); err != nil {
			l.t.Errorf("%s.Leave: %v", name, err)
		}
		_ = n.Close() // never fails
		if err := <-ended; err != nil && !errors.Is(err, net.ErrClosed) {
			l.t.Errorf("%s.Run: %v", name, err)
		}
	}
}

// spend takes a whole quota at n, and reports whether that was allowed.
func spend(t *testing.T, n *cluster.Node) bool {
	t.Helper()
	<-n.Ready()
	d, err := n.Check(context.Background(), bucket.Request{Key: "tenant", Limit: limit(t, "quota 100"), Cost: 100})
	if err != nil {
		t.Fatal(err)
	}
	return d.Allowed
}

// A seedless node rejoins through its member file, or because the others probe it.
func TestFirstNodeRestarts(t *testing.T) {
	for _, c := range []struct {
		name string
		file bool
		seed bool // the node is its own seed, as if all nodes had the same flags
	}{{"by its file", true, false}, {"by the others", false, false}, {"with itself as the seed", false, true}} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "members")
			synctest.Test(t, func(t *testing.T) {
				l := &nodeLauncher{t: t, net: clustertest.NewNet(1)}
				l.wires = clustertest.NewWires(l.net)
				hostA, hostB := l.net.Host(), l.net.Host()
				seed := net.JoinHostPort(hostA, "7946")
				first := func(config *cluster.Config) {
					if c.file {
						config.MembersFile = path
					}
					if c.seed {
						config.Seeds = []string{seed}
					}
				}
				a, stopA := l.start("a", hostA, first)
				<-a.Ready()
				b, stopB := l.start("b", hostB, func(config *cluster.Config) { config.Seeds = []string{seed} })
				<-b.Ready()
				if !spend(t, b) {
					t.Fatal("a fresh quota is denied")
				}
				time.Sleep(time.Second)
				stopA()
				time.Sleep(20 * time.Second)
				a, stopA = l.start("a", hostA, first)
				began := time.Now()
				if spend(t, a) {
					t.Error("a gives a spent quota out again after its restart")
				}
				if took, s := time.Since(began), a.Status(); took > 3*time.Second || len(s.Members) != 2 {
					t.Errorf("a is one of %d after %v, want one of 2 within 3 s", len(s.Members), took)
				}
				stopB()
				if spend(t, a) {
					t.Error("a gives a spent quota out again once b has left")
				}
				stopA()
				time.Sleep(time.Minute) // memberlist's last probes and dials end
			})
		})
	}
}

func TestFirstNodeIsReadySoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := clustertest.Start(t, "a")
		<-c.Node("a").Ready()
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("the first node is ready after %v, want half a second at most", took)
		}
	})
}

// Forgetting two lost nodes restores the quorum. Members that may be alive are not forgotten.
func TestForget(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		a := c.Node("a")
		if err := a.Forget(t.Context(), []ring.Member{"b"}, true); !errors.Is(err, cluster.ErrAlive) {
			t.Errorf("Forget of a living member: %v, want ErrAlive", err)
		}
		c.Cut("b")
		c.Cut("c")
		time.Sleep(10 * time.Second)
		c.Launch("d")
		c.Cut("b")
		c.Cut("c")
		time.Sleep(10 * time.Second)
		d := c.Node("d")
		if a.Status().Deciding || d.Status().Deciding {
			t.Fatal("two of four decide, want a quorum")
		}
		gone := []ring.Member{"b", "c"}
		if err := a.Forget(t.Context(), append(gone, "e"), true); !errors.Is(err, cluster.ErrNotMissing) {
			t.Errorf("Forget of nobody: %v, want ErrNotMissing", err)
		}
		if err := a.Forget(t.Context(), gone, false); !errors.Is(err, cluster.ErrUnsure) {
			t.Errorf("Forget of members whose hosts are silent: %v, want ErrUnsure", err)
		}
		missing := func(n *cluster.Node) (ids []ring.Member) {
			for _, p := range n.Presences() {
				if p.State == cluster.PresenceMissing {
					ids = append(ids, p.ID)
				}
			}
			return ids
		}
		if got := missing(d); !slices.Equal(got, gone) {
			t.Errorf("d misses %v, want %v", got, gone)
		}
		if err := a.Forget(t.Context(), gone, true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		for _, n := range []*cluster.Node{a, d} {
			if s := n.Status(); !s.Deciding || s.Wanted > 0 || len(missing(n)) > 0 || len(n.Missing()) > 0 {
				t.Errorf("%s after the others are forgotten: deciding %v, %d partitions wanted, missing %v",
					s.Node, s.Deciding, s.Wanted, missing(n))
			}
		}
		c.Heal()
		c.Settle() // the forgotten members join again
	})
}

func TestForgetCommandQuotesNames(t *testing.T) {
	testtier.SkipUnderRace(t)
	got := cluster.ForgetCommand([]ring.Member{"web-2", "it's", "a b", "-x", "$(id)"})
	if want := `noria members forget web-2 'it'\''s' 'a b' '-x' '$(id)'`; got != want {
		t.Errorf("ForgetCommand = %s, want %s", got, want)
	}
}

// A new node takes over a stalled node's name, but not a responsive one's.
func TestDuplicateName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net1 := clustertest.NewNet(1)
		l := &nodeLauncher{t: t, net: net1, wires: clustertest.NewWires(net1)}
		hostA, hostB := l.net.Host(), l.net.Host()
		joins := func(config *cluster.Config) { config.Seeds = []string{net.JoinHostPort(hostA, "7946")} }
		a, stopA := l.start("a", hostA, nil)
		<-a.Ready()
		frozen, ended := l.run("b", hostB, joins)
		<-frozen.Ready()

		second, rejected := l.run("b", l.net.Host(), joins)
		if err := <-rejected; !errors.Is(err, cluster.ErrNameTaken) {
			t.Errorf("Run under the name of a living node: %v, want ErrNameTaken", err)
		}
		if second.Status().Ready {
			t.Error("a node under the name of a living one is ready")
		}
		time.Sleep(10 * time.Second)

		l.net.Freeze(hostB)
		time.Sleep(10 * time.Second)
		b, stopB := l.start("b", l.net.Host(), joins)
		<-b.Ready()
		l.net.Thaw(hostB)
		select {
		case err := <-ended:
			if !errors.Is(err, cluster.ErrNameTaken) {
				t.Errorf("Run of the older run: %v, want ErrNameTaken", err)
			}
		case <-time.After(time.Minute):
			t.Error("the older run keeps running alongside the newer one")
			_ = frozen.Close()
			<-ended
		}
		time.Sleep(5 * time.Second)
		if s := b.Status(); !s.Ready || len(s.Members) != 2 {
			t.Errorf("the newer run is %+v, want it ready, one of 2", s)
		}
		stopB()
		stopA()
		time.Sleep(time.Minute)
	})
}

// Successive processes at the only seed address each find the cluster.
func TestSuccessorAtSeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net1 := clustertest.NewNet(1)
		l := &nodeLauncher{t: t, net: net1, wires: clustertest.NewWires(net1)}
		hostA := l.net.Host()
		joins := func(config *cluster.Config) { config.Seeds = []string{net.JoinHostPort(hostA, "7946")} }
		first, stopFirst := l.start("first", hostA, joins)
		<-first.Ready()
		other, stopOther := l.start("other", l.net.Host(), joins)
		<-other.Ready()
		time.Sleep(10 * time.Second)
		if err := first.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		stopFirst()
		time.Sleep(3 * time.Second)
		next, stopNext := l.start("next", hostA, joins)
		time.Sleep(500 * time.Millisecond)
		for _, n := range []*cluster.Node{next, other} {
			if s := n.Status(); !s.Ready || len(s.Members) != 2 {
				t.Errorf("%s is %+v, want it ready, one of 2", s.Node, s)
			}
		}
		stopNext()
		stopOther()
		time.Sleep(time.Minute)
	})
}

// That works however the address is written, and after a crash.
func TestSuccessorByAnyAddress(t *testing.T) {
	testtier.Slow(t)
	const soon = 2 * time.Second
	// The first lookup must run outside synctest, or lookups in other bubbles would crash.
	if _, err := net.DefaultResolver.LookupHost(t.Context(), "localhost"); err != nil {
		testtier.Missing(t, "the name localhost is not known here: %v", err)
	}
	for name, test := range map[string]struct {
		seeds func(shared string, config *cluster.Config)
		crash bool
	}{
		"one of two":  {func(shared string, config *cluster.Config) { config.Seeds = []string{shared, "10.9.9.9:7946"} }, false},
		"one by name": {func(_ string, config *cluster.Config) { config.Seeds = []string{"localhost:7946"} }, false},
		"one found for a name": {func(shared string, config *cluster.Config) {
			config.FindSeeds = func(context.Context) ([]string, error) { return []string{shared, "10.9.9.9:7946"}, nil }
		}, false},
		"the only one found": {func(shared string, config *cluster.Config) {
			config.FindSeeds = func(context.Context) ([]string, error) { return []string{shared}, nil }
		}, false},
		"after a crash": {func(shared string, config *cluster.Config) { config.Seeds = []string{shared} }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net1 := clustertest.NewNet(1)
				l := &nodeLauncher{t: t, net: net1, wires: clustertest.NewWires(net1)}
				const host = "127.0.0.1" // of the simulated network
				joins := func(config *cluster.Config) { test.seeds(net.JoinHostPort(host, "7946"), config) }
				first, ended := l.run("first", host, func(config *cluster.Config) { config.Alone = true; joins(config) })
				<-first.Ready()
				other, stopOther := l.start("other", l.net.Host(), joins)
				<-other.Ready()
				time.Sleep(10 * time.Second)
				if !test.crash {
					if err := first.Leave(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				_ = first.Close()
				<-ended
				time.Sleep(time.Second)
				next, stopNext := l.start("next", host, joins)
				began := time.Now()
				together := func(n *cluster.Node) bool {
					s := n.Status()
					return s.Ready && slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.ID == "next" }) &&
						slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.ID == "other" })
				}
				for !together(next) || !together(other) {
					if time.Since(began) > time.Minute {
						break
					}
					time.Sleep(10 * time.Millisecond)
				}
				if took := time.Since(began); took > soon {
					t.Errorf("the next node and the other are together after %v, want %v", took, soon)
				}
				stopNext()
				stopOther()
				time.Sleep(time.Minute)
			})
		})
	}
}

func TestTakenNameDisturbsNobody(t *testing.T) {
	testtier.Slow(t)
	for _, test := range []struct {
		through []string
		role    cluster.Role
	}{
		{through: []string{"a"}},
		{through: []string{"b"}},
		{through: []string{"a", "b"}},
		{through: []string{"unreachable", "a"}},
		{through: []string{"a"}, role: cluster.RoleGateway},
	} {
		synctest.Test(t, func(t *testing.T) {
			net1 := clustertest.NewNet(1)
			l := &nodeLauncher{t: t, net: net1, wires: clustertest.NewWires(net1)}
			hosts := map[string]string{"a": l.net.Host(), "b": l.net.Host(), "unreachable": l.net.Host()}
			join := func(config *cluster.Config, names ...string) {
				for _, name := range names {
					config.Seeds = append(config.Seeds, net.JoinHostPort(hosts[name], "7946"))
				}
			}
			a, stopA := l.start("a", hosts["a"], nil)
			b, stopB := l.start("b", hosts["b"], func(config *cluster.Config) { join(config, "a") })
			time.Sleep(20 * time.Second)
			seenByA, seenByB := len(a.Events()), len(b.Events())

			_, rejected := l.run("b", l.net.Host(), func(config *cluster.Config) {
				config.Role = test.role
				join(config, test.through...)
			})
			if err := <-rejected; !errors.Is(err, cluster.ErrNameTaken) {
				t.Errorf("%+v: Run = %v, want ErrNameTaken", test, err)
			}
			time.Sleep(20 * time.Second)
			if events := slices.Concat(a.Events()[seenByA:], b.Events()[seenByB:]); len(events) > 0 {
				t.Errorf("%+v: the members report %+v, want no events", test, events)
			}
			stopB()
			stopA()
			time.Sleep(time.Minute)
		})
	}
}
