package core

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

func TestLearnAndLostUpdateRoutes(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c")
	a := tc.cores["a"]
	p := ring.Partition(strings.IndexByte(tc.holders(), 'b'))
	steps := []struct {
		what string
		do   func()
		want ring.Member
	}{
		{"at first", func() {}, "b"},
		{"c, at a higher term", func() { a.RecordRedirect(p, "c", 9) }, "c"},
		{"b, at a lower term", func() { a.RecordRedirect(p, "b", 3) }, "c"},
		{"a node that is not a member: the target", func() { a.RecordRedirect(p, "x", 9) }, "b"},
		{"c, once more", func() { a.RecordRedirect(p, "c", 9) }, "c"},
		{"a term that no partition has", func() { a.RecordRedirect(p, "b", maxTerm+1) }, "c"},
		{"b does not respond, but c is the believed holder", func() { a.Lost(p, "b") }, "c"},
		{"c does not respond: the target", func() { a.Lost(p, "c") }, "b"},
		{"c, again", func() { a.RecordRedirect(p, "c", 9) }, "c"},
		{"the node asked does not know: the target", func() { a.RecordRedirect(p, "", 9) }, "b"},
	}
	for _, s := range steps {
		s.do()
		holder, term := a.Holder(p)
		if holder != s.want {
			t.Errorf("%s: Holder = %q, want %q", s.what, holder, s.want)
		}
		if route, at := a.Route(p); route != holder || at != term {
			t.Errorf("%s: Route = %q, %d; Holder is %q, %d", s.what, route, at, holder, term)
		}
	}
	own := ring.Partition(strings.IndexByte(tc.holders(), 'a'))
	a.RecordRedirect(own, "c", 99)
	if !a.Holds(own) {
		t.Error("Learn made a holder give up its partition")
	}
}

func TestNewNamesInvalidField(t *testing.T) {
	good := Config{Self: "a", Store: simStore(), Replicas: simStore(), Partitions: simPartitions}
	for want, change := range map[string]func(*Config){
		"Self":       func(c *Config) { c.Self = "" },
		"Store":      func(c *Config) { c.Store = nil },
		"Replicas":   func(c *Config) { c.Replicas = nil },
		"Partitions": func(c *Config) { c.Partitions = 0 },
		"negative":   func(c *Config) { c.Fence = -1 },
		"MoveRate":   func(c *Config) { c.MoveRate = -1 },
	} {
		c := good
		change(&c)
		if _, err := New(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New with a bad field: %v, want it to name %s", err, want)
		}
	}
	n, err := New(good)
	if err != nil {
		t.Fatal(err)
	}
	if got, term := n.Route(0); got != "" || term != 0 {
		t.Errorf("Route before the first view = %q, %d", got, term)
	}
	n.Tick(0)
	if got := n.Outbox(); len(got) != 0 {
		t.Errorf("a node without a view sends %+v", got)
	}
}

func TestClaimRoundsAreBounded(t *testing.T) {
	wc := newWideCluster(t, 8*maxClaim, "a", "b", "c")
	wc.onExit(wc.crashLast())
	largest := 0
	for range 200 {
		wc.tick(time.Millisecond)
		largest = max(largest, len(wc.cores[0].claim.wanted), len(wc.cores[1].claim.wanted))
	}
	if largest != maxClaim || wc.held() != wc.partitions {
		t.Errorf("rounds of up to %d partitions have started %d, want %d and %d", largest, wc.held(), maxClaim, wc.partitions)
	}
}

// Never-held partitions start without a backlog, so only the round limits a founder's steps.
func TestFounderClaimsInRounds(t *testing.T) {
	if got := newWideCluster(t, 4*maxClaim, "a").cores[0].stats.counts.Claims; got != 4 {
		t.Errorf("a founder takes %d rounds, want 4", got)
	}
}

func TestClaimReplyFitsMessage(t *testing.T) {
	n := newWideCluster(t, maxClaim, "a").cores[0]
	m := &member{id: "b", boot: 1}
	msg := &Message{Kind: Claim, Round: 1}
	for p := range maxClaim {
		n.parts[p].state, n.parts[p].term = absent, maxTerm
		n.parts[p].holder = &member{id: ring.Member(strings.Repeat(string(rune('a'+p%20)), ring.MaxMember))}
		n.parts[p].floor.edit().announced, n.parts[p].replica.edit().maybeLastCopy = versionAt(maxTerm, copies.Final), true
		n.parts[p].replica.edit().Last, n.parts[p].replica.edit().Full = n.parts[p].floor.get().announced, n.parts[p].floor.get().announced
		msg.Wanted = append(msg.Wanted, ring.Partition(p))
	}
	n.rings.self = noIndex
	r := &Reply{Partitions: n.onClaim(m, msg), reports: n.replicas.report(msg.Wanted)}
	r.fitReports()
	if got := len(r.Append(nil)); got > 256<<10 {
		t.Errorf("a response to a claim has %d bytes, want at most %d", got, 256<<10)
	}
	free := slices.DeleteFunc(r.Partitions, func(at PartitionInfo) bool { return at.Status != NotHeld })
	if len(free) < maxClaim/8 || len(r.reports) != len(free) {
		t.Errorf("the claimer may start %d partitions, and has %d reports; want many, with one report each", len(free), len(r.reports))
	}
}

