// Package planted builds a test binary with bugs in the product's source, without changing the checkout.
// The variable PLANTED_BUG selects one of them at run time, so one build serves all.
package planted

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// A Bug replaces Old, which File must have once, with Text. In that, OLD stands for Old, and BUG for
// whether the bug is active. Adjacent entries with the same Name are one bug.
type Bug struct {
	Name, File, Old, Text string
	Finding               string // part of the output of the test that finds it
}

// Build compiles the tests of a package into dir, and returns the binary. root is the module's
// directory, to which the package and the bugs' files are relative.
func Build(ctx context.Context, root, pkg, dir string, bugs []Bug) (binary string, err error) {
	overlay, err := writeOverlay(root, dir, bugs)
	if err != nil {
		return "", err
	}
	binary = filepath.Join(dir, "planted.test")
	build := exec.CommandContext(ctx, "go", "test", "-vet=off", "-c", "-overlay", overlay, "-o", binary, "./"+pkg)
	build.Dir = root
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", pkg, err, out)
	}
	return binary, nil
}

// Run runs binary with b active and the given tiers. It returns an error unless that fails with
// b.Finding, or passes if that is "".
func (b Bug) Run(ctx context.Context, binary, tiers string, args ...string) error {
	run := exec.CommandContext(ctx, binary, args...)
	run.Env = append(os.Environ(), "PLANTED_BUG="+b.Name, "TEST_TIER="+tiers)
	out, err := run.CombinedOutput()
	if isFound := err != nil && strings.Contains(string(out), b.Finding); isFound != (b.Finding != "") {
		return fmt.Errorf("bug %s, want the finding %q:\n%s", b.Name, b.Finding, out)
	}
	return nil
}

// IsSame reports whether two entries belong to one bug.
func IsSame(a, b Bug) bool { return a.Name == b.Name }

// writeOverlay returns the file for go build -overlay.
func writeOverlay(root, dir string, bugs []Bug) (string, error) {
	replace := map[string]string{}
	for _, bug := range bugs {
		original, err := filepath.Abs(filepath.Join(root, bug.File))
		if err != nil {
			return "", err
		}
		edited := filepath.Join(dir, strings.ReplaceAll(bug.File, "/", "-"))
		source, err := os.ReadFile(edited)
		if err != nil {
			source, err = os.ReadFile(original)
			source = []byte(strings.Replace(string(source), "import (", "import (\nplantedos \"os\"", 1))
		}
		if n := strings.Count(string(source), bug.Old); err != nil || n != 1 {
			return "", fmt.Errorf("bug %s: %s has %q %d times, expected once: %w", bug.Name, bug.File, bug.Old, n, err)
		}
		text := strings.NewReplacer("OLD", bug.Old, "BUG", `(plantedos.Getenv("PLANTED_BUG") == "`+bug.Name+`")`).Replace(bug.Text)
		if err := os.WriteFile(edited, []byte(strings.Replace(string(source), bug.Old, text, 1)), 0o600); err != nil {
			return "", err
		}
		replace[original] = edited
	}
	content, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, "overlay.json"), os.WriteFile(filepath.Join(dir, "overlay.json"), content, 0o600)
}
