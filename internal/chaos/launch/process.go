// Package launch manages child processes for the test harness, noria chaos and the comparison. It
// is linked into the product, so it must not depend on test code.
//
// On Linux, the children die with this process.
package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"
)

// A Command describes a process. Only Path is required.
type Command struct {
	Path string
	Args []string
	Name string // for messages; default: Path
	Dir  string // working directory

	// Env adds to this process's environment. Variables that start with NORIA_ are not inherited, so that the user's
	// settings do not affect the process.
	Env []string

	Keep           int       // number of last lines that the log keeps; default: 100
	Stdout, Stderr io.Writer // if not nil, they get the output instead of the log
	Input          bool      // open Process.Stdin
	OwnGroup       bool      // start a process group, so that Ctrl-C does not reach the process

	// WholeGroup is for a shell command. It implies OwnGroup. Signals go to the whole group, and the process counts as
	// running while a child has its output open, for up to a minute.
	WholeGroup bool
}

// A Process is a started Command. Its methods are safe for concurrent use.
type Process struct {
	Name  string
	Log   *Log           // standard output and standard error
	Stdin io.WriteCloser // nil without Command.Input; it is closed when the process ends

	cmd   *exec.Cmd
	ended chan struct{}

	isGroup bool // see Command.WholeGroup
}

// Start starts c. The caller must end the process.
func Start(c Command) (p *Process, err error) {
	cmd := exec.Command(c.Path, c.Args...)
	p = &Process{Name: cmp.Or(c.Name, c.Path), Log: newLog(cmp.Or(c.Keep, 100)), cmd: cmd, ended: make(chan struct{})}
	cmd.Dir = c.Dir
	cmd.Env = append(slices.DeleteFunc(cmd.Environ(), func(e string) bool { return strings.HasPrefix(e, "NORIA_") }), c.Env...)
	cmd.Stdout, cmd.Stderr = cmp.Or[io.Writer](c.Stdout, p.Log), cmp.Or[io.Writer](c.Stderr, p.Log)
	cmd.SysProcAttr = attributes(c.OwnGroup || c.WholeGroup)
	cmd.WaitDelay = 5 * time.Second // a grandchild may hold the output open
	if c.WholeGroup {
		p.isGroup, cmd.WaitDelay = true, time.Minute
	}
	if c.Input {
		p.Stdin, err = cmd.StdinPipe()
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", p.Name, err)
	}
	go func() {
		defer close(p.ended)
		_ = cmd.Wait() // the result is in ProcessState
		p.Log.end()
	}()
	return p, nil
}

// Path returns the path of the program.
func (p *Process) Path() string { return p.cmd.Path }

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Ended returns a channel that is closed once the process has ended and its output is read.
func (p *Process) Ended() <-chan struct{} { return p.ended }

// Alive reports whether the process is still running.
func (p *Process) Alive() bool {
	select {
	case <-p.ended:
		return false
	default:
		return true
	}
}

// Signal sends sig. It is no error if the process has ended already.
func (p *Process) Signal(sig syscall.Signal) error {
	send := p.cmd.Process.Signal
	if p.isGroup && p.Alive() { // the ID of an ended group may be reused
		send = func(os.Signal) error { return signalGroup(p.Pid(), sig) }
	}
	if err := send(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("signal %v to %s: %w", sig, p.Name, err)
	}
	return nil
}

// Pause freezes the process asynchronously, leaving its connections open.
func (p *Process) Pause() error { return p.Signal(sigStop) }

// Resume lets a frozen process continue.
func (p *Process) Resume() error { return p.Signal(sigContinue) }

// Frozen reports whether Pause has taken effect, or the process is gone. Without Linux's /proc it always returns true.
func (p *Process) Frozen() bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid()))
	_, rest, _ := strings.Cut(string(stat), ") ") // the state follows the name, which is in parentheses
	return err != nil || strings.HasPrefix(rest, "T")
}

// Wait waits until the process has ended and returns its exit status, or -1 if a signal ended it.
func (p *Process) Wait(ctx context.Context) (status int, err error) {
	select {
	case <-p.ended:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return -1, fmt.Errorf("%s still runs: %w", p.Name, ctx.Err())
	}
}

// Kill sends SIGKILL and waits for the exit.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL) // the process may have ended already
	<-p.ended
}

// Stop sends SIGTERM, then SIGKILL after grace, and waits for the exit.
func (p *Process) Stop(grace time.Duration) {
	_ = p.Signal(syscall.SIGTERM) // if this fails, the process is killed
	defer time.AfterFunc(grace, p.Kill).Stop()
	<-p.ended
}

// Explain adds the name and the last output of the process to err. It returns nil if err is nil.
func (p *Process) Explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w; %s", p.Name, err, p.Log.Tail(20))
}
