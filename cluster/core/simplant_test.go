package core

import (
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/cluster/clustertest/planted"
)

// noBug stands for a simulation without a planted bug.
const noBug = ""

// clientBugs are the planted bugs of the simulator's own clients. The planted bugs of the core are in package planted.
var clientBugs = []string{
	"redirect-without-end",  // a request is redirected without end
	"refuse-early",          // a node refuses a request whose holder is late
	"lease-after-deadline",  // a lease is spent after its deadline
	"given-back-and-spent",  // a borrower spends tokens that it has returned
	"returned-after-report", // a borrower puts tokens back that the holder counts as spent
	"given-twice",           // tokens are given back again when the message is repeated
	"gift-forgets-loans",    // tokens are given back as if nothing were lent
}

// savedBugs show only in a fleet that starts again from saved state.
var savedBugs = []string{"saved-replaces", "saved-not-offered", "saved-ages-twice"}

// pairBugs show only when two faults happen at once.
var pairBugs = []string{"leaves-with-last-replica", "newcomers-found-anew"}

// leaveBug shows only when several nodes leave at once.
const leaveBug = "leavers-vote"

// foundBy has, for each planted bug, a seed whose story shows the bug. The search begins with that seed. If the simulator has
// changed and the seed has another story, the search takes longer, but still finds the bug and logs the new seed. A bug
// that few seeds show has a scene in TestStaged instead.
var foundBy = map[string]uint64{
	"changes-lose-request-ids": 2, "decide-during-handoff": 6, "gateways-not-counted": 11, "gateways-vote": 10,
	"gossip-is-believed": 48, "handoff-adds-debts": 35, "handoff-by-sender-clock": 11, "handoff-halves-debt": 2, "handoff-loses-buckets": 2,
	"handoff-loses-request-ids": 1, "handoff-loses-reservations": 10, "handoff-replaces": 3,
	"late-change-replaces": 185, "no-fence": 26, "no-replicas": 3,
	"orphan-without-all": 4, "resume-without-answer": 12, "settled-twice": 21,
	"slots-never-expire": 3,

	"redirect-without-end": 105, "lease-after-deadline": 82, "given-back-and-spent": 4, "returned-after-report": 63, "given-twice": 1,
	"gift-forgets-loans": 1,

	"refuse-early": 9, "replica-misses-refill": 17,

	"saved-replaces": 21, "saved-not-offered": 23, "saved-ages-twice": 4,

	"leaves-with-last-replica": 119, "newcomers-found-anew": 152,

	"joiners-vote": 4,

	leaveBug: 317,
}

var plantedSeeds = flag.Uint64("planted-seeds", plantedMost, "how many seeds are tried for each planted bug")

// findBug tries up to plantedSeeds seeds. It looks for one whose story breaks a promise with the planted bug, and keeps all
// promises without it. The given function runs the story of a seed.
func findBug(t *testing.T, bug string, story func(seed uint64, bug string) error) {
	t.Helper()
	var tried, found atomic.Uint64
	eachSeed(max(foundBy[bug], 1), *plantedSeeds, func(i uint64) bool {
		tried.Add(1)
		err := story(i, bug)
		if err != nil && story(i, noBug) == nil && found.CompareAndSwap(0, i) { // if the story also fails without the bug, TestSim reports that
			t.Logf("%s is found after %d seeds, by seed %d: %.180v", bug, tried.Load(), i, err)
		}
		return found.Load() == 0
	})
	if found.Load() == 0 {
		t.Errorf("%d seeds do not find %s", *plantedSeeds, bug)
	}
}

// For each planted bug, one of a few hundred clusters breaks a promise. Other tests look for the staged bugs, savedBugs,
// pairBugs, joinBugs and leaveBug.
func TestPlanted(t *testing.T) {
	if plantedMost == 0 {
		t.Skip("under the race detector it would take minutes, and finds the same without")
	}
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range slices.Concat(planted.Names(), clientBugs) {
		if scenes()[bug] != nil || slices.Contains(slices.Concat(pairBugs, savedBugs, joinBugs), bug) || bug == leaveBug {
			continue
		}
		findBug(t, bug, func(seed uint64, bug string) error { return newSim(seed, bug, tables).runStory() })
	}
}

var planting = flag.Bool("planted", false, "this build has the planted bugs: see package planted")

// hasBugs reports whether this build of the package has the planted bugs. If not, it makes a build with them, runs the same test
// in that build, and reports the result as this test's result.
func hasBugs(t *testing.T) bool {
	t.Helper()
	if *planting {
		return true
	}
	overlay, err := planted.Overlay(".", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	again := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-timeout=0", "-overlay", overlay, "-run", "^"+t.Name()+"$", "-v", ".",
		"-planted", fmt.Sprint("-planted-seeds=", *plantedSeeds))
	out, err := again.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Errorf("with the planted bugs: %v", err)
	}
	return false
}

// plantIn makes a planted bug active in c. It has no effect in a build without the planted bugs.
func plantIn(c *Core, bug string) {
	if *planting {
		any(c).(interface{ plant(bug string) }).plant(bug)
	}
}
