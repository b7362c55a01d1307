package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A gateway is a member that holds no partitions and forwards its checks. Fence is how long a node
// keeps serving without a quorum.

// roles makes gateways of nodes named g*.
func roles() clustertest.Setup {
	return clustertest.Setup{Config: func(c *cluster.Config) {
		if strings.HasPrefix(c.Name, "g") {
			c.Role = cluster.RoleGateway
		}
	}}
}

// drain takes every available token for the given duration.
func drain(t *testing.T, l bucket.Limit, key string, long time.Duration, nodes ...*cluster.Node) (allowed, degraded int) {
	t.Helper()
	for began := time.Now(); time.Since(began) < long; time.Sleep(50 * time.Millisecond) {
		for _, n := range nodes {
			for more := true; more; {
				d, err := n.Check(context.Background(), bucket.Request{Key: key, Limit: l, Cost: 1})
				if err != nil {
					t.Fatal(err)
				}
				if more = d.Allowed; more {
					allowed++
				}
				if d.Degraded {
					degraded++
				}
			}
		}
	}
	return allowed, degraded
}

func TestUnsafeFenceIsLogged(t *testing.T) {
	for millis, want := range map[int]string{0: "", 499: "too short", 500: "", 1250: "", 1350: "", 1351: "too long"} {
		var log strings.Builder
		fence, wires := time.Duration(millis)*time.Millisecond, clustertest.NewWires(clustertest.NewNet(1))
		_, err := cluster.New(cluster.Config{
			Name: "a", Fence: fence, Transport: wires.Transport("h"), Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		pattern := "^$"
		if want != "" {
			pattern = fmt.Sprintf("WARN.*%s.*fence=%v .*from 500ms to 1.35s", want, fence)
		}
		if err != nil || !regexp.MustCompile(pattern).MatchString(log.String()) {
			t.Errorf("fence %v: error %v and log %q, expected %q", fence, err, &log, pattern)
		}
	}
}

func TestBadRole(t *testing.T) {
	_, err := cluster.New(cluster.Config{Name: "a", Role: "boss", Transport: clustertest.NewWires(clustertest.NewNet(1)).Transport("h")})
	if !errors.Is(err, cluster.ErrConfig) || !strings.Contains(err.Error(), `"boss", expected auto, holder or gateway`) {
		t.Errorf("New with a bad role: %v, want ErrConfig that names the roles", err)
	}
}

func TestGatewaysForwardAndHoldNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, roles(), "a", "g1", "b", "g2", "c", "g3")
		if got := c.Spend("user", limit(t, "quota 100"), 600); got != 100 {
			t.Errorf("%d of a quota of 100 spent over holders and gateways", got)
		}
		for _, name := range c.Names() {
			s := c.Node(name).Status()
			gateway := name[0] == 'g'
			if (s.Partitions == 0) != gateway || (s.Role == cluster.RoleGateway) != gateway || s.Keys > 0 && gateway {
				t.Errorf("%s, a %s, holds %d partitions and %d keys", name, s.Role, s.Partitions, s.Keys)
			}
			for _, m := range s.Members {
				if (m.Partitions == 0) != (m.Role == cluster.RoleGateway) {
					t.Errorf("%s reports that %s, a %s, should hold %d partitions", name, m.ID, m.Role, m.Partitions)
				}
			}
		}
	})
}

func TestGatewayChurnAffectsNeitherRingNorQuorum(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, roles(), "a", "b", "c")
		before, err := c.Node("a").Locate("user")
		if err != nil {
			t.Fatal(err)
		}
		epoch := c.Node("a").Status().Epoch
		same := func(what string) {
			t.Helper()
			if now, err := c.Node("a").Locate("user"); err != nil || now != before || c.Node("a").Status().Epoch != epoch {
				t.Errorf("after gateways %s: %+v, %v, was %+v; epoch %s, was %s", what, now, err, before, c.Node("a").Status().Epoch, epoch)
			}
		}
		gateways := []string{"g1", "g2", "g3", "g4"}
		c.Add(gateways...)
		same("joined")
		c.Leave("g4")
		same("left")
		c.Cut("g1", "g2", "g3")
		time.Sleep(5 * time.Second)
		same("were isolated")
		if d, err := c.Node("b").Check(context.Background(),
			bucket.Request{Key: "user", Limit: limit(t, "10/s"), Cost: 1}); err != nil || d.Degraded {
			t.Errorf("Check = %+v, %v; want the response of a holder", d, err)
		}
		c.Heal()
		time.Sleep(30 * time.Second)
		c.Settle()
		for _, g := range gateways[:3] {
			c.Kill(g)
		}
		time.Sleep(4 * time.Second)
		c.Settle()
		same("died")
	})
}

