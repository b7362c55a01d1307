package interop

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	launcher "github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A program is a process of other software.
type program struct{ *launcher.Process }

// output collects what a process writes.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer // guarded by mu
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// find returns the path of a program from a Debian package, and skips the test if it is not installed.
func find(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		testtier.Missing(t, "%s is not installed: install the Debian package of that name to test its recipe; CI has it", name)
	}
	return path
}

// build builds pkg in a nested module, which takes minutes the first time. It skips the test if
// downloads fail.
func build(t *testing.T, module, pkg string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), filepath.Base(module))
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	command := func(args ...string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir, cmd.Env = module, append(os.Environ(), "GOWORK=off")
		return cmd.CombinedOutput()
	}
	if out, err := command("mod", "download"); err != nil {
		testtier.Missing(t, "the modules that %s needs cannot be downloaded: %v\n%s", module, err, out)
	}
	if out, err := command("build", "-o", path, pkg); err != nil {
		t.Fatalf("build %s: %v\n%s", module, err, out)
	}
	return path
}

// launch starts a program in the directory dir and waits until it accepts connections at addr. The
// program ends with the test.
func launch(t *testing.T, dir string, env []string, addr, path string, args ...string) *program {
	t.Helper()
	p, err := launcher.Start(launcher.Command{Path: path, Args: args, Dir: dir, Env: env, Keep: 10_000})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Stop(10 * time.Second)
		if t.Failed() {
			t.Logf("%s wrote\n%s", path, p.Log)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	if err := p.WaitPort(ctx, addr); err != nil {
		t.Fatal(err)
	}
	return &program{p}
}
