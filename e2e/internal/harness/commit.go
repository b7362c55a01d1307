package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// Commit returns the full hash of a commit, or "" if the checkout does not have it or is not a Git checkout.
func Commit(name string) string {
	out, err := git("rev-parse", "--verify", "--quiet", name+"^{commit}")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(out)
}

// Previous returns the newest commit, among HEAD and its first parents, whose binary differs from
// that of the working tree. It compares go.mod and the Go files, except for tests and e2e. It
// returns "" if the checkout has no such history.
func Previous() string {
	out, err := git("log", "--first-parent", "--format=%H", "-n", "50")
	if err != nil {
		return ""
	}
	for hash := range strings.FieldsSeq(out) {
		_, err := git("diff", "--quiet", hash, "--", "*.go", "go.mod", ":!*_test.go", ":!e2e")
		if code := new(exec.ExitError); errors.As(err, &code) && code.ExitCode() == 1 {
			return hash
		}
	}
	return ""
}

func git(args ...string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	cmd := exec.Command("git", args...)
	cmd.Dir = root
	out, err := cmd.Output()
	return string(out), err
}

// commitDir is the cache directory of BuildCommit.
const commitDir = "noria-e2e"

// isOfCommit reports whether binary is from BuildCommit.
func isOfCommit(binary string) bool { return filepath.Base(filepath.Dir(binary)) == commitDir }

// BuildCommit returns the binary of a full commit hash, building it once into the user's cache. It
// never uses the race detector, since only new code is tested for races.
func BuildCommit(t testing.TB, hash string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = t.TempDir()
	}
	binary := filepath.Join(cache, commitDir, "noria-"+hash)
	if _, err := os.Stat(binary); err == nil {
		return binary
	}
	if err := buildCommit(t.TempDir(), hash, binary); err != nil {
		t.Fatalf("build commit %s: %v", hash, err)
	}
	return binary
}

func buildCommit(dir, hash, binary string) error {
	files, err := git("archive", "--format=tar", hash)
	if err != nil {
		return err
	}
	unpack := exec.Command("tar", "-x", "-C", dir)
	unpack.Stdin = strings.NewReader(files)
	if out, err := unpack.CombinedOutput(); err != nil {
		return fmt.Errorf("tar: %w\n%s", err, out)
	}
	if err := os.MkdirAll(filepath.Dir(binary), 0o755); err != nil {
		return err
	}
	made := filepath.Join(dir, "noria.made")
	if err := launch.Build(context.Background(), dir, made, "./cmd/noria"); err != nil {
		return err
	}
	b, err := os.ReadFile(made)
	if err != nil {
		return err
	}
	half := fmt.Sprintf("%s.%d", binary, os.Getpid()) // two tests may build it at the same time
	if err := os.WriteFile(half, b, 0o755); err != nil {
		return err
	}
	return os.Rename(half, binary)
}
