package e2e

import (
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A node survives SIGHUP, while a demo cluster stops gracefully.
func TestHangup(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // under nohup, children would ignore SIGHUP
	defer signal.Stop(hangups)
	n := harness.Serve(t, "a", nil, nil)
	n.WaitReady()
	n.Signal(syscall.SIGHUP)
	n.FindLine(1, "no files to reload")
	if status := n.Stop(); status != 0 {
		t.Errorf("after SIGHUP and SIGTERM a node ends with %d", status)
	}
	n.FindLine(1, `"msg":"left"`)
	f := harness.StartProcess(t, "fleet", nil, "fleet", "--free-ports")
	f.FindLine(1, "Ctrl-C stops all of them")
	f.Signal(syscall.SIGHUP)
	if status := f.Wait(); status != 0 {
		t.Errorf("after SIGHUP a cluster exits with %d", status)
	}
	f.FindLine(1, "3 nodes stopped")
}

func TestNodeSurvivesClosedLogPipe(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	cmd := exec.Command(harness.Build(t), "serve", "--gossip", ":0", "--peer", ":0", "--api", ":0", "--grpc", ":0", "--admin", ":0")
	cmd.Stderr = write
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = cmd.Process.Kill() }()
	_ = write.Close()
	var output strings.Builder
	for b := make([]byte, 4096); !strings.Contains(output.String(), `"msg":"ready"`); {
		n, err := read.Read(b)
		if err != nil {
			t.Fatalf("no node is ready: %v\n%s", err, output.String())
		}
		output.Write(b[:n])
	}
	_ = read.Close()
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGTERM} { // the node logs both
		if err := cmd.Process.Signal(s); err != nil {
			t.Fatal(err)
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the node ends with %v", err)
	}
}
