package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/chaos/launch"
)

const startTimeout = 30 * time.Second

type process struct {
	*launch.Process
	read int // number of lines that find has read
}

// startProcess starts a process in its own group, so that Kill also ends its workers.
func startProcess(env []string, path string, args ...string) (*process, error) {
	p, err := launch.Start(launch.Command{Path: path, Args: args, Env: env, Input: true, WholeGroup: true})
	if err != nil {
		return nil, err
	}
	return &process{Process: p}, nil
}

// start starts a process that runs until stopProcesses.
func (c *comparison) start(env []string, path string, args ...string) (*process, error) {
	p, err := startProcess(env, path, args...)
	if err == nil {
		c.processes = append(c.processes, p)
	}
	return p, err
}

// startSelf starts a command of this tool.
func (c *comparison) startSelf(args ...string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return c.start(nil, self, args...)
}

// find waits for the next line that contains the given text, and returns it.
func (p *process) find(ctx context.Context, part string) (line string, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	line, p.read, err = p.Log.FindFrom(ctx, p.read, func(line string) bool { return strings.Contains(line, part) })
	return line, p.Explain(err)
}

// retry calls try until it returns nil or launch.ErrGiveUp, for up to startTimeout.
func retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	err := launch.Poll(ctx, 20*time.Millisecond, try)
	if err == nil || errors.Is(err, launch.ErrGiveUp) {
		return err
	}
	return fmt.Errorf("%w, after %v", err, startTimeout)
}

// requirePrograms returns an error that names all missing programs.
func requirePrograms(names ...string) error {
	var missing []string
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("not on the PATH: %s; see e2e/compare/README.md for how to install them", strings.Join(missing, ", "))
	}
	return nil
}
