package compat_test

import (
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket/testtier"
)

const apidiffPackage = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261121134650-e1094eeca1b5"

// An apidiff runs the command of that name.
type apidiff struct {
	path     string
	cacheKey string // identifies the tool version, Go version and platform, on which export data depends
}

// findAPIDiff skips the test if the command is not installed, and fails it if E2E_APIDIFF is wrong.
func findAPIDiff(t *testing.T) apidiff {
	t.Helper()
	path := os.Getenv("E2E_APIDIFF")
	if path == "" {
		var err error
		if path, err = exec.LookPath("apidiff"); err != nil {
			testtier.Missing(t, "apidiff is not in PATH: run `go install %s`, or set E2E_APIDIFF to its absolute path", apidiffPackage)
		}
	}
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		t.Fatalf("%v: set E2E_APIDIFF to the absolute path of the apidiff binary", err)
	}
	sum := sha256.Sum256([]byte(info.String() + run(t, ".", "go", "env", "GOVERSION", "GOOS", "GOARCH")))
	return apidiff{path: path, cacheKey: fmt.Sprintf("%x", sum[:8])}
}

// export returns the path of a temporary file with the export data of the module in dir.
func (a apidiff) export(t *testing.T, dir string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "api")
	run(t, dir, a.path, "-m", "-w", file, ".")
	return file
}

// exportCommit returns the path of a commit's export data, which it keeps in the user's cache directory.
func (a apidiff) exportCommit(t *testing.T, root, hash string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = t.TempDir()
	}
	file := filepath.Join(cache, "noria-e2e", "api-"+hash+"-"+a.cacheKey)
	if _, err := os.Stat(file); err == nil {
		return file
	}
	dir := t.TempDir()
	run(t, root, "git", "archive", "-o", filepath.Join(dir, "source.tar"), hash)
	run(t, dir, "tar", "-xf", "source.tar")
	// Optimization does not affect the API. Dependencies keep their flags, so they come from the build cache.
	t.Setenv("GOFLAGS", strings.TrimSpace(run(t, root, "go", "env", "GOFLAGS"))+" '-gcflags=-N -l -dwarf=false'")
	data, err := os.ReadFile(a.export(t, dir))
	must(t, err)
	partial := fmt.Sprintf("%s.%d", file, os.Getpid()) // two test processes may export the commit concurrently
	must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(t, os.WriteFile(partial, data, 0o644))
	must(t, os.Rename(partial, file))
	return file
}

// incompatibleChanges compares two export data files, except for internal packages.
func (a apidiff) incompatibleChanges(t *testing.T, before, after string) []string {
	t.Helper()
	return parseReport(run(t, ".", a.path, "-m", "-incompatible", before, after))
}

// parseReport returns the sorted changes in apidiff's output, which has one per line.
func parseReport(report string) (changes []string) {
	for line := range strings.Lines(report) {
		changes = append(changes, strings.TrimPrefix(strings.TrimSpace(line), "- "))
	}
	slices.Sort(changes)
	return slices.Compact(changes)
}

// run runs a command in dir, and returns its standard output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return string(out)
}
