package core

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/noriahq/noria/internal/testkit/planted"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const noBug = ""

// clientBugs are planted in the simulator's clients. Package planted has the core's.
var clientBugs = []string{
	"redirect-without-end",
	"refuse-early", // a request is rejected while its holder is merely late
	"lease-after-deadline",
	"given-back-and-spent",  // a borrower spends tokens that it has returned
	"returned-after-report", // a borrower puts tokens back that the holder counts as spent
	"given-twice",           // a duplicate refund is applied
	"gift-forgets-loans",    // a refund ignores leases
}

// savedBugs need a restart from saved state.
var savedBugs = []string{"saved-replaces", "saved-not-offered", "saved-ages-twice"}

// pairBugs need simultaneous faults.
var pairBugs = []string{"leaves-with-last-replica", "newcomers-found-anew"}

// leaveBug needs concurrent drains.
const leaveBug = "leavers-excused"

// pinnedSeeds maps each planted bug to a seed that exposes it. Rarely exposed bugs are in
// TestBugRepros instead.
const pinnedSeeds = "testdata/planted-seeds.json"

var (
	plantedSeeds = flag.Uint64("planted-seeds", 600, "how many seeds are tried for each planted bug")
	update       = flag.Bool("update", false, "rewrite golden files, and the stale seeds in "+pinnedSeeds)
)

// findBug requires the pinned seed to fail with the bug and pass without it. If the seed is stale,
// it searches up to plantedSeeds others. It returns the seed.
func findBug(t *testing.T, bug string, simulate func(seed uint64, bug string) error) uint64 {
	t.Helper()
	var pinned map[string]uint64
	text, err := os.ReadFile(pinnedSeeds)
	if err := errors.Join(err, json.Unmarshal(text, &pinned)); err != nil {
		t.Fatal(err)
	}
	shows := func(seed uint64) bool {
		finding := simulate(seed, bug)
		if finding == nil || simulate(seed, noBug) != nil {
			return false
		}
		t.Logf("%s, seed %d: %.120v", bug, seed, finding)
		return true
	}
	if seed, ok := pinned[bug]; ok && shows(seed) {
		return seed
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
		t.Errorf("the seed of %s is stale, and seed %d finds it; run: TEST_TIER=long go test ./cluster/internal/core -run Planted -update",
			bug, pinned[bug])
	default:
		text, err := json.MarshalIndent(pinned, "", "\t")
		if err := errors.Join(err, os.WriteFile(pinnedSeeds, append(text, '\n'), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return pinned[bug]
}

// TestPlanted covers the bugs that need no special scenario.
func TestPlanted(t *testing.T) {
	testtier.Long(t)
	if !hasBugs(t) {
		return
	}
	tables := newTables()
	for _, bug := range slices.Concat(planted.Names(), clientBugs) {
		if repros()[bug] != nil || slices.Contains(slices.Concat(pairBugs, savedBugs, joinBugs, overlapBugs, slowBugs), bug) || bug == leaveBug {
			continue
		}
		seed := findBug(t, bug, func(seed uint64, bug string) error { return newSim(seed, bug, tables).simulate() })
		if strings.HasSuffix(bug, "-bystanders") && seed > defaultSeeds {
			t.Errorf("%s takes seed %d, which the gate does not run", bug, seed)
		}
	}
}

var planting = flag.Bool("planted", false, "this build has the planted bugs: see package planted")

// hasBugs reports whether this build has the planted bugs. If not, it reruns the test in one that
// does, and adopts the result.
func hasBugs(t *testing.T) bool {
	t.Helper()
	if *planting {
		return true
	}
	overlay, err := planted.Overlay(".", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	again := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-timeout=0", "-overlay", overlay,
		"-run", "^"+t.Name()+"$", "-v", ".",
		"-planted", fmt.Sprint("-planted-seeds=", *plantedSeeds), fmt.Sprint("-update=", *update))
	out, err := again.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Errorf("with the planted bugs: %v", err)
	}
	return false
}

// plantIn activates a bug, if this build has them.
func plantIn(c *Core, bug string) {
	if *planting {
		any(c).(interface{ plant(bug string) }).plant(bug)
	}
}
