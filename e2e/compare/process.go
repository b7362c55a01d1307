package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// A process is a process that the tool has started and will end.
type process struct {
	cmd   *exec.Cmd
	stdin io.WriteCloser // closing it asks the process to end
	ended chan struct{}  // closed when the process has ended
	lines chan string    // standard error and standard output

	mu   sync.Mutex
	last []string // last lines, for errors; guarded by mu
}

// startProcess starts a program. It does not pass on variables that start with NORIA_, so that settings of the user do not
// affect the results.
func startProcess(name string, args ...string) (*process, error) {
	p := &process{cmd: exec.Command(name, args...), ended: make(chan struct{}), lines: make(chan string, 64)}
	for _, e := range os.Environ() {
		if !strings.HasPrefix(e, "NORIA_") {
			p.cmd.Env = append(p.cmd.Env, e)
		}
	}
	out, in, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	p.cmd.Stdout, p.cmd.Stderr = in, in
	p.cmd.SysProcAttr = attributes()
	if p.stdin, err = p.cmd.StdinPipe(); err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	go func() {
		p.read(out)
		_ = p.cmd.Wait() // an unexpected end is noticed by find
		close(p.ended)
	}()
	return p, nil
}

// read reads the output of the process until it ends.
func (p *process) read(out io.ReadCloser) {
	defer out.Close()
	defer close(p.lines)
	for scan := bufio.NewScanner(out); scan.Scan(); {
		line := scan.Text()
		p.mu.Lock()
		p.last = append(p.last[max(0, len(p.last)-19):], line)
		p.mu.Unlock()
		p.pushLine(line)
	}
}

// pushLine makes a line available to find. If the queue is full, it drops the oldest line.
func (p *process) pushLine(line string) {
	for {
		select {
		case p.lines <- line:
			return
		default:
		}
		select {
		case <-p.lines:
		default:
		}
	}
}

// pid returns the process ID.
func (p *process) pid() int { return p.cmd.Process.Pid }

// find waits for the first line that contains the given text, and returns it.
func (p *process) find(ctx context.Context, part string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		select {
		case line, ok := <-p.lines:
			if !ok {
				return "", p.complaint("it ended")
			}
			if strings.Contains(line, part) {
				return line, nil
			}
		case <-ctx.Done():
			return "", p.complaint(ctx.Err().Error())
		}
	}
}

// kill ends the process at once and waits for its end. It is for processes whose state is not needed any more.
func (p *process) kill() {
	_ = p.cmd.Process.Kill() // no error matters: the process may have ended already
	<-p.ended
	_ = p.stdin.Close() // as above
}

// complaint returns an error with the last output of the process.
func (p *process) complaint(why string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Errorf("%s: %s; it wrote\n%s", p.cmd.Path, why, strings.Join(p.last, "\n"))
}

// end asks the process to end, kills it after 5 seconds, and waits for its end.
func (p *process) end() {
	_ = p.stdin.Close()                       // a process that has ended has closed it
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // the process may have ended already
	late := time.AfterFunc(5*time.Second, func() { _ = p.cmd.Process.Kill() })
	defer late.Stop()
	<-p.ended
}

// processorTime returns the processor time, in user space and in the kernel, that processes have used so far: this process and,
// only on Linux, those whose IDs are in others.
func processorTime(others []int) (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("getrusage: %w", err)
	}
	sum := time.Duration(u.Utime.Nano() + u.Stime.Nano())
	for _, pid := range others {
		t, err := processorTimeOf(pid)
		if err != nil {
			return 0, err
		}
		sum += t
	}
	return sum, nil
}
