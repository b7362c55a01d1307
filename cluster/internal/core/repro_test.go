package core

import (
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// Random simulation rarely exposes these planted bugs, so each has a scripted reproduction.
func TestBugRepros(t *testing.T) {
	testtier.Slow(t)
	if !hasBugs(t) {
		return
	}
	for bug, repro := range repros() {
		if repro(t, noBug) {
			t.Errorf("the repro of %s fails without it", bug)
		}
		if !repro(t, bug) {
			t.Errorf("the repro of %s does not show it", bug)
		}
	}
}

func repros() map[string]func(t *testing.T, bug string) (shows bool) {
	return map[string]func(t *testing.T, bug string) (shows bool){
		"stale-handoff-counts": reproStale, "release-early": reproRelease, "accept-handoff-again": reproDuplicate,
		"former-heir-forgotten": reproFormerHeir, "joiners-count": reproUnadmitted,
		"changes-lack-lineage": partialReplica{parcel: -1, cost: 1}.repro, "parcels-lack-lineage": partialReplica{parcel: 1}.repro,
		"keeper-unannounced":     reproHiddenHeir,
		"last-replica-forgotten": reproLastReplica,
		"replicas-not-repeated":  reproLostChange, "replicas-stay": reproSpareReplicas, "handoff-loses-loans": reproLease,
		"accept-any-handoff": reproLateHandoff, "held-partitions-unchecked": reproTwoClusters,
		"orphan-from-any-replica": reproPartialReplica, "old-replica-trusted": reproOldReplica, "lost-is-never-held": reproBothLost,
		"gateway-answer-is-vote": reproGatewayResponse, "gateway-answers-beats": reproEarlyHolder,
		"gateways-found-anew":   reproGatewaysAlone,
		"stale-gateway-is-gone": reproStaleGateway, "restart-ends-at-once": reproRestartInSplit,
		"evidence-excuses-all": reproScenario("rejecting-firewall"), "lost-disk-votes": reproScenario("lost-disk"),
		"losses-add-up":       reproScenario("losses-do-not-add-up"),
		"stash-drops-replica": reproSilentHeir, "resignation-unsaved": reproRestartedLeavers, "extension-unsaved": reproRestartedVoters,
		"torn-copy-loaded": reproTornCopy, "merge-undoes-refunds": reproMerge, "merge-keeps-own-rates": reproMerge,
		"merge-keeps-other-rates": reproMerge, "merge-drops-cold-mark": reproMerge, "merge-keeps-later-loss": reproMerge,
		"merge-repeats-steps": reproMerge, "merge-omits-ancestor": reproMerge, "merge-unrecorded": reproMerge,
		"saved-merge-unrecorded": reproMerge,
	}
}

// reproStale has a deposed holder hand stale buckets to unseen joiners. The bug makes them holders too.
func reproStale(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a", "b", "c", "d")
	tc.plantBug(bug)
	tc.split([]ring.Member{"b"}, []ring.Member{"a", "c", "d"})
	tc.advance(2 * time.Second)
	tc.setMembers("a", "c", "d")
	tc.settle()
	tc.drop = nil
	for _, id := range []ring.Member{"e", "f", "g"} {
		tc.start(id, false)
		tc.plantBug(bug)
		all := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1, Draining: true}, {ID: "c", Boot: 1}, {ID: "d", Boot: 1}, {ID: id, Boot: 1}}
		tc.views["b"], tc.views[id] = all, all
		tc.updateView("b")
		tc.updateView(id)
		tc.advance(500 * time.Millisecond)
		shows = shows || tc.hasTwoHolders()
	}
	return shows
}

// reproRelease kills a holder whose new heir got no replicas. The bug loses usage.
func reproRelease(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a", "b")
	tc.plantBug(bug)
	for p := range simPartitions {
		tc.takeTokens(p, "k", 10)
	}
	tc.settle()
	tc.start("0", false) // sorts first, so gets messages first
	tc.plantBug(bug)
	tc.drop = func(_, _ ring.Member, m *Message) bool { return m.Kind == Replicate && m.Parts[0].Chunks > 0 }
	tc.setMembers("a", "b", "0")
	tc.advance(time.Second)
	delete(tc.cores, "b")
	tc.setMembers("a", "0")
	tc.settle()
	for p := range simPartitions {
		shows = shows || tc.takeTokens(p, "k", 1)
	}
	return shows
}

