package e2e

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/harness"
)

// A terminal is a shell into which a test types the commands of a page. Variables and jobs last from one command to the next.
type terminal struct {
	t        *testing.T
	ports    map[int]int // by default port
	shell    *exec.Cmd
	keyboard io.Writer
	statuses *bufio.Scanner // has a line for each command that has ended
	outputs  string         // a folder with a file for each command
	entered  int
}

// openTerminal starts a shell in dir, in which the commands of noria use ports in place of the default ones. env adds to
// its environment. The caller must close it.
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
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that all its child processes can be killed with it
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
	return &terminal{t: t, ports: ports, shell: shell, keyboard: keyboard, statuses: bufio.NewScanner(statuses), outputs: t.TempDir()}
}

// enter runs a command, and returns the path of its output and its exit status. A job in the background goes on writing there.
func (term *terminal) enter(command string) (path string, status int) {
	term.t.Helper()
	term.entered++
	path = filepath.Join(term.outputs, strconv.Itoa(term.entered))
	hang := time.AfterFunc(harness.Hang, term.kill)
	defer hang.Stop()
	// The command jobs frees the numbers of jobs that have ended, as a prompt does.
	_, err := fmt.Fprintf(term.keyboard, "{\n%s\n} >%q 2>&1 </dev/null; echo $?; jobs >/dev/null\n", swapPorts(command, term.ports), path)
	if err != nil || !term.statuses.Scan() {
		term.t.Fatalf("%s hangs or ends the shell; it prints\n%s", command, term.read(path))
	}
	if status, err = strconv.Atoi(term.statuses.Text()); err != nil {
		term.t.Fatalf("exit status of %s: %v", command, err)
	}
	return path, status
}

// read returns the output of a command so far.
func (term *terminal) read(path string) string {
	term.t.Helper()
	out, err := os.ReadFile(path)
	if err != nil {
		term.t.Error(err)
	}
	return string(out)
}

// kill kills the shell and its jobs.
func (term *terminal) kill() {
	_ = syscall.Kill(-term.shell.Process.Pid, syscall.SIGKILL) // an error means that all have ended
}

// close ends the shell and its jobs.
func (term *terminal) close() {
	term.kill()
	_ = term.shell.Wait() // it was killed
}
