package commands

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// runCLI runs a command to completion.
func runCLI(t *testing.T, env []string, args ...string) (status int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	p := &cli.Process{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errs, Env: cli.Environ(env)}
	status = p.Run(newRoot(p), args)
	return status, out.String(), errs.String()
}

type runningCommand struct {
	t        *testing.T
	out, err *lineBuffer
	signals  chan os.Signal
	ended    chan struct{}
	status   int // valid after ended is closed
}

// start runs a command until the test ends.
func start(t *testing.T, env []string, args ...string) *runningCommand {
	t.Helper()
	return launch(t, &cli.Process{Env: cli.Environ(env)}, args...)
}

// launch is start with a custom process.
func launch(t *testing.T, p *cli.Process, args ...string) *runningCommand {
	t.Helper()
	r := &runningCommand{t: t, out: newLineBuffer(), err: newLineBuffer(), signals: make(chan os.Signal, 2), ended: make(chan struct{})}
	p.Stdin, p.Stdout, p.Stderr, p.Program, p.Signals = strings.NewReader(""), r.out, r.err, "noria", r.signals
	go func() {
		defer close(r.ended)
		r.status = p.Run(newRoot(p), args)
	}()
	t.Cleanup(func() {
		r.stop()
		r.wait()
		if t.Failed() {
			t.Logf("%s: stdout:\n%s\nstderr:\n%s", args, r.out, r.err)
		}
	})
	return r
}

// stop sends SIGTERM.
func (r *runningCommand) stop() {
	select {
	case r.signals <- syscall.SIGTERM:
	case <-r.ended:
	}
}

// waitTimeout bounds waits for events that should be immediate.
const waitTimeout = 30 * time.Second

// wait returns the exit status.
func (r *runningCommand) wait() int {
	r.t.Helper()
	select {
	case <-r.ended:
	case <-time.After(waitTimeout):
		r.t.Fatalf("the command does not end; stdout:\n%s\nstderr:\n%s", r.out, r.err)
	}
	return r.status
}

// waitLine returns the first line of l that contains text.
func (r *runningCommand) waitLine(l *lineBuffer, text string) string {
	r.t.Helper()
	for deadline := time.After(waitTimeout); ; {
		line, changed := l.find(text)
		if line != "" {
			return line
		}
		select {
		case <-changed:
		case <-r.ended:
			if line, _ := l.find(text); line != "" {
				return line
			}
			r.t.Fatalf("the command ended with %d and no line with %q; stdout:\n%s\nstderr:\n%s", r.status, text, r.out, r.err)
		case <-deadline:
			r.t.Fatalf("no line with %q; stdout:\n%s\nstderr:\n%s", text, r.out, r.err)
		}
	}
}

// A lineBuffer records output. It is safe for concurrent use.
type lineBuffer struct {
	mu      sync.Mutex
	text    strings.Builder // guarded by mu
	changed chan struct{}   // closed and replaced at each write; guarded by mu
}

func newLineBuffer() *lineBuffer { return &lineBuffer{changed: make(chan struct{})} }

func (l *lineBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(b)
	close(l.changed)
	l.changed = make(chan struct{})
	return len(b), nil
}

func (l *lineBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// find returns the first complete line containing text, or "", and a channel closed by the next write.
func (l *lineBuffer) find(text string) (line string, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for s := range strings.Lines(l.text.String()) {
		if strings.HasSuffix(s, "\n") && strings.Contains(s, text) {
			return strings.TrimSuffix(s, "\n"), l.changed
		}
	}
	return "", l.changed
}

func TestSecondSignalAborts(t *testing.T) {
	r, w := io.Pipe() // nobody reads, so printing the help blocks
	defer r.Close()
	signals := make(chan os.Signal, 2)
	signals <- os.Interrupt
	signals <- os.Interrupt
	p := &cli.Process{Stdin: strings.NewReader(""), Stdout: w, Stderr: io.Discard, Signals: signals}
	if got := p.Run(newRoot(p), []string{"version"}); got != cli.StatusFailed {
		t.Errorf("two signals end with status %d, want %d", got, cli.StatusFailed)
	}
}

// SIGHUP reloads files and never stops a node.
func TestHangupServe(t *testing.T) {
	testtier.Realtime(t)
	r, ready := serveNode(t)
	r.signals <- syscall.SIGHUP
	r.waitLine(r.err, "no files to reload")
	if status, _ := fetch(t, "http://"+ready.Admin+"/readyz"); status != 200 {
		t.Errorf("after SIGHUP /readyz says %d", status)
	}

	dir := t.TempDir()
	tokens, policy := filepath.Join(dir, "api.tokens"), filepath.Join(dir, "noria.yaml")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(tokens, "app aaaaaaaaaaaaaaaaaaaaaaaa\n")
	write(policy, "limits:\n  user: {key: client.ip, limit: 5/h}\nroutes:\n  web: {path: /, limits: [user]}\n")
	r, ready = serveNode(t, "--api-token-file", tokens, "--config", policy)
	write(tokens, "app short\n")
	r.signals <- syscall.SIGHUP
	r.waitLine(r.err, "token reload failed; keeping the previous tokens")
	line := r.waitLine(r.err, "SIGHUP: files reloaded")
	if !strings.Contains(line, `"files":["`+tokens+`","`+policy+`"]`) || !strings.Contains(line, `"refused":["`+tokens+`"]`) {
		t.Errorf("the log names other files: %s", line)
	}
	if got, _, errs := runCLI(t, []string{"NORIA_CLIENT_TOKEN=aaaaaaaaaaaaaaaaaaaaaaaa"},
		"health", "--admin", ready.Admin); got != cli.StatusOK {
		t.Errorf("health exits with %d, %q", got, errs)
	}
}

// A closing terminal may send several SIGHUPs. noria fleet stops gracefully, unless under nohup.
func TestHangupFleet(t *testing.T) {
	testtier.Realtime(t)
	r := start(t, nil, "fleet", "--free-ports")
	r.waitLine(r.out, "node-3")
	r.signals <- syscall.SIGHUP
	r.signals <- syscall.SIGHUP
	if got := r.wait(); got != cli.StatusOK || !strings.Contains(r.out.String(), "3 nodes stopped.") {
		t.Errorf("fleet exits with %d", got)
	}

	r = launch(t, &cli.Process{Nohup: true}, "fleet", "--free-ports")
	r.waitLine(r.out, "node-3")
	r.signals <- syscall.SIGHUP
	r.signals <- syscall.SIGTERM // must not count as the second signal
	if got := r.wait(); got != cli.StatusOK {
		t.Errorf("fleet with nohup exits with %d", got)
	}
}

func TestShortPathFollowsSymlinks(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "bin", "noria")
	for _, here := range []string{dir, link} {
		t.Chdir(here)
		if got, want := cli.ShortPath(program), filepath.Join("bin", "noria"); got != want {
			t.Errorf("in %s the path is %q, want %q", here, got, want)
		}
	}
	t.Chdir(t.TempDir())
	if got := cli.ShortPath(program); got != program {
		t.Errorf("elsewhere the path is %q, want %q", got, program)
	}
}