// A gateway without holders is not ready, but applies on_lost.
func TestGatewaysAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, roles())
		c.Launch("g1")
		c.Launch("g2")
		time.Sleep(20 * time.Second)
		for _, name := range c.Names() {
			g := c.Node(name)
			if s := g.Status(); s.Ready || s.HasHolder() || len(s.Members) != 2 {
				t.Errorf("%s without a holder: %+v, want it not ready", name, s)
			}
			// the shares have filled since the start
			for rule, want := range map[bucket.OnLost]bool{bucket.Deny: false, bucket.Allow: true, bucket.Share: true} {
				r := bucket.Request{Key: fmt.Sprint(name, rule), Limit: limit(t, "100/s"), Cost: 1, OnLost: rule}
				d, err := g.Check(context.Background(), r)
				if err != nil || !d.Degraded || d.Allowed != want {
					t.Errorf("%s.Check by rule %v = %+v, %v; want it degraded, allowed %v", name, rule, d, err, want)
				}
				all, err := g.CheckAll(context.Background(),
					[]bucket.Request{r, {Key: fmt.Sprint("other", name, rule), Limit: limit(t, "100/s"), Cost: 1, OnLost: rule}})
				if err != nil || all.Allowed() != want || !all[0].Degraded {
					t.Errorf("%s.CheckAll by rule %v = %+v, %v; want it degraded, allowed %v", name, rule, all, err, want)
				}
			}
			if err := g.Reset(context.Background(), "user"); err == nil {
				t.Errorf("%s.Reset without a holder succeeds", name)
			}
			if place, err := g.Locate("user"); err != nil || place.Target != "" || place.Holder != "" || place.Heir != "" {
				t.Errorf("%s.Where = %+v, %v; want nobody", name, place, err)
			}
		}
		c.Add("a")
		if got := c.Spend("user", limit(t, "quota 10"), 60); got != 10 {
			t.Errorf("with a holder %d of a quota of 10 spent", got)
		}
	})
}

// Isolated nodes stay ready and admit their share: the rate divided by all nodes, including
// gateways and unreachable ones.
func TestSharesOfGateways(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.StartWith(t, roles(), "a", "b", "c", "g1", "g2", "g3")
		l := limit(t, "60/s burst 100")
		c.Spend("user", l, 12)
		c.Cut("a", "g1")
		time.Sleep(5 * time.Second)
		c.Net.Cut(hostsOf(t, c, "g1"), hostsOf(t, c, "a"))
		time.Sleep(10 * time.Second)
		const long = 15 * time.Second
		for _, name := range []string{"a", "g1"} {
			got, degraded := drain(t, l, "user", long, c.Node(name))
			part := int(60*long/time.Second/6) + 100/6 // a sixth of the refill and of a full bucket
			if got > part+1 || got < part-1 || degraded <= got {
				t.Errorf("%s, isolated, admits %d in %v, want a sixth of the burst and of the rate, %d", name, got, long, part)
			}
			if !c.Node(name).Status().Ready {
				t.Errorf("%s is not ready while it is isolated", name)
			}
		}
	})
}

func hostsOf(t *testing.T, c *clustertest.Cluster, name string) []string {
	t.Helper()
	gossip, _ := c.Node(name).Addrs()
	host, _, err := net.SplitHostPort(gossip)
	if err != nil {
		t.Fatal(err)
	}
	return []string{host}
}

func TestRestartInAnotherRoleKeepsSpend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gateways string
		setup := clustertest.Setup{Config: func(c *cluster.Config) {
			if strings.Contains(gateways, c.Name) {
				c.Role = cluster.RoleGateway
			}
		}}
		c := clustertest.StartWith(t, setup, "a", "b", "c")
		key, quota := c.KeyAt("c", "user"), limit(t, "quota 100")
		if got := c.Spend(key, quota, 40); got != 40 {
			t.Fatalf("%d of 40 allowed", got)
		}
		gateways = "c"
		c.Leave("c")
		c.Add("c")
		if s := c.Node("c").Status(); s.Role != cluster.RoleGateway || s.Partitions != 0 || s.Keys != 0 {
			t.Errorf("c, now a gateway: %+v", s)
		}
		if got := c.Spend(key, quota, 30); got != 30 {
			t.Errorf("%d of 30 allowed", got)
		}
		gateways = ""
		c.Kill("c")
		c.Add("c") // before the others miss it
		if s := c.Node("c").Status(); s.Role != cluster.RoleHolder || s.Partitions == 0 {
			t.Errorf("c, a holder again: %+v", s)
		}
		if got := c.Spend(key, quota, 60); got != 30 {
			t.Errorf("%d more of a quota of 100, of which 70 were spent", got)
		}
	})
}

func TestDepartedGatewayIsNeverMissing(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		holders, gateways := names(7), []string{"g1", "g2", "g3"}
		c := clustertest.StartWith(t, roles(), append(names(7), gateways...)...)
		for _, g := range gateways {
			time.Sleep(2300 * time.Millisecond)
			if g == "g3" {
				if err := c.Node(g).HandOver(t.Context()); err != nil {
					t.Fatal(err)
				}
				time.Sleep(60 * time.Millisecond)
			}
			c.Leave(g)
			for _, h := range holders {
				if missing := c.Node(h).Missing(); len(missing) > 0 {
					t.Errorf("after %s has left, %s misses %v", g, h, missing)
				}
			}
		}
	})
}
