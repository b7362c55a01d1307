package core

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// parseMembers parses text like "a b' ?c", where ? marks a gateway and ' a restart.
func parseMembers(names string) (members []Member) {
	for name := range strings.FieldsSeq(names) {
		members = append(members,
			Member{ID: ring.Member(strings.Trim(name, "?'")), Boot: uint64(1 + strings.Count(name, "'")), Gateway: name[0] == '?'})
	}
	return members
}

// setView gives nodes a view of members, starting new incarnations as gateways.
func (tc *testCluster) setView(nodes, members string) {
	tc.t.Helper()
	for _, m := range parseMembers(nodes) {
		if c := tc.cores[m.ID]; c == nil || c.Boot < m.Boot {
			c, err := New(Config{
				Gateway: true, Self: m.ID, Boot: m.Boot, Store: simStore(), Replicas: simStore(), Partitions: simPartitions,
			})
			if err != nil {
				tc.t.Fatal(err)
			}
			tc.cores[m.ID] = c
		}
		tc.views[m.ID] = parseMembers(members)
		tc.updateView(m.ID)
	}
}

// setViews makes members see only each other, and advances by d.
func (tc *testCluster) setViews(members string, d time.Duration) {
	tc.t.Helper()
	tc.setView(members, members)
	tc.advance(d)
}

// loseHosts stops nodes silently.
func (tc *testCluster) loseHosts(ids ...ring.Member) {
	for _, id := range ids {
		delete(tc.cores, id)
	}
}

func TestPromotedGatewaysBootstrapCluster(t *testing.T) {
	tc := newTestCluster(t)
	tc.setViews("?a ?b ?c ?d", 100*time.Millisecond)
	tc.setViews("a b ?c ?d", 4*time.Second)
	tc.wantAllHeldBy("a", "b")
	if cold := tc.cores["a"].stats.counts.Moved[Cold] + tc.cores["b"].stats.counts.Moved[Cold]; cold > 0 {
		t.Errorf("%d partitions of a new cluster count as lost", cold)
	}
}

func TestPromotedGatewayRemembersMissingMembers(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.setViews("a b c ?d ?e", time.Second)
	tc.loseHosts("a", "b", "c", "e")
	tc.setViews("?d", 0)
	tc.setViews("d", 3*time.Second)
	tc.wantAllHeldBy()
	if tc.cores["d"].Size() != 3 || tc.cores["d"].Counted() != 5 {
		t.Errorf("Size = %d, Counted = %d; want 3 and 5", tc.cores["d"].Size(), tc.cores["d"].Counted())
	}

	tc = newBootstrappedCluster(t, "a")
	tc.setView("d", "a ?d") // a never responds
	tc.loseHosts("a")
	tc.setViews("d", 3*time.Second)
	tc.wantAllHeldBy()
}

// Holders regain their votes even if only a gateway remembers them.
func TestRestartAsGatewayInheritsVote(t *testing.T) {
	for _, c := range []struct {
		holders, dead, want []ring.Member
		views               []string
	}{
		{[]ring.Member{"a", "b"}, []ring.Member{"b"}, []ring.Member{"a", "b"}, []string{"a ?g", "a ?b' ?g", "a b' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"b", "c"}, []ring.Member{"a", "b", "c"}, []string{"a ?b' ?c' ?g", "a b' c' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"b", "c"}, []ring.Member{"a", "b"}, []string{"a ?g", "a ?b' ?g", "a b' ?g"}},
		{[]ring.Member{"a", "b", "c"}, []ring.Member{"a", "b", "c"}, []ring.Member{"a", "b"}, []string{"?g", "?a' ?b' ?g", "a' b' ?g"}},
	} {
		tc := newBootstrappedCluster(t, c.holders...)
		tc.setViews(strings.Join([]string{"a", "b", "c"}[:len(c.holders)], " ")+" ?g", 2*time.Second)
		tc.loseHosts(c.dead...)
		for _, view := range c.views {
			tc.setViews(view, 200*time.Millisecond)
		}
		tc.advance(4 * time.Second)
		tc.wantAllHeldBy(c.want...)
	}
}

func TestQuickRestartFencesNoNode(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.setViews("a ?b' ?c'", 500*time.Millisecond)
	tc.setViews("a b' c'", 3*time.Second)
	tc.wantAllHeldBy("a", "b", "c")
	if tc.cores["a"].stats.counts.Fenced > 0 {
		t.Error("a has stopped deciding")
	}
}

