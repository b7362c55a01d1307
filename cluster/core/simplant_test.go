package core

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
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
const leaveBug = "leavers-excused"

// pinnedSeeds is the file that has, for each planted bug, a seed whose story shows the bug. A bug that few seeds show has a scene
// in TestStaged instead.
const pinnedSeeds = "testdata/planted-seeds.json"

var (
	plantedSeeds = flag.Uint64("planted-seeds", 600, "how many seeds are tried for each planted bug")
	update       = flag.Bool("update", false, "rewrite the stale seeds in "+pinnedSeeds)
)

// findBug fails unless the story of the bug's pinned seed breaks a promise with the bug, and keeps all promises without it. If the
// simulator has changed and the seed is stale, findBug searches up to plantedSeeds others. The given function runs a seed's story.
func findBug(t *testing.T, bug string, story func(seed uint64, bug string) error) {
	t.Helper()
	var pinned map[string]uint64
	text, err := os.ReadFile(pinnedSeeds)
	if err := errors.Join(err, json.Unmarshal(text, &pinned)); err != nil {
		t.Fatal(err)
	}
	shows := func(seed uint64) bool { return story(seed, bug) != nil && story(seed, noBug) == nil }
	if seed, ok := pinned[bug]; ok && shows(seed) {
		return
	}
	var found atomic.Uint64
	eachSeed(pinned[bug]+1, *plantedSeeds, func(i uint64) bool {
		if shows(i) {
			found.CompareAndSwap(0, i)
		}
		return found.Load() == 0
	})
	switch pinned[bug] = found.Load(); {
	case pinned[bug] == 0:
		t.Errorf("%d seeds do not find %s", *plantedSeeds, bug)
	case !*update:
		t.Errorf("the seed of %s is stale, and seed %d finds it; run: TEST_TIER=long go test ./cluster/core -run Planted -update", bug, pinned[bug])
	default:
		text, err := json.MarshalIndent(pinned, "", "\t")
		if err := errors.Join(err, os.WriteFile(pinnedSeeds, append(text, '\n'), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

// For each planted bug, one of a few hundred clusters breaks a promise. Other tests look for the staged bugs, savedBugs,
// pairBugs, joinBugs, overlapBugs and leaveBug.
func TestPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range slices.Concat(planted.Names(), clientBugs) {
		if scenes()[bug] != nil || slices.Contains(slices.Concat(pairBugs, savedBugs, joinBugs, overlapBugs), bug) || bug == leaveBug {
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
		"-planted", fmt.Sprint("-planted-seeds=", *plantedSeeds), fmt.Sprint("-update=", *update))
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
