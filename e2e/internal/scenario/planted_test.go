package scenario

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An edit replaces text that occurs once in a file.
type edit struct{ file, old, text string }

// plantedBugs harm keys that a fault does not touch, or revert fixes for bugs that lie outside the
// core's simulator.
var plantedBugs = map[string][]edit{
	"fault-forgets-other-partition": {{"cluster/internal/core/view.go", "n.changeHolders(now, v)", `n.changeHolders(now, v)
		for p := range n.parts {
			q := &n.parts[p]
			isUnaffected := q.state == holding && n.rings.isTarget(p) && q.replication.get().heir != nil
			if isUnaffected && p%8 == 0 && len(n.voters.Absent(now)) > 0 {
				n.Store.Drop(p)
			}
		}`}},
	"fault-rejects-other-partition": {{"cluster/route.go", "if n.driver.Holds(p) && !needsHold(&req) {", `
		deadline, _ := ctx.Deadline()
		isHurried := n.self.base.Add(n.self.now().Sub(0)+1e9).After(deadline)
		if isHurried && n.driver.Holds(p) && len(n.driver.Absent()) > 0 {
			return bucket.Decision{Degraded: true, Undecided: true}, nil
		}
		if n.driver.Holds(p) && !needsHold(&req) {`}},
	"stop-after-scale-down": { // 0008ce66
		{"cluster/internal/core/internal/quorum/shutdown.go", "len(t.voters) < minVoters && ", ""},
	},
	"rollout-kills-all-holders": { // 202da779
		{"cluster/internal/members/detector.go", "current != nil && !current.Gateway", "false"},
		{"cluster/internal/members/dns.go", "l.isUncapped.Store(true)", ""},
		{"cluster/internal/election/election.go", "e.observeVoters(voters)", ""},
		{"cluster/internal/driver/outage.go", "max(start, o.fencedAt)", "start"},
	},
	"branch-never-ends": {
		{"cluster/internal/core/forks.go", "if len(side.Others) > 0 && ", "if false && "},
	},
	"gateway-counts-voters": {
		{"cluster/internal/driver/standings.go", "hasReported && r.standing == core.Unreported", "hasReported"},
	},
	"late-reset-applies": {
		{"cluster/keywrite.go", "IsConditional: isConditional", "IsConditional: false"},
	},
	"unconfirmed-block-returns": {
		{"bucket/store/ids.go", "p.isBanned() && p.isSyncBlock", "p.isBanned() && false"},
	},
	"retry-repeats-round": {
		{"bucket/store/expired.go", "rs.lapse(i, res)", "rs.remove(i, res)"},
		{"bucket/store/reservations.go", "rs.extras.refunds.lastRound(part, r) + 1", "1"},
	},
}

// pinnedSeeds open with the situation that a planted bug needs, so they find it in any goroutine order.
var pinnedSeeds = map[string]struct {
	seed uint64
	rule Rule
}{
	"branch-never-ends":         {2, MemoryBound},
	"gateway-counts-voters":     {39, Readiness},
	"late-reset-applies":        {8, ForgottenSpend},
	"unconfirmed-block-returns": {87, FalseRejection},
	"retry-repeats-round":       {19, OverAdmission},
}

func TestPlantedBugsApply(t *testing.T) {
	for _, edits := range plantedBugs {
		writeOverlay(t, edits)
	}
}

// Without a pinned seed, the search survives changes to the generator, and unlucky goroutine orders.
func TestGeneratedScriptsFindPlantedBugs(t *testing.T) {
	testtier.Long(t)
	for name, edits := range plantedBugs {
		t.Run(name, func(t *testing.T) {
			first, count := uint64(1), 1000
			pin, isPinned := pinnedSeeds[name]
			if isPinned {
				first, count = pin.seed, 1
			} else if strings.HasPrefix(name, "fault-") {
				count = gateSeeds
			}
			search := exec.Command("go", "test", "-vet=off", "-count=1", "-timeout=30m", "-failfast", "-overlay", writeOverlay(t, edits),
				"-run=^TestGeneratedScripts$", ".", fmt.Sprint("-from=", first), fmt.Sprint("-seeds=", count), "-reduce=0")
			search.Env = append(os.Environ(), "TEST_TIER=slow")
			out, _ := search.CombinedOutput()
			found := regexp.MustCompile(`FAIL: TestGeneratedScripts/(\d+).*\n.* violations in .*\n\s*(.*)`).FindSubmatch(out)
			if found == nil {
				t.Fatalf("no script finds the bug:\n%s", out)
			}
			t.Logf("seed %s: %s", found[1], found[2])
			if !strings.Contains(string(found[2]), string(pin.rule)) {
				t.Errorf("expected the rule %s", pin.rule)
			}
			seed, _ := strconv.ParseUint(string(found[1]), 10, 64)
			if violations := Check(Run(t, Generate(seed), logger(t))); len(violations) > 0 {
				t.Errorf("seed %d fails without the bug too: %v", seed, violations[0])
			}
		})
	}
}

// writeOverlay returns a file for go build -overlay. Each edit must be in a different file.
func writeOverlay(t *testing.T, edits []edit) string {
	dir, replace := t.TempDir(), map[string]string{}
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for i, e := range edits {
		path, _ := filepath.Abs(filepath.Join("..", "..", "..", e.file))
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(source), e.old); n != 1 {
			t.Fatalf("%s has %q %d times, expected once; update plantedBugs", e.file, e.old, n)
		}
		replace[path] = write(fmt.Sprint(i, ".go"), []byte(strings.Replace(string(source), e.old, e.text, 1)))
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": replace})
	return write("overlay.json", overlay)
}
