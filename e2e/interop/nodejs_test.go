package interop

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const hangTimeout = 3 * time.Minute

// installTimeout is long because several installers share a new machine.
const installTimeout = 15 * time.Minute

// An outcome is the result of one case, as sdk.cjs prints it.
type outcome struct {
	Answer   map[string]any
	Error    *failure
	Attempts []attempt
}

// A failure is an error as an SDK reports it to its user.
type failure struct {
	Class, Message, Type, Code, Param string
	Status                            int
}

// An attempt is a request that an SDK sent. Times are milliseconds since its process began.
type attempt struct {
	Sent, Answered float64
	Status         int
	Headers        map[string]string
}

// A nodeJS is an installation of Node.js with the SDKs.
type nodeJS struct {
	program string
	dir     string // has node_modules
}

// findNode installs package-lock.json if needed, or skips the test without Node.js.
func findNode(t *testing.T) nodeJS {
	t.Helper()
	program, err := exec.LookPath("node")
	if err != nil {
		testtier.Missing(t, "Node.js is not installed: install node and npm to test what users of the SDKs see; CI has them")
	}
	pkgDir := install(t, "sdks", []string{"package.json", "package-lock.json"}, func(pkgDir string) {
		pkgDir, err := filepath.EvalSymlinks(pkgDir) // npm takes a prefix behind a link for a dependency
		if err != nil {
			t.Fatal(err)
		}
		runWithin(t, installTimeout, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix", pkgDir)
	})
	return nodeJS{program: program, dir: pkgDir}
}

// install returns a directory in .tools for the packages that the files in lists pin. It calls fill
// unless a complete installation exists.
func install(t *testing.T, name string, lists []string, fill func(pkgDir string)) string {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	return installIn(t, filepath.Join(root, ".tools"), name, lists, fill)
}

// installIn is like install, but creates the directory in parent.
func installIn(t *testing.T, parent, name string, lists []string, fill func(pkgDir string)) string {
	t.Helper()
	var all []byte
	var err error
	texts := map[string][]byte{}
	for _, list := range lists {
		if texts[list], err = os.ReadFile(list); err != nil {
			t.Fatal(err)
		}
		all = append(all, texts[list]...)
	}
	sum := sha256.Sum256(all)
	pkgDir := filepath.Join(parent, name+"-"+hex.EncodeToString(sum[:4]))
	defer lockDir(t, pkgDir).Close()
	done := filepath.Join(pkgDir, "installed")
	if _, err := os.Stat(done); err == nil {
		return pkgDir
	}
	for list, text := range texts {
		if err := os.WriteFile(filepath.Join(pkgDir, list), text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("installing what %s names into %s", strings.Join(lists, " and "), pkgDir)
	fill(pkgDir)
	if err := os.WriteFile(done, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	return pkgDir
}

// lockDir creates a directory and locks it against other test processes until the result is closed.
func lockDir(t *testing.T, pkgDir string) *os.File {
	t.Helper()
	if err := os.MkdirAll(pkgDir, 0o755); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(pkgDir)
	if err != nil {
		t.Fatal(err)
	}
	if err := lockFile(f); err != nil {
		t.Fatalf("lock %s: %v", pkgDir, err)
	}
	return f
}

// run runs a program, which must succeed, and returns its output.
func run(t *testing.T, name string, args ...string) []byte {
	t.Helper()
	return runWithin(t, hangTimeout, name, args...)
}

func runWithin(t *testing.T, limit time.Duration, name string, args ...string) []byte {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", name, strings.Join(args, " "), err, stderr.String(), out)
	}
	return out
}

// run runs one case of sdk.cjs with the user's key.
func (n nodeJS) run(t *testing.T, url, key, name string) outcome {
	t.Helper()
	out := run(t, n.program, "sdk.cjs", n.dir, url, key, name)
	var o outcome
	if err := json.NewDecoder(bytes.NewReader(out)).Decode(&o); err != nil {
		t.Fatalf("%s printed %q: %v", name, out, err)
	}
	return o
}