func TestPromotedGatewayServesWhileViewsDiffer(t *testing.T) {
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.setViews("a b c ?d", time.Second)
	tc.setViews("a b c d", 3*time.Second)
	tc.loseHosts("c")
	tc.setView("a b", "a b d")
	tc.settle()
	if !tc.cores["d"].IsDeciding(tc.now) {
		t.Error("d has stopped deciding")
	}
}

// reproGatewayResponse has two holders see a promoted node as a gateway. The bug counts their
// responses as votes.
func reproGatewayResponse(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a", "b")
	tc.setViews("a b ?c", time.Second)
	tc.plantBug(bug)
	tc.setView("c", "a b c")
	tc.settle()
	return tc.cores["c"].IsDeciding(tc.now)
}

// reproEarlyHolder has a restarted gateway seen as a holder too early. The bug lets it vote.
func reproEarlyHolder(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.setViews("a ?b' c", time.Second)
	tc.plantBug(bug)
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c"})
	tc.setView("a", "a b' c")
	tc.settle()
	return tc.cores["a"].IsDeciding(tc.now)
}

// reproGatewaysAlone has two nodes join an isolated gateway. With the bug, they bootstrap a second cluster.
func reproGatewaysAlone(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a")
	tc.setViews("a ?g", time.Second)
	tc.split([]ring.Member{"a"}, []ring.Member{"g", "x", "y"})
	tc.setViews("?g ?x ?y", time.Second)
	tc.plantBug(bug)
	tc.setView("x y", "?g x y")
	tc.advance(200 * time.Millisecond)
	tc.setViews("?g x y", 4*time.Second)
	return tc.hasTwoHolders()
}

// reproStaleGateway isolates a holder whose stale view shows only gateways. With the bug, it serves alone.
func reproStaleGateway(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.plantBug(bug)
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c"})
	tc.setView("a", "a ?b ?c")
	tc.setViews("b c", 3*time.Second)
	return tc.hasTwoHolders()
}

// reproRestartInSplit restarts two of five holders, which one side sees as gateways and the other
// as holders. The bug gives both a quorum.
func reproRestartInSplit(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a", "b", "c", "d", "e")
	tc.loseHosts("d", "e")
	tc.setViews("a b c", 3*time.Second)
	tc.plantBug(bug)
	tc.drop = func(from, to ring.Member, _ *Message) bool { return slices.Contains([]ring.Member{from, to}, "c") }
	tc.setView("a b d' e'", "a b c ?d' ?e'")
	tc.advance(100 * time.Millisecond)
	tc.split([]ring.Member{"a", "b"}, []ring.Member{"c", "d", "e"})
	tc.setView("c d' e'", "a b c d' e'")
	tc.advance(time.Second)
	tc.setViews("a b", 0)
	tc.setViews("c d' e'", 3*time.Second)
	return tc.hasTwoHolders()
}

// A route to a working holder must not give way to a target that is cut off.
func TestRoutesDoNotExpireToSilentTarget(t *testing.T) {
	tc := newTestCluster(t)
	tc.setViews("?a ?b ?c ?g", 100*time.Millisecond)
	tc.setViews("a b ?c ?g", 4*time.Second)
	tc.split([]ring.Member{"a", "b", "g"}, []ring.Member{"c"})
	tc.setViews("a b c ?g", 8*time.Second)
	countRoutes := func() (count int) {
		for p := range ring.Partition(simPartitions) {
			if holder, _ := tc.cores["g"].Route(p); holder == "c" {
				count++
			}
		}
		return count
	}
	if count := countRoutes(); count > 0 {
		t.Errorf("the gateway routes %d partitions to c, which is silent", count)
	}
	tc.drop = nil
	tc.advance(8 * time.Second)
	if count, held := countRoutes(), tc.cores["c"].Held(); count != held || held == 0 {
		t.Errorf("after the heal, the gateway routes %d partitions to c, which holds %d", count, held)
	}
}

