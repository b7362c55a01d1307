package commands

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func withFreePorts(args ...string) []string {
	return append([]string{"--http", ":0", "--api", ":0", "--grpc", ":0", "--admin", ":0", "--peer", ":0", "--gossip", ":0"}, args...)
}

// readyLine is the log line with a node's addresses.
type readyLine struct {
	Level, Node                          string
	HTTP, API, GRPC, Admin, Peer, Gossip string
}

// serveNode runs serve, and returns when the node is ready. State is off, unless args set it.
func serveNode(t *testing.T, args ...string) (*runningCommand, readyLine) {
	t.Helper()
	return serveWithEnv(t, []string{"NORIA_STATE_DIR=off"}, args...)
}

// serveWithEnv is serveNode with only the variables in env.
func serveWithEnv(t *testing.T, env []string, args ...string) (*runningCommand, readyLine) {
	t.Helper()
	r := start(t, env, append([]string{"serve"}, withFreePorts(args...)...)...)
	var ready readyLine
	line := r.waitLine(r.err, `"msg":"ready"`)
	if err := json.Unmarshal([]byte(line), &ready); err != nil {
		t.Fatalf("ready line %s: %v", line, err)
	}
	return r, ready
}

func fetch(t *testing.T, url string) (status int, body string) {
	t.Helper()
	res, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(b)
}

// A ready node logs its addresses, serves all ports and exits cleanly on a signal.
func TestServe(t *testing.T) {
	testtier.Realtime(t)
	r, ready := serveNode(t, "--name", "a")
	if ready.Node != "a" || ready.Level != "INFO" || ready.HTTP != "" || ready.Peer == "" || ready.Gossip == "" {
		t.Errorf("ready line is %+v, want the node's name, no gateway and all other addresses", ready)
	}
	if status, body := fetch(t, "http://"+ready.Admin+"/readyz"); status != http.StatusOK {
		t.Errorf("/readyz says %d %s", status, body)
	}
	if status, body := fetch(t, "http://"+ready.API+"/v1/status"); status != http.StatusOK || !strings.Contains(body, `"node":"a"`) {
		t.Errorf("/v1/status says %d %s", status, body)
	}
	for i, want := range []int{cli.StatusOK, cli.StatusOK, cli.StatusFailed} {
		if got, out, errs := runCLI(t, nil, "check", "k", "quota 2", "--node", ready.GRPC); got != want || errs != "" {
			t.Errorf("check %d exits with %d, %q, %q, want %d", i, got, out, errs, want)
		}
	}
	if status, out, errs := runCLI(t, []string{"NORIA_CLIENT_NODE=" + ready.GRPC}, "check", "k", "quota 2",
		"--cost", "0"); status != cli.StatusOK || !strings.Contains(out, "remaining    0") {
		t.Errorf("peeking exits with %d, %q, %q, want 0 and that nothing is left", status, out, errs)
	}
	for line := range strings.Lines(r.err.String()) {
		if !json.Valid([]byte(line)) {
			t.Errorf("log line is not JSON: %s", line)
		}
	}
	r.stop()
	if got := r.wait(); got != cli.StatusOK {
		t.Errorf("serve exits with %d, want %d", got, cli.StatusOK)
	}
	if _, err := net.Dial("tcp", ready.API); err == nil {
		t.Error("the API is still open")
	}
}

// A stopping node fails readiness and finishes in-flight requests.
func TestGracefulStop(t *testing.T) {
	testtier.Realtime(t)
	reached, release := make(chan struct{}), make(chan struct{})
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		close(reached)
		<-release
		_, _ = io.WriteString(w, "done")
	}))
	defer upstream.Close()
	r, ready := serveNode(t, "--upstream", upstream.URL, "--limit", "1/h", "--name", "a")
	response := make(chan string, 1)
	go func() {
		res, err := http.Get("http://" + ready.HTTP + "/slow")
		if err != nil {
			response <- err.Error()
			return
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		response <- res.Status + " " + string(body)
	}()
	<-reached
	if status, body := fetch(t, "http://"+ready.HTTP+"/"); status != http.StatusTooManyRequests {
		t.Errorf("a second request returns %d %s, want 429", status, body)
	}
	r.stop()
	waitFor(t, func() bool {
		status, _ := fetch(t, "http://"+ready.Admin+"/readyz")
		return status == http.StatusServiceUnavailable
	})
	close(release)
	if got := <-response; got != "200 OK done" {
		t.Errorf("the in-flight request got %q, want 200 OK done", got)
	}
	if got := r.wait(); got != cli.StatusOK {
		t.Errorf("serve exits with %d, want %d", got, cli.StatusOK)
	}
}

// An endless stream is cut off by the drain timeout or a second signal.
func TestStopWait(t *testing.T) {
	testtier.Realtime(t)
	reached := make(chan struct{}, 1)
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		reached <- struct{}{}
		<-r.Context().Done()
	}))
	defer upstream.Close()
	for name, c := range map[string]struct {
		wait    string
		signals int
		want    int
	}{
		"in time":       {"300ms", 1, cli.StatusOK},
		"second signal": {"1h", 2, cli.StatusFailed},
	} {
		t.Run(name, func(t *testing.T) {
			r, ready := serveNode(t, "--upstream", upstream.URL, "--drain-timeout", c.wait)
			res, err := http.Get("http://" + ready.HTTP + "/")
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			<-reached
			for range c.signals {
				r.stop()
			}
			if got := r.wait(); got != c.want {
				t.Errorf("serve exits with %d, want %d", got, c.want)
			}
		})
	}
}

