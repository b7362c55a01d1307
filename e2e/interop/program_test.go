package interop

import (
	"bytes"
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"
)

// A program is a process of other software.
type program struct {
	name  string
	cmd   *exec.Cmd
	out   output
	ended chan struct{} // closed when the process has exited
}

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

// String returns what was written.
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
		t.Skipf("%s is not installed: install the Debian package of that name to test its recipe; CI has it", name)
	}
	return path
}

// build builds the package pkg of the module in the folder module, and returns the path of the program. It skips the test if
// the dependencies cannot be downloaded. The first build takes minutes.
func build(t *testing.T, module, pkg string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), module)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	command := func(args ...string) ([]byte, error) {
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir, cmd.Env = module, append(os.Environ(), "GOWORK=off")
		return cmd.CombinedOutput()
	}
	if out, err := command("mod", "download"); err != nil {
		t.Skipf("the modules that %s needs cannot be downloaded: %v\n%s", module, err, out)
	}
	if out, err := command("build", "-o", path, pkg); err != nil {
		t.Fatalf("build %s: %v\n%s", module, err, out)
	}
	return path
}

// launch starts a program in the folder dir and waits until it accepts connections at addr. The program ends with the test.
func launch(t *testing.T, dir string, env []string, addr, path string, args ...string) *program {
	t.Helper()
	p := &program{name: path, cmd: exec.Command(path, args...), ended: make(chan struct{})}
	p.cmd.Dir = dir
	p.cmd.Env = append(p.cmd.Environ(), env...)
	p.cmd.Stdout, p.cmd.Stderr = &p.out, &p.out
	p.cmd.WaitDelay = 5 * time.Second
	if err := p.cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", path, err)
	}
	go func() {
		defer close(p.ended)
		_ = p.cmd.Wait() // its exit status does not matter
	}()
	t.Cleanup(func() { p.end(t) })
	for deadline := time.Now().Add(hang); ; time.Sleep(10 * time.Millisecond) {
		conn, err := net.Dial("tcp", addr)
		if err == nil {
			_ = conn.Close()
			return p
		}
		select {
		case <-p.ended:
			t.Fatalf("%s ended by itself; it wrote\n%s", path, &p.out)
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s takes no connections at %s; it wrote\n%s", path, addr, &p.out)
		}
	}
}

// end stops p, and logs its output if the test failed.
func (p *program) end(t *testing.T) {
	t.Helper()
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // an error means that the process has exited
	select {
	case <-p.ended:
	case <-time.After(10 * time.Second):
		_ = p.cmd.Process.Kill()
		<-p.ended
	}
	if t.Failed() {
		t.Logf("%s wrote\n%s", p.name, &p.out)
	}
}
