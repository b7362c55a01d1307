package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/ring"
)

// Random clusters rarely show these bugs, so each bug has a test scene of its own.
func TestStaged(t *testing.T) {
	testtier.Slow(t)
	if !hasBugs(t) {
		return
	}
	for bug, scene := range scenes() {
		if scene(t, noBug) {
			t.Errorf("the scene of %s fails without it", bug)
		}
		if !scene(t, bug) {
			t.Errorf("the scene of %s does not show it", bug)
		}
	}
}

func scenes() map[string]func(t *testing.T, bug string) (shows bool) {
	return map[string]func(t *testing.T, bug string) (shows bool){
		"stale-handoff-counts": stageStale, "release-early": stageRelease, "accept-handoff-again": stageRepeat,
		"former-heir-forgotten": stagePassOver, "joiners-count": stageUnadmitted,
		"changes-lack-lineage": partialReplica{parcel: -1, cost: 1}.stage, "parcels-lack-lineage": partialReplica{parcel: 1}.stage,
		"keeper-unannounced":     stageHiddenHeir,
		"last-replica-forgotten": stageLastReplica,
		"replicas-not-repeated":  stageLostChange, "replicas-stay": stageSpareReplicas, "handoff-loses-loans": stageLoan,
		"accept-any-handoff": stageLateHandoff, "held-partitions-unchecked": stageTwoFleets,
		"orphan-from-any-replica": stageTornReplica, "old-replica-trusted": stageOldReplica, "lost-is-never-held": stageBothLost,
		"gateway-answer-is-vote": stageGatewayAnswer, "gateway-answers-beats": stageEarlyHolder, "gateways-found-anew": stageGatewaysAlone,
		"stale-gateway-is-gone": stageStaleGateway, "restart-ends-at-once": stageRestartInCut,
		"evidence-excuses-all": stageScenario("rejecting-firewall"), "lost-disk-votes": stageScenario("lost-disk"),
		"losses-add-up": stageScenario("losses-do-not-add-up"),
	}
}

// stageStale cuts b off until others hold its partitions. Then b leaves, and hands its stale buckets to nodes that have just
// joined and that the others do not see yet. With the bug, these nodes become holders too.
func stageStale(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a", "b", "c", "d")
	l.plantBug(bug)
	l.cut([]ring.Member{"b"}, []ring.Member{"a", "c", "d"})
	l.advance(2 * time.Second)
	l.setMembers("a", "c", "d")
	l.settle()
	l.drop = nil
	for _, id := range []ring.Member{"e", "f", "g"} {
		l.start(id, false)
		l.plantBug(bug)
		all := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1, Draining: true}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}, {ID: id, Boot: 1}}
		l.sees["b"], l.sees[id] = all, all
		l.updateView("b")
		l.updateView(id)
		l.advance(500 * time.Millisecond)
		shows = shows || l.hasTwoHolders()
	}
	return shows
}

// stageRelease lets a node join and become the heir, drops all messages with replicas for it, and kills a holder. With the bug,
// the debts are forgotten.
func stageRelease(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a", "b")
	l.plantBug(bug)
	for p := range simPartitions {
		l.takeTokens(p, "k", 10)
	}
	l.settle()
	l.start("0", false) // its name comes before those of the former heirs, so it gets messages first
	l.plantBug(bug)
	l.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate && m.Parts[0].Chunks > 0 }
	l.setMembers("a", "b", "0")
	l.advance(time.Second)
	delete(l.cores, "b")
	l.setMembers("a", "0")
	l.settle()
	for p := range simPartitions {
		shows = shows || l.takeTokens(p, "k", 1)
	}
	return shows
}