// An LLM call outlasts the drain timeout, also on a plain route. A second signal does not wait for it.
func TestStopWaitsForModel(t *testing.T) {
	testtier.Realtime(t)
	for _, isForced := range []bool{false, true} {
		over := make(chan struct{})
		upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).Flush()
			<-over
			_, _ = io.WriteString(w, "done")
		}))
		t.Cleanup(upstream.Close)
		r, ready := serveNode(t, "--upstream", upstream.URL, "--drain-timeout", "1s", "--stream-drain-timeout", "1h")
		res, err := http.Post("http://"+ready.HTTP+"/v1/chat/completions", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.stop()
		r.waitLine(r.err, "waiting for LLM responses")
		if isForced {
			r.stop()
			if r.wait() != cli.StatusFailed {
				t.Error("the second signal did not abort the stop")
			}
			close(over)
			continue
		}
		time.AfterFunc(500*time.Millisecond, func() { close(over) })
		if body, _ := io.ReadAll(res.Body); string(body) != "done" || r.wait() != cli.StatusOK {
			t.Errorf("the response is %q, expected all of it and a clean exit", body)
		}
	}
}

func TestFailedFinalSaveFailsExit(t *testing.T) {
	testtier.Realtime(t)
	dir := t.TempDir()
	r, ready := serveNode(t, "--name", "a", "--state", dir)
	if got, _, errs := runCLI(t, nil, "check", "k", "quota 2", "--node", ready.GRPC); got != cli.StatusOK {
		t.Fatalf("check exits with %d, %s", got, errs)
	}
	if err := os.Rename(dir, t.TempDir()+"/moved"); err != nil { // atomic, because the node is still creating files
		t.Fatal(err)
	}
	r.stop()
	if got, want := r.wait(), "node a: buckets could not be saved: open "+dir; got != cli.StatusFailed ||
		!strings.Contains(r.err.String(), want) {
		t.Errorf("serve exits with %d, want %d and %q", got, cli.StatusFailed, want)
	}
}

func waitFor(t *testing.T, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitTimeout); !ok(); {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting for the condition")
		}
	}
}

// One error names every busy port and its flag.
func TestPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for _, flag := range []string{"api", "grpc", "admin", "http", "peer", "gossip"} {
		status, _, errs := runCLI(t, nil,
			append([]string{"serve"}, withFreePorts("--upstream", "http://127.0.0.1:1", "--"+flag, l.Addr().String())...)...)
		if status != cli.StatusUsage || !strings.Contains(errs, "port "+port+" is in use: --"+flag+" is ") ||
			strings.Count(errs, "\n") != 1 {
			t.Errorf("--%s: serve exits with %d and %q, want %d, the port and the flag", flag, status, errs, cli.StatusUsage)
		}
	}
	status, _, errs := runCLI(t, nil,
		append([]string{"serve"}, withFreePorts("--api", l.Addr().String(), "--gossip", l.Addr().String())...)...)
	if status != cli.StatusUsage || !strings.Contains(errs, "--api is") || !strings.Contains(errs, "--gossip is") {
		t.Errorf("serve exits with %d and %q, want both flags", status, errs)
	}
}

func TestWarnPlaintextPortAndMisspelledEnv(t *testing.T) {
	testtier.Realtime(t)
	env := []string{"NORIA_LISTEN_APY=:1", "NORIA_SERVICE_HOST=10.0.0.1", "NORIA_PORT=tcp://10.0.0.1:80"}
	r := start(t, env, append([]string{"serve"}, withFreePorts("--api", "0.0.0.0:0", "--insecure")...)...)
	r.waitLine(r.err, `"msg":"ready"`)
	if line := r.waitLine(r.err, "without TLS"); !strings.Contains(line, `"api":"`) || strings.Contains(line, `"grpc":"`) {
		t.Errorf("warning is %s, want one about the API alone", line)
	}
	r.waitLine(r.err, "NORIA_LISTEN_APY is not known, did you mean NORIA_LISTEN_API?")
	if log := r.err.String(); strings.Contains(log, "NORIA_SERVICE") || strings.Contains(log, "NORIA_PORT") {
		t.Errorf("the log complains of variables that are not ours:\n%s", log)
	}
}

func TestNoWarningWithTLS(t *testing.T) {
	testtier.Realtime(t)
	s := newSecureDir(t, "a")
	open := withFreePorts("--config", filepath.Join(s.dir, "a.yaml"), "--api", "0.0.0.0:0", "--grpc", "0.0.0.0:0", "--admin", "0.0.0.0:0")
	r := start(t, nil, append([]string{"serve"}, open...)...)
	r.waitLine(r.err, `"msg":"ready"`)
	if log := r.err.String(); strings.Contains(log, "without TLS") {
		t.Errorf("the log warns of a node without TLS:\n%s", log)
	}
}

func TestLabelMismatchIsUsageError(t *testing.T) {
	testtier.Realtime(t)
	_, first := serveNode(t, "--name", "a")
	second := start(t, nil, append([]string{"serve", "--name", "b", "--label", "other", "--join", first.Gossip}, withFreePorts()...)...)
	if got := second.wait(); got != cli.StatusUsage {
		t.Errorf("a node with another label exits with %d, want %d:\n%s", got, cli.StatusUsage, second.err)
	}
}