// A higher term would suggest that the holder was replaced.
func TestStaleHandoffDoesNotRaiseTerm(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.split([]ring.Member{"d"}, []ring.Member{"a", "b", "c", "e"})
	tc.advance(2 * time.Second)
	tc.start("e", false) // so that d becomes e's heir
	tc.setMembers("a", "b", "c", "e")
	tc.settle()
	sent := 0
	tc.drop = func(from, to ring.Member, m *Message) bool {
		for i := range m.Parts {
			p := m.Parts[i].Partition
			if m.Kind != Handoff || !tc.cores[to].Holds(p) {
				continue
			}
			sent++
			_, told := tc.cores[from].Route(p)
			if _, term := tc.cores[to].Route(p); told > term {
				t.Errorf("%s reports term %d of partition %d, which %s holds at term %d", from, told, p, to, term)
			}
		}
		return false
	}
	tc.setMembers("a", "b", "c", "d", "e")
	tc.settle()
	if sent == 0 {
		t.Error("d has sent nothing to the holders")
	}
}

// Others may know the handoff's term, and would consider an older one deposed.
func TestRejectedHandoffResumesAtNewTerm(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	tc.start("c", false)
	refused := 0
	tc.drop = func(_, to ring.Member, m *Message) bool {
		if to == "c" && m.Kind == Handoff && refused == 0 { // c starts draining just before the handoff arrives
			tc.views["c"] = []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1, Draining: true}}
			tc.updateView("c")
			refused = len(m.Parts)
			for i := range m.Parts { // as an older release of a redirects b
				tc.cores["b"].RecordRedirect(m.Parts[i].Partition, to, m.Parts[i].Term)
			}
		}
		return false
	}
	tc.setMembers("a", "b", "c")
	tc.advance(time.Second)
	if refused == 0 {
		t.Fatal("nothing was handed to c")
	}
	tc.setMembers("a", "b", "-c")
	tc.settle()
	for id, c := range tc.cores {
		if got := c.stats.counts.Moved[GivenUp]; got > 0 {
			t.Errorf("%s gave up %d partitions that no other node has", id, got)
		}
		for p := range c.parts {
			if q := &c.parts[p]; q.state == holding && q.outgoing().get().term > q.ownTerm {
				t.Errorf("%s holds partition %d at term %d, and reports term %d to claimers", id, p, q.ownTerm, q.outgoing().get().term)
			}
		}
	}
}

// Every second claim is lost, out of phase between members.
func TestLostClaimIsRetried(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d")
	lost := map[[2]ring.Member]bool{{"a", "b"}: true, {"b", "c"}: true, {"c", "a"}: true}
	tc.drop = func(from, to ring.Member, m *Message) bool {
		way := [2]ring.Member{from, to}
		if m.Kind == Claim {
			lost[way] = !lost[way]
		}
		return m.Kind == Claim && lost[way]
	}
	delete(tc.cores, "d")
	tc.setMembers("a", "b", "c")
	tc.settle()
	tc.wantAllHeldBy("a", "b", "c")
}

// A reply may take longer than a failover from the claimer, whose view does not change meanwhile.
func TestLateClaimReplyStartsNoOrphan(t *testing.T) {
	tc := newTestCluster(t, "a", "b", "c", "d", "e")
	delete(tc.cores, "e")
	tc.advance(2 * time.Second)
	tc.setMembers("a", "b", "c", "d")
	var late Envelope
	for _, o := range tc.cores["a"].Outbox() {
		if o.To == "b" && o.Msg.Kind == Claim {
			late = o
		} else {
			tc.deliver("a", o)
		}
	}
	tc.split([]ring.Member{"a"}, []ring.Member{"b", "c", "d"})
	tc.setMembers("b", "c", "d")
	tc.settle()
	tc.drop = nil
	tc.setMembers("a", "b", "c", "d")
	tc.advance(time.Second)
	tc.deliver("a", late)
	if tc.hasTwoHolders() {
		t.Errorf("the holders are %s", tc.holders())
	}
}