// reproFormerHeir kills a holder before its new heir has a view. The bug loses usage since the join.
func reproFormerHeir(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a", "b")
	tc.plantBug(bug)
	tc.start("0", false)
	tc.plantBug(bug)
	three := []Member{{ID: "0", Boot: 1}, {ID: "a", Boot: 1}, {ID: "b", Boot: 1}}
	for _, id := range []ring.Member{"a", "b"} {
		tc.views[id] = three
		tc.updateView(id)
	}
	for range 3 {
		for p := range simPartitions {
			tc.takeTokens(p, "k", 3)
		}
		tc.advance(40 * time.Millisecond)
	}
	tc.kill("b")
	tc.settle()
	for p := range simPartitions {
		shows = shows || tc.takeTokens(p, "k", 2)
	}
	return shows
}

// reproDuplicate has a retry its handoffs while b passes the partitions to c and reclaims them. The
// bug makes b a second holder.
func reproDuplicate(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a")
	tc.dropReply = func(from, _ ring.Member, m *Message) bool { return from == "a" && m.Kind == Handoff }
	tc.drop = func(_, to ring.Member, m *Message) bool { return to == "a" && m.Kind == Replicate } // a replica would confirm the handoff
	tc.start("b", false)
	tc.plantBug(bug)
	tc.setMembers("a", "b")
	tc.advance(time.Second)
	tc.start("c", false)
	tc.plantBug(bug)
	three := []Member{{ID: "a", Boot: 1}, {ID: "b", Boot: 1}, {ID: "c", Boot: 1}}
	tc.views["b"], tc.views["c"] = three, three
	tc.updateView("b")
	tc.updateView("c")
	tc.advance(time.Second)
	if tc.cores["c"].Held() == 0 {
		t.Fatal("c holds nothing, so this repro shows nothing")
	}
	tc.views["b"] = three[:2]
	tc.updateView("b")
	for range 10 {
		tc.advance(20 * time.Millisecond)
		shows = shows || tc.hasTwoHolders()
	}
	return shows
}

// reproLateHandoff redelivers a handoff after a reset. The bug undoes the reset.
func reproLateHandoff(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newSpentCluster(t, bug, "a")
	b := tc.start("b", false)
	tc.plantBug(bug)
	var late []byte
	tc.dropReply = func(_, _ ring.Member, m *Message) bool {
		if m.Kind == Handoff {
			late = m.Append(nil)
		}
		return false
	}
	tc.setMembers("a", "b")
	tc.settle()
	msg, err := readMessage(late)
	if err != nil {
		t.Fatal(err)
	}
	p := int(msg.Parts[0].Partition)
	if err := b.Store.Reset(p, "k"); err != nil {
		t.Fatal(err)
	}
	b.Receive(tc.now, "a", msg)
	return !tc.takeTokens(p, "k", 1)
}

// reproTwoClusters merges two clusters. The bug loses one's admissions.
func reproTwoClusters(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newTestCluster(t, "a")
	tc.spendAll("k")
	tc.start("b", true)
	tc.setMembers("b")
	tc.settle()
	tc.plantBug(bug)
	tc.setMembers("a", "b")
	tc.settle()
	return tc.hasTwoHolders() || len(tc.lostPartitions("k")) > 0
}

// reproUnadmitted kills three unadmitted joiners. The bug loses the quorum.
func reproUnadmitted(t *testing.T, bug string) (shows bool) {
	t.Helper()
	tc := newBootstrappedCluster(t, "a", "b", "c")
	tc.startJoining("d", "e", "f")
	tc.plantBug(bug)
	tc.drop = func(from, to ring.Member, _ *Message) bool { return min(from, to) < "c" && max(from, to) > "c" }
	tc.setMembers("a", "b", "c", "d", "e", "f")
	tc.settle()
	tc.loseHosts("d", "e", "f")
	tc.setMembers("a", "b", "c")
	tc.settle()
	return tc.servingNodes() != "abc"
}

func (tc *testCluster) hasTwoHolders() bool {
	for p := range simPartitions {
		holders := 0
		for _, c := range tc.cores {
			if c.parts[p].state == holding && c.Decides(tc.now) {
				holders++
			}
		}
		if holders > 1 {
			return true
		}
	}
	return false
}

func (tc *testCluster) plantBug(bug string) {
	for _, c := range tc.cores {
		plantIn(c, bug)
	}
}
