package e2e

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/planted"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

var soak = flag.Bool("soak", false, "run the tests that take minutes too")

// plantedPlan exposes state loss in handoffs and replicas.
const plantedPlan = `
nodes: 3
clients: 4
keys: 1000
rate: 800
duration: 14s
limits:
- limit: quota 20
- limit: 30/m burst 10
steps:
- at: 6s
  do: join
- at: 9s
  do: kill
  node: b
`

func TestChaosFindsPlantedBugs(t *testing.T) {
	testtier.Long(t)
	dir := t.TempDir()
	plan := filepath.Join(dir, "plan.yaml")
	if err := os.WriteFile(plan, []byte(plantedPlan), 0o600); err != nil {
		t.Fatal(err)
	}
	overlay, err := planted.Overlay("../cluster/internal/core", dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, bug := range []string{"handoff-loses-buckets", "handoff-halves-debt", "no-replicas"} {
		t.Run(bug, func(t *testing.T) {
			binary := filepath.Join(dir, "noria-"+bug)
			build := exec.CommandContext(t.Context(), "go", "build", "-overlay", overlay,
				"-ldflags", "-X github.com/noriahq/noria/cluster/internal/core.plantedBug="+bug, "-o", binary, "../cmd/noria")
			if out, err := build.CombinedOutput(); err != nil {
				t.Fatalf("%v: %v\n%s", build, err, out)
			}
			out, err := exec.CommandContext(t.Context(), binary, "chaos", "--plan", plan).CombinedOutput()
			if err == nil || !strings.Contains(string(out), "too many") {
				t.Errorf("noria chaos with the planted bug %q: %v, want exit status 1 and a limit broken\n%s", bug, err, out)
			}
		})
	}
}