// stagePassOver lets a node join and become the heir, and kills a holder before the new node has a view of the others. With the
// bug, the debts since the join are forgotten.
func stagePassOver(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a", "b")
	l.plantBug(bug)
	l.start("0", false)
	l.plantBug(bug)
	three := []Member{{ID: "0", Boot: 1}, {ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
	for _, id := range []ring.Member{"a", "b"} {
		l.sees[id] = three
		l.updateView(id)
	}
	for range 3 {
		for p := range simPartitions {
			l.takeTokens(p, "k", 3)
		}
		l.advance(40 * time.Millisecond)
	}
	l.kill("b")
	l.settle()
	for p := range simPartitions {
		shows = shows || l.takeTokens(p, "k", 2)
	}
	return shows
}

// stageRepeat drops all replies to the handoffs from a to b, so a repeats these handoffs. b hands the partitions over to c, stops
// seeing c and claims them again. With the bug, a repeated handoff from a makes b their holder.
func stageRepeat(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a")
	l.lose = func(from, _ ring.Member, m *Message) bool { return from == "a" && m.Kind == Handoff }
	l.drop = func(_, to ring.Member, m *Message) bool { return to == "a" && m.Kind == Replicate } // a replica would confirm the handoff
	l.start("b", false)
	l.plantBug(bug)
	l.setMembers("a", "b")
	l.advance(time.Second)
	l.start("c", false)
	l.plantBug(bug)
	three := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}}
	l.sees["b"], l.sees["c"] = three, three
	l.updateView("b")
	l.updateView("c")
	l.advance(time.Second)
	if l.cores["c"].Held() == 0 {
		t.Fatal("c holds nothing, so this scene shows nothing")
	}
	l.sees["b"] = three[:2]
	l.updateView("b")
	for range 10 {
		l.advance(20 * time.Millisecond)
		shows = shows || l.hasTwoHolders()
	}
	return shows
}

// stageLateHandoff delivers a handoff a second time, after the new holder has reset its keys. With the bug, the debts come back.
func stageLateHandoff(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newSpentLab(t, bug, "a")
	b := l.start("b", false)
	l.plantBug(bug)
	var late []byte
	l.lose = func(_, _ ring.Member, m *Message) bool {
		if m.Kind == Handoff {
			late = m.Append(nil)
		}
		return false
	}
	l.setMembers("a", "b")
	l.settle()
	msg, err := ReadMessage(late)
	if err != nil {
		t.Fatal(err)
	}
	p := int(msg.Parts[0].Partition)
	if err := b.Store.Reset(p, "k"); err != nil {
		t.Fatal(err)
	}
	b.Tell(l.now, "a", msg)
	return !l.takeTokens(p, "k", 1)
}

// stageTwoFleets lets two nodes meet that have each founded a fleet. With the bug, a node forgets what the other one has admitted.
func stageTwoFleets(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newLab(t, "a")
	l.spendAll("k")
	l.start("b", true)
	l.setMembers("b")
	l.settle()
	l.plantBug(bug)
	l.setMembers("a", "b")
	l.settle()
	return l.hasTwoHolders() || len(l.lostPartitions("k")) > 0
}

// stageUnadmitted lets three nodes join that reach only one of three members, and ends their hosts. With the bug, they take the
// majority from the members.
func stageUnadmitted(t *testing.T, bug string) (shows bool) {
	t.Helper()
	l := newOldLab(t, "a", "b", "c")
	l.startJoining("d", "e", "f")
	l.plantBug(bug)
	l.drop = func(from, to ring.Member, _ *Message) bool { return min(from, to) < "c" && max(from, to) > "c" }
	l.setMembers("a", "b", "c", "d", "e", "f")
	l.settle()
	l.endHosts("d", "e", "f")
	l.setMembers("a", "b", "c")
	l.settle()
	return l.deciders() != "abc"
}

// hasTwoHolders reports whether two nodes decide on one partition.
func (l *lab) hasTwoHolders() bool {
	for p := range simPartitions {
		holders := 0
		for _, c := range l.cores {
			if c.parts[p].state == holding && c.Decides(l.now) {
				holders++
			}
		}
		if holders > 1 {
			return true
		}
	}
	return false
}

// plantBug plants a bug in all nodes.
func (l *lab) plantBug(bug string) {
	for _, c := range l.cores {
		plantIn(c, bug)
	}
}
