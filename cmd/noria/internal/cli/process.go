// Package cli has what every command of noria needs: its process, flags with their variables, output and exit statuses.
package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
)

// A Process has everything that a command may use of its surroundings, so that tests can replace it.
type Process struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Env            map[string]string
	Stamps         Stamps
	Program        string           // the program's name as the user can type it again
	Signals        <-chan os.Signal // signals to stop, and SIGHUP; may be nil
	Nohup          bool             // the process was started to outlive its terminal
	Hangup         chan struct{}    // receives SIGHUP, for commands that read their files again
	SurvivePipe    func()           // makes the process survive if its output is closed; may be nil
}

// Rereads is the annotation of a command that does not end on SIGHUP. It receives from process.hangup instead.
const Rereads = "noria_rereads"

// Run executes args in p, as a command line of root. The first signal ends the command's context, so that it can stop gracefully. The second one
// makes run return at once. SIGHUP never counts as the second one, because closing a terminal can send it several
// times.
func (p *Process) Run(root *cobra.Command, args []string) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p.Hangup = make(chan struct{}, 1)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		if err := p.prepareCompletion(root); err != nil {
			return p.report(err)
		}
	}
	found, _, err := root.Find(args)
	reads := err == nil && found.Annotations[Rereads] != ""
	root.SetArgs(append([]string{}, args...)) // with nil, cobra would use os.Args
	ended := make(chan error, 1)
	go func() {
		ended <- root.ExecuteContext(ctx)
	}()
	for stopping := false; ; {
		select {
		case err := <-ended:
			return p.report(err)
		case s := <-p.Signals:
			switch {
			case s == syscall.SIGHUP && reads:
				select {
				case p.Hangup <- struct{}{}:
				default: // the command has not handled the last SIGHUP yet
				}
				continue
			case s == syscall.SIGHUP && (p.Nohup || stopping):
				continue
			case stopping:
				return StatusFailed
			}
			stopping = true
			cancel()
		}
	}
}

// SurviveReaders is called by commands that run nodes. A node must leave its cluster in order even if the process
// that reads its log has ended.
func (p *Process) SurviveReaders() {
	if p.SurvivePipe != nil {
		p.SurvivePipe()
	}
}

// Typed returns the shortest way to type the program name: a relative path if it is below the working folder.
func Typed(name string) string {
	here, err := os.Getwd()
	if err != nil || !filepath.IsAbs(name) {
		return name
	}
	physical, _ := filepath.EvalSymlinks(here) // make uses the physical path, without links
	for _, from := range []string{here, physical} {
		if path, err := filepath.Rel(from, name); err == nil && filepath.IsLocal(path) {
			return path
		}
	}
	return name
}

// Environ returns the variables of env by their names. Empty ones count as not set.
func Environ(env []string) map[string]string {
	m := make(map[string]string, len(env))
	for _, e := range env {
		if name, value, ok := strings.Cut(e, "="); ok && value != "" {
			m[name] = value
		}
	}
	return m
}
