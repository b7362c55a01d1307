// Package install tests how Noria is built and installed: with make in any directory, with Go from
// a repository, and from the archive of a release.
package install

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The Makefile works in a directory whose path has spaces and brackets, and removes nothing outside of it.
func TestMakeInPathWithSpaces(t *testing.T) {
	testtier.Slow(t)
	home := t.TempDir()
	dir := filepath.Join(home, "my projects (copy)")
	precious := filepath.Join(home, "my", "thesis.txt")
	write(t, precious, "precious")
	copyFile(t, "Makefile", dir)
	built := []string{"bin/noria", "dist/SHA256SUMS", "e2e/artifacts/log"}
	for _, name := range built {
		write(t, filepath.Join(dir, name), "built")
	}
	write(t, filepath.Join(dir, "bucket.test"), "built")

	runMake(t, dir, "clean")
	for _, name := range append(built, "bucket.test") {
		if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("make clean leaves %s: %v", name, err)
		}
	}
	if _, err := os.Stat(precious); err != nil {
		t.Errorf("make clean removes what is not its own: %v", err)
	}

	for _, target := range targets(t, dir) {
		script := runMake(t, dir, "-n", target)
		if strings.Contains(script, home) {
			t.Errorf("make %s names the checkout by its whole path, which may have spaces:\n%s", target, script)
		}
		check := exec.CommandContext(t.Context(), "bash", "-n")
		check.Stdin = strings.NewReader(script)
		if out, err := check.CombinedOutput(); err != nil {
			t.Errorf("make %s runs what bash does not parse: %v, %s\n%s", target, err, out, script)
		}
	}
}

// Tools are installed into the checkout, wherever that is. make run builds and starts the binary, on the given ports.
func TestMakeRuns(t *testing.T) {
	testtier.Slow(t)
	dir := filepath.Join(t.TempDir(), "my projects (copy)")
	copyFile(t, "Makefile", dir)
	script := "#!/bin/bash\n" + `case $1 in
install) echo "installs into $GOBIN" ;;
build) while [[ $1 != -o ]]; do shift; done; printf '#!/bin/bash\necho "runs $*"\n' >"$2"; chmod +x "$2" ;;
esac
`
	write(t, filepath.Join(dir, "go"), script)
	if err := os.Chmod(filepath.Join(dir, "go"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if out, want := runMake(t, dir, "tool-gofumpt", "GO=./go"), "installs into "+filepath.Join(dir, ".tools")+
		"\n"; !strings.HasSuffix(out, want) {
		t.Errorf("make tool-gofumpt prints %q, want %q", out, want)
	}
	if out, want := runMake(t, dir,
		"run", "GO=./go", "BASE_PORT=9080"), "runs fleet --nodes 3 --demo --base-port 9080\n"; !strings.HasSuffix(out, want) {
		t.Errorf("make run prints %q, want %q at its end", out, want)
	}
	if out, want := runMake(t, dir, "run", "GO=./go"), "runs fleet --nodes 3 --demo\n"; !strings.HasSuffix(out, want) {
		t.Errorf("make run prints %q, want %q at its end", out, want)
	}
}

func targets(t *testing.T, dir string) []string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, m := range regexp.MustCompile(`(?m)^\.PHONY: ([a-z0-9-]+)$`).FindAllStringSubmatch(string(b), -1) {
		names = append(names, m[1])
	}
	if !slices.Contains(names, "build") || !slices.Contains(names, "bench") {
		t.Fatalf("the Makefile has the targets %q", names)
	}
	return names
}

func runMake(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "make", args...)
	cmd.Dir = dir
	for _, e := range os.Environ() { // without the flags of a make that runs this test
		if !strings.HasPrefix(e, "MAKE") {
			cmd.Env = append(cmd.Env, e)
		}
	}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("make %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// copyFile copies a file of the repository to dir.
func copyFile(t *testing.T, name, dir string) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root(t), name))
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(dir, name), string(b))
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

func root(t *testing.T) string {
	t.Helper()
	dir, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
