package harness

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

// A Process is a process that the harness has started. Its methods fail the test instead of returning errors.
type Process struct {
	*launch.Process
	Name string // declared here, because a composite literal cannot set a promoted field
	Log  *Log   // combined standard output and standard error

	t testing.TB
}

// A Log has the output of a process, in lines. It is safe for concurrent use.
type Log struct{ *launch.Log }

// keptLines is the bound of a Log. Tests are too short to reach it.
const keptLines = 1 << 22

// StartProcess starts the noria binary with args, and kills it when the test ends. env adds to the environment.
// Variables that start with NORIA_ are not inherited, so that a developer's settings do not affect tests.
func StartProcess(t testing.TB, name string, env []string, args ...string) *Process {
	t.Helper()
	return startBinary(t, Build(t), name, env, args...)
}

// startBinary is StartProcess with a given binary.
func startBinary(t testing.TB, binary, name string, env []string, args ...string) *Process {
	t.Helper()
	started, err := launch.Start(launch.Command{Name: name, Path: binary, Args: args, Env: env, Keep: keptLines})
	if err != nil {
		t.Fatal(err)
	}
	p := &Process{Process: started, Name: name, Log: &Log{started.Log}, t: t}
	t.Cleanup(p.cleanUp)
	return p
}

// cleanUp kills the process, fails the test if it had crashed, and saves a failed test's log.
func (p *Process) cleanUp() {
	p.Kill()
	if line := p.Log.State().Breakdown; line != "" {
		p.t.Errorf("%s crashed: %s", p.Name, line)
	}
	if p.t.Failed() {
		keepLog(p.t, fmt.Sprintf("%s-%d", p.Name, p.Pid()), p.Log)
	}
}

// Signal sends sig. It does nothing if the process has ended already.
func (p *Process) Signal(sig syscall.Signal) {
	p.t.Helper()
	if err := p.Process.Signal(sig); err != nil {
		p.t.Error(err)
	}
}

// Wait waits until the process has ended and returns its exit status, or -1 if a signal ended it.
func (p *Process) Wait() int {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Hang) // the test's context ends before its cleanups
	defer cancel()
	status, err := p.Process.Wait(ctx)
	if err != nil {
		p.t.Fatal(err)
	}
	return status
}

// Stop sends SIGTERM, as an operator would, and returns the exit status. A node leaves gracefully.
func (p *Process) Stop() int {
	p.t.Helper()
	p.Signal(syscall.SIGTERM)
	return p.Wait()
}

// Pause freezes the process, with its connections open, and waits until that takes effect.
func (p *Process) Pause() {
	p.t.Helper()
	if err := p.Process.Pause(); err != nil {
		p.t.Error(err)
	}
	for deadline := time.Now().Add(Hang); !p.Frozen(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			p.t.Fatalf("%s is not frozen after %v", p.Name, Hang)
		}
	}
}

// Resume lets a frozen process continue.
func (p *Process) Resume() {
	p.t.Helper()
	if err := p.Process.Resume(); err != nil {
		p.t.Error(err)
	}
}

// FindLine waits until the process has written n lines that contain all of parts, and returns the n-th.
func (p *Process) FindLine(n int, parts ...string) string {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.t.Context(), Hang)
	defer cancel()
	found := 0
	line, err := p.Log.Find(ctx, func(line string) bool {
		for _, part := range parts {
			if !strings.Contains(line, part) {
				return false
			}
		}
		found++
		return found == n
	})
	if err != nil {
		p.t.Fatalf("%s has not written %d lines with %q: %v; it wrote\n%s", p.Name, n, parts, err, p.Log)
	}
	return line
}

// A Result is the result of a command that ended by itself.
type Result struct {
	Status         int // exit status
	Stdout, Stderr string
}

// Run runs the noria binary with args until it ends. env adds to the environment.
func Run(t testing.TB, env []string, args ...string) Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Hang)
	defer cancel()
	var stdout, stderr strings.Builder
	p, err := launch.Start(launch.Command{Path: Build(t), Args: args, Env: env, Stdout: &stdout, Stderr: &stderr})
	if err != nil {
		t.Fatal(err)
	}
	status, err := p.Wait(ctx)
	p.Kill()
	if err != nil {
		t.Fatalf("noria %s: %v\n%s%s", strings.Join(args, " "), err, &stdout, &stderr)
	}
	return Result{Status: status, Stdout: stdout.String(), Stderr: stderr.String()}
}