// A member may be unable to send its duplicate yet, as while its handoff to a third one is in doubt.
func TestDuplicateIsClaimedUntilItIsGone(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a, p := tc.cores["a"], ring.Partition(strings.Index(tc.holders(), "a"))
	isClaimed := func(status Status) (isClaimed bool) {
		for range 100 {
			tc.now += bucket.Instant(20 * time.Millisecond)
			a.Tick(tc.now)
			for _, o := range a.Outbox() {
				r := tc.cores["b"].Receive(tc.now, "a", o.Msg)
				if i := slices.Index(o.Msg.Wanted, p); i >= 0 {
					r.Partitions[i].Status, isClaimed = status, true
				}
				a.Done(tc.now, o, r)
			}
		}
		return isClaimed
	}
	a.claim.recheckWith(tc.now, a.members["b"], a.parts)
	a.nothingToClaim = false
	got := []bool{isClaimed(WillKeep), isClaimed(WillKeep), isClaimed(NotHeld), isClaimed(NotHeld)}
	if want := []bool{true, true, true, false}; !slices.Equal(got, want) {
		t.Errorf("claims in four periods, of which the first two have a duplicate: %v, want %v", got, want)
	}
}

// A node that returns from a network partition may still have or expect buckets of an earlier term.
func TestClaimRoutesToNewestTerm(t *testing.T) {
	for _, status := range []Status{WillHandOff, WillKeep} {
		for _, order := range []string{"bc", "cb"} {
			tc := newTestCluster(t, "a", "b", "c")
			a, p := tc.cores["a"], strings.IndexByte(tc.holders(), 'b')
			terms := map[ring.Member]Term{"b": 90, "c": 80}
			a.claim = claim{wanted: []int{p}, elsewhere: make([]bool, 1)}
			for _, name := range order {
				id := ring.Member(name)
				a.recordPlace(tc.now, a.members[id], 0, &PartitionInfo{Partition: ring.Partition(p), Status: status, Term: terms[id]}, nil)
			}
			if got, _ := a.Route(ring.Partition(p)); got != "b" {
				t.Errorf("status %v in the order %s: the route leads to %q, want b", status, order, got)
			}
		}
	}
}

// A member may reply once a silent holder's fence has ended, and then acknowledge it again, while
// other replies are still on their way. Only a second round shows that the fence had ended for all.
func TestFailoverFromSilentHolderTakesTwoRounds(t *testing.T) {
	for isSilent, want := range map[bool]int{true: 2, false: 1} {
		tc := newTestCluster(t, "a", "b", "c")
		a, held := tc.cores["a"], tc.cores["a"].Held()
		delete(tc.cores, "c")
		tc.settle() // all fences end before gossip notices
		rounds := map[uint64]bool{}
		tc.drop = func(from, _ ring.Member, m *Message) bool {
			if from == "a" && m.Kind == Claim && len(m.Wanted) > 0 && a.Held() == held {
				rounds[m.Round] = true
			}
			return false
		}
		tc.setMembers("a", "b")
		for _, c := range tc.cores {
			if !isSilent {
				c.MarkExited(tc.now, Incarnation{ID: "c", Boot: 1})
			}
		}
		tc.settle()
		if len(rounds) != want || a.Held() <= held {
			t.Errorf("silent %t: a holds %d partitions instead of %d after %d rounds, want %d rounds", isSilent, a.Held(), held, len(rounds), want)
		}
		if tc.setMembers("a", "-b"); !a.claim.hasShownFences {
			t.Errorf("silent %t: a view that drops nobody calls for two rounds again", isSilent)
		}
	}
}

// Evidence of an exit saves the second round only if no member can have replied before it, and no other
// member may still be serving.
func TestExitBeforeClaimsAreSent(t *testing.T) {
	for _, test := range []struct {
		name       string
		survivors  []ring.Member
		beforeExit func(tc *testCluster, a *Core)
		beganEarly bool
	}{
		{"unsent", []ring.Member{"a", "b", "c", "d"}, func(*testCluster, *Core) {}, false},
		{"another is silent", []ring.Member{"a", "b", "c"}, func(*testCluster, *Core) {}, true},
		{"sent", []ring.Member{"a", "b", "c", "d"}, func(_ *testCluster, a *Core) { a.Outbox() }, true},
		{"only an earlier round is unsent", []ring.Member{"a", "b", "c", "d"}, func(tc *testCluster, a *Core) {
			earlier := a.Outbox()
			a.claimAll(tc.now)
			a.out = earlier
		}, true},
		{"only a retry is unsent", []ring.Member{"a", "b", "c", "d"}, func(tc *testCluster, a *Core) {
			out := a.Outbox()
			a.Done(tc.now, out[slices.IndexFunc(out, func(o Envelope) bool { return o.Msg.Kind == Claim })], nil)
		}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			tc := newTestCluster(t, "a", "b", "c", "d", "e")
			a := tc.cores["a"]
			tc.setMembers(test.survivors...)
			test.beforeExit(tc, a)
			if a.MarkExited(tc.now, Incarnation{ID: "e", Boot: 1}); a.claim.round == 0 || a.claim.beganEarly != test.beganEarly {
				t.Errorf("round %d began early: %t, want %t", a.claim.round, a.claim.beganEarly, test.beganEarly)
			}
		})
	}
}
