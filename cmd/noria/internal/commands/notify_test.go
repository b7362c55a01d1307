package commands

import (
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// listenNotify fakes systemd's notification socket.
func listenNotify(t *testing.T) (socket string, next func() string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return socket, func() string {
		t.Helper()
		b := make([]byte, 200)
		_ = l.SetReadDeadline(time.Now().Add(waitTimeout))
		n, err := l.Read(b)
		if err != nil {
			t.Fatalf("systemd receives nothing: %v", err)
		}
		return string(b[:n])
	}
}

func TestSystemdReadyWatchdogStopping(t *testing.T) {
	testtier.Realtime(t)
	socket, next := listenNotify(t)
	env := []string{"NOTIFY_SOCKET=" + socket, "WATCHDOG_USEC=20000"}
	r := start(t, env, append([]string{"serve"}, withFreePorts()...)...)
	counts := map[string]int{}
	for counts["READY=1"] == 0 || counts["WATCHDOG=1"] < 3 {
		counts[next()]++
	}
	r.stop()
	for counts["STOPPING=1"] == 0 {
		counts[next()]++
	}
	if got := r.wait(); got != cli.StatusOK || counts["READY=1"] != 1 {
		t.Errorf("serve exits with %d, systemd received %v, want one READY=1", got, counts)
	}
}

// A missing socket and another process's watchdog are ignored.
func TestNotifyWithoutSystemd(t *testing.T) {
	testtier.Realtime(t)
	for _, c := range []struct {
		env   map[string]string
		every time.Duration
	}{
		{map[string]string{}, 0},
		{map[string]string{"WATCHDOG_USEC": "30000000"}, 30 * time.Second},
		{map[string]string{"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "7"}, 30 * time.Second},
		{map[string]string{"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "8"}, 0},
		{map[string]string{"WATCHDOG_USEC": "soon"}, 0},
		{map[string]string{"WATCHDOG_USEC": "-1"}, 0},
	} {
		n := server.NewNotifier(c.env, 7, nil)
		if n.Watchdog != c.every {
			t.Errorf("%v: the watchdog interval is %v, want %v", c.env, n.Watchdog, c.every)
		}
		n.Notify("READY=1") // a missing socket is not an error
	}
	r := start(t, []string{"NOTIFY_SOCKET=" + filepath.Join(t.TempDir(), "none")}, append([]string{"serve"}, withFreePorts()...)...)
	r.waitLine(r.err, "cannot notify systemd")
	r.waitLine(r.err, `"msg":"ready"`)
	r.stop()
	if got := r.wait(); got != cli.StatusOK {
		t.Errorf("serve exits with %d, want %d", got, cli.StatusOK)
	}
}

// A stopping node fails readiness but keeps serving, so load balancers can react.
func TestDrainDelay(t *testing.T) {
	testtier.Realtime(t)
	r, ready := serveNode(t, "--drain-delay", "400ms", "--drain-timeout", "10s")
	readyz := func() int {
		res, err := http.Get("http://" + ready.Admin + "/readyz")
		if err != nil {
			return 0
		}
		_ = res.Body.Close()
		return res.StatusCode
	}
	if got := readyz(); got != 200 {
		t.Errorf("/readyz returns %d, want 200", got)
	}
	began := time.Now()
	r.stop()
	waitFor(t, func() bool { return readyz() == 503 })
	res, err := http.Post("http://"+ready.API+"/v1/check", "application/json", strings.NewReader(`{"key":"k","limit":"5/s"}`))
	if err != nil {
		if time.Since(began) < 300*time.Millisecond { // the machine may have stalled for longer
			t.Errorf("a check while readiness is off: %v", err)
		}
	} else {
		if res.StatusCode != http.StatusOK {
			t.Errorf("a check while readiness is off returns %d, want 200", res.StatusCode)
		}
		_ = res.Body.Close()
	}
	if got := r.wait(); got != cli.StatusOK || time.Since(began) < 400*time.Millisecond {
		t.Errorf("serve exits with %d after %v, want %d after 400ms at least", got, time.Since(began), cli.StatusOK)
	}
}

// The drain delay must be shorter than the timeout.
func TestDrainFlags(t *testing.T) {
	for name, c := range map[string]struct {
		args, env []string
		file      string
		want      time.Duration
	}{
		"nothing":    {want: 25 * time.Second},
		"flag":       {args: []string{"--drain-timeout", "7s"}, want: 7 * time.Second},
		"variable":   {env: []string{"NORIA_NODE_DRAIN_TIMEOUT=7s"}, want: 7 * time.Second},
		"field":      {file: "node: {drain_timeout: 7s}", want: 7 * time.Second},
		"field of 0": {file: "node: {drain_timeout: 0s}", want: 0},
	} {
		s, err := parseSettings(t, c.file, c.env, c.args...)
		if err != nil || s.Drain.EffectiveTimeout() != c.want {
			t.Errorf("%s: a stop takes %v at most, %v; want %v", name, s.Drain.EffectiveTimeout(), err, c.want)
		}
	}
	status, _, errs := runCLI(t, nil, append([]string{"serve"}, withFreePorts("--drain-delay", "30s")...)...)
	if status != cli.StatusUsage || !strings.Contains(errs, "--drain-delay is 30s, but must be less than --drain-timeout (25s)") {
		t.Errorf("serve exits with %d and %q, want what is wrong with the delay", status, errs)
	}
}

// An explicit drain timeout bounds the whole stop, unless the stream timeout is set too.
func TestStreamDrainFlag(t *testing.T) {
	for _, c := range []struct {
		args, env, file string
		want            time.Duration
	}{
		{want: 10 * time.Minute},
		{args: "--drain-delay 3s", env: "NORIA_NODE_ZONE=", want: 10 * time.Minute},
		{args: "--drain-timeout 25s"},
		{args: "--stream-drain-timeout 0s"},
		{env: "NORIA_NODE_DRAIN_TIMEOUT=7s"},
		{file: "node: {drain_timeout: 7s}"},
		{args: "--drain-timeout 7s", file: "node: {stream_drain_timeout: 10m}", want: 10 * time.Minute},
	} {
		if s, err := parseSettings(t, c.file, strings.Fields(c.env), strings.Fields(c.args)...); err != nil ||
			s.Drain.StreamTimeout() != c.want {
			t.Errorf("%+v: got %v, %v", c, s.Drain.StreamTimeout(), err)
		}
	}
}
