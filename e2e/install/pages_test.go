package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Repository pages use relative links. The release README, which is read elsewhere, uses absolute ones.
func TestLinkTargetsExist(t *testing.T) {
	const repository = "https://github.com/noriahq/noria/blob/main/"
	for page, prefix := range map[string]string{"README.md": "", "CHANGELOG.md": "", "cmd/noria/deploy/release/README.md": repository} {
		b, err := os.ReadFile(filepath.Join(root(t), page))
		if err != nil {
			t.Fatal(err)
		}
		links := 0
		for _, m := range regexp.MustCompile(`\]\(([^)\s]+)\)`).FindAllStringSubmatch(string(b), -1) {
			name, ours := strings.CutPrefix(m[1], prefix)
			if !ours {
				t.Errorf("%s links to %s, want %sPATH", page, m[1], prefix)
				continue
			}
			if strings.Contains(name, "://") {
				continue // a page of another site
			}
			links++
			name, _, _ = strings.Cut(name, "#")
			if _, err := os.Stat(filepath.Join(root(t), name)); err != nil {
				t.Errorf("%s links to %s: %v", page, m[1], err)
			}
		}
		if links == 0 {
			t.Errorf("%s has no links: nothing is checked", page)
		}
	}
}

// The README's line for installing from a checkout gives a binary that works outside of the checkout.
func TestREADMEInstalls(t *testing.T) {
	testtier.Slow(t)
	page, err := os.ReadFile(filepath.Join(root(t), "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	line := regexp.MustCompile("(?s)## Install\n[^`]*```sh\n(.*?)```").FindSubmatch(page)
	if line == nil {
		t.Fatal("the README's section Install does not begin with a command")
	}
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", string(line[1]))
	cmd.Dir, cmd.Env = root(t), append(os.Environ(), "GOBIN="+dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", line[1], err, out)
	}
	smokeTest(t, filepath.Join(dir, "noria"))
}
