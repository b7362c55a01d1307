package commands

import (
	"context"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
)

// A process has everything that a command may use of its surroundings, so that tests can replace it.
type process struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	env            map[string]string
	stamps         Stamps
	program        string           // the program's name as the user can type it again
	signals        <-chan os.Signal // signals to stop, and SIGHUP; may be nil
	nohup          bool             // the process was started to outlive its terminal
	hangup         chan struct{}    // receives SIGHUP, for commands that read their files again
	survivePipe    func()           // makes the process survive if its output is closed; may be nil
}

// rereads is the annotation of a command that does not end on SIGHUP. It receives from process.hangup instead.
const rereads = "noria_rereads"

// Run executes the command line args, which begins with the program's name, and returns the exit status. env has the
// format of os.Environ.
func Run(args []string, stdin io.Reader, stdout, stderr io.Writer, env []string, stamps Stamps) int {
	args = asRatelimit(args)
	program, args := typed(args[0]), args[1:]
	nohup := signal.Ignored(syscall.SIGHUP)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer signal.Stop(signals)
	p := &process{
		stdin: stdin, stdout: stdout, stderr: stderr, env: environ(env), program: program, signals: signals, nohup: nohup, stamps: stamps,
		survivePipe: func() { signal.Ignore(syscall.SIGPIPE) },
	}
	return p.run(args)
}

// run executes args in p. The first signal ends the command's context, so that it can stop gracefully. The second one
// makes run return at once. SIGHUP never counts as the second one, because closing a terminal can send it several
// times.
func (p *process) run(args []string) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p.hangup = make(chan struct{}, 1)
	root := newRoot(p)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		if err := p.prepareCompletion(root); err != nil {
			return p.report(err)
		}
	}
	found, _, err := root.Find(args)
	reads := err == nil && found.Annotations[rereads] != ""
	root.SetArgs(append([]string{}, args...)) // with nil, cobra would use os.Args
	ended := make(chan error, 1)
	go func() {
		ended <- root.ExecuteContext(ctx)
	}()
	for stopping := false; ; {
		select {
		case err := <-ended:
			return p.report(err)
		case s := <-p.signals:
			switch {
			case s == syscall.SIGHUP && reads:
				select {
				case p.hangup <- struct{}{}:
				default: // the command has not handled the last SIGHUP yet
				}
				continue
			case s == syscall.SIGHUP && (p.nohup || stopping):
				continue
			case stopping:
				return statusFailed
			}
			stopping = true
			cancel()
		}
	}
}

// surviveReaders is called by commands that run nodes. A node must leave its cluster in order even if the process
// that reads its log has ended.
func (p *process) surviveReaders() {
	if p.survivePipe != nil {
		p.survivePipe()
	}
}

// typed returns the shortest way to type the program name: a relative path if it is below the working folder.
func typed(name string) string {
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

// environ returns the variables of env by their names. Empty ones count as not set.
func environ(env []string) map[string]string {
	m := make(map[string]string, len(env))
	for _, e := range env {
		if name, value, ok := strings.Cut(e, "="); ok && value != "" {
			m[name] = value
		}
	}
	return m
}
