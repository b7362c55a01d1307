package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
)

// A terminal is a shell whose variables and jobs persist between commands.
type terminal struct {
	t        *testing.T
	ports    map[int]int // by default port
	shell    *exec.Cmd
	stdin    io.Writer
	statuses *bufio.Scanner // one line per finished command
	outputs  string         // directory with one file per command
	entered  int
}

// openTerminal starts a shell in dir, with ports replacing the defaults. The caller must close it.
func openTerminal(t *testing.T, dir string, ports map[int]int, env ...string) *terminal {
	t.Helper()
	shell := exec.Command("bash")
	shell.Dir = dir
	shell.Env = append(os.Environ(),
		"CURL_HOME="+dir,
		"PATH="+filepath.Join(dir, "bin")+string(os.PathListSeparator)+os.Getenv("PATH"),
		fmt.Sprintf("NORIA_CLIENT_NODE=127.0.0.1:%d", ports[8081]),
		fmt.Sprintf("NORIA_CLIENT_ADMIN=127.0.0.1:%d", ports[8082]))
	shell.Env = append(shell.Env, env...)
	useOwnGroup(shell)
	keyboard, err := shell.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	statuses, err := shell.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	return &terminal{t: t, ports: ports, shell: shell, stdin: keyboard, statuses: bufio.NewScanner(statuses), outputs: t.TempDir()}
}

// enter runs a command and returns its output file, to which background jobs keep writing.
func (term *terminal) enter(command string) (path string, status int) {
	term.t.Helper()
	term.entered++
	path = filepath.Join(term.outputs, strconv.Itoa(term.entered))
	hang := time.AfterFunc(harness.Hang, term.kill)
	defer hang.Stop()
	// The command jobs frees the numbers of jobs that have ended, as a prompt does.
	_, err := fmt.Fprintf(term.stdin, "{\n%s\n} >%q 2>&1 </dev/null; echo $?; jobs >/dev/null\n", swapPorts(command, term.ports), path)
	if err != nil || !term.statuses.Scan() {
		term.t.Fatalf("%s hangs or ends the shell; it prints\n%s", command, term.read(path))
	}
	if status, err = strconv.Atoi(term.statuses.Text()); err != nil {
		term.t.Fatalf("exit status of %s: %v", command, err)
	}
	return path, status
}

func (term *terminal) read(path string) string {
	term.t.Helper()
	out, err := os.ReadFile(path)
	if err != nil {
		term.t.Error(err)
	}
	return string(out)
}

func (term *terminal) kill() { killGroup(term.shell) }

func (term *terminal) close() {
	term.kill()
	_ = term.shell.Wait() // it was killed
}