// A route to a former holder expires even if that holder fell silent before it saw the new view.
func TestRoutesToSilentHolderExpire(t *testing.T) {
	tc := newTestCluster(t)
	tc.setViews("?a ?b ?c ?g", 100*time.Millisecond)
	tc.setViews("a b ?c ?g", 4*time.Second)
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c", "g"})
	tc.setViews("a b c ?g", 8*time.Second)
	gateway := tc.cores["g"]
	for p := range simPartitions {
		if holder, _ := gateway.Route(ring.Partition(p)); holder != gateway.rings.targetOf(p).id {
			t.Fatalf("the gateway routes partition %d to %s, which is not its target", p, holder)
		}
	}
}

// Only a gateway with a settled view routes around a holder, and only to one that it hears and whose view differs.
func TestRouteAround(t *testing.T) {
	for name, tt := range map[string]struct {
		asker, from, want ring.Member
		divergent, silent string
		isViewNew         bool
	}{
		"next divergent holder": {asker: "g", from: "b", divergent: "ad", want: "d"},
		"first one":             {asker: "g", from: "d", divergent: "abd", want: "a"},
		"last one":              {asker: "g", from: "b", divergent: "a", want: "a"},
		"silent holder":         {asker: "g", from: "b", divergent: "acd", silent: "c", want: "d"},
		"same views":            {asker: "g", from: "b"},
		"only the sender":       {asker: "g", from: "b", divergent: "b"},
		"new view":              {asker: "g", from: "b", divergent: "acd", isViewNew: true},
		"holder":                {asker: "a", from: "b", divergent: "cd"},
	} {
		tc := newTestCluster(t)
		tc.setViews("?a ?b ?c ?d ?g", 100*time.Millisecond)
		tc.setViews("a b c d ?g", 8*time.Second)
		n := tc.cores[tt.asker]
		for _, m := range n.order {
			if strings.Contains(tt.divergent, string(m.id)) {
				m.lastEpoch++
			}
			if strings.Contains(tt.silent, string(m.id)) {
				m.heardAt -= bucket.Instant(time.Minute)
			}
		}
		if tt.isViewNew {
			n.viewAt = tc.now - bucket.Instant(n.Fence)
		}
		p := ring.Partition(0)
		for n.rings.targetOf(int(p)).id != "c" {
			p++
		}
		RouteAround(n, tc.now, p, tt.from)
		if got, _ := n.Route(p); got != cmp.Or(tt.want, "c") {
			t.Errorf("%s: the route leads to %s, want %s", name, got, cmp.Or(tt.want, "c"))
		}
		if tc.advance(8 * time.Second); n.routes.isOutdated || n.parts[p].holder.name() != "" && n.parts[p].holder.id != "c" {
			t.Errorf("%s: the route to %s has not expired", name, n.parts[p].holder.name())
		}
	}
}

// Nobody tells a gateway of handoffs, so its routes to former holders must expire by themselves.
func TestGatewayRoutesExpire(t *testing.T) {
	tc := newTestCluster(t)
	tc.setViews("?a ?b ?c ?g", 100*time.Millisecond)
	tc.setViews("a b ?c ?g", 4*time.Second)
	gateway := tc.cores["g"]
	routesTo := func(id ring.Member) (count int) {
		for p := range ring.Partition(simPartitions) {
			if holder, _ := gateway.Route(p); holder == id {
				count++
			}
		}
		return count
	}
	if tc.setViews("a b c ?g", 2*time.Second); routesTo("c") > 0 {
		t.Error("the gateway asks the new target while handoffs may be running")
	}
	if tc.advance(time.Second); routesTo("c") != tc.cores["c"].Held() || routesTo("c") == 0 {
		t.Errorf("the gateway routes %d partitions to c, which holds %d", routesTo("c"), tc.cores["c"].Held())
	}

	// Slow handoffs outlast that, and their targets redirect the gateway to the former holders.
	tc.advance(3 * time.Second)
	held := tc.cores["c"].Held()
	redirectAll := func() {
		for p := range ring.Partition(simPartitions) {
			gateway.RecordRedirect(p, "a", maxTerm)
		}
	}
	redirectAll()
	if tc.advance(time.Second); routesTo("c") != held {
		t.Errorf("the gateway routes %d of %d partitions to c, long after the view has changed", routesTo("c"), held)
	}
	redirectAll()
	if tc.advance(time.Second); routesTo("c") == held {
		t.Error("routes expire more often than every two fences")
	}
	if tc.advance(time.Second); routesTo("c") != held {
		t.Errorf("the gateway routes %d of %d partitions to c, two fences after the last expiry", routesTo("c"), held)
	}
}
