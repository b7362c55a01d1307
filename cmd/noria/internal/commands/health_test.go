package commands

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestHealthExitStatus(t *testing.T) {
	testtier.Realtime(t)
	r, ready := serveNode(t, "--name", "a")
	for _, c := range []struct {
		args []string
		want string
	}{
		{nil, "ready: a, one of 1 in noria"},
		{[]string{"--live"}, "ok"},
		{[]string{"--output", "json"}, `{"healthy":true,"says":"ready: a, one of 1 in noria"}`},
	} {
		args := append([]string{"health", "--admin", ready.Admin}, c.args...)
		if status, out, errs := runCLI(t, nil, args...); status != cli.StatusOK || strings.TrimSpace(out) != c.want {
			t.Errorf("%q exits with %d, %q, %q, want 0 and %q", args, status, out, errs, c.want)
		}
	}
	if status, _, _ := runCLI(t, []string{"NORIA_CLIENT_ADMIN=" + ready.Admin}, "health"); status != cli.StatusOK {
		t.Errorf("health by the environment's address exits with %d, want 0", status)
	}
	if status, _, errs := runCLI(t, nil, "health", "--admin", ready.GRPC); status != cli.StatusUnreachable {
		t.Errorf("health of the gRPC port exits with %d, %q, want %d", status, errs, cli.StatusUnreachable)
	}
	r.stop()
	r.wait()
	if status, _, errs := runCLI(t, nil, "health", "--admin", ready.Admin); status != cli.StatusUnreachable ||
		!strings.Contains(errs, "refused") {
		t.Errorf("health of a node that is gone exits with %d, %q, want %d", status, errs, cli.StatusUnreachable)
	}
}

// A node without quorum is ready, except with --strict.
func TestHealthStrict(t *testing.T) {
	page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/readyz" && r.URL.Query().Has("strict") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer page.Close()
	addr := page.Listener.Addr().String()
	for _, c := range []struct {
		flags []string
		want  int
	}{{nil, cli.StatusOK}, {[]string{"--strict"}, cli.StatusFailed}, {[]string{"--strict", "--live"}, cli.StatusUsage}} {
		if status, _, errs := runCLI(t, nil, append([]string{"health", "--admin", addr}, c.flags...)...); status != c.want {
			t.Errorf("health %v exits with %d, %q, want %d", c.flags, status, errs, c.want)
		}
	}
}

// health detects TLS and fails for a node that is not ready.
func TestHealthTLS(t *testing.T) {
	notYet := http.NewServeMux()
	notYet.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "not ready: a: nobody answers", http.StatusServiceUnavailable)
	})
	plain, secret := httptest.NewServer(notYet), httptest.NewTLSServer(notYet)
	defer plain.Close()
	defer secret.Close()
	for _, s := range []*httptest.Server{plain, secret} {
		addr := s.Listener.Addr().String()
		if status, out, errs := runCLI(t, nil, "health", "--admin", addr); status != cli.StatusFailed ||
			out != "not ready: a: nobody answers\n" || errs != "" {
			t.Errorf("health at %s exits with %d, %q, %q, want %d and what the node says", s.URL, status, out, errs, cli.StatusFailed)
		}
	}
	other := httptest.NewServer(http.NotFoundHandler())
	defer other.Close()
	if status, _, errs := runCLI(t, nil, "health", "--admin", other.Listener.Addr().String()); status != cli.StatusUnreachable ||
		!strings.Contains(errs, "not a node's admin port") {
		t.Errorf("health of something else exits with %d, %q, want %d", status, errs, cli.StatusUnreachable)
	}
}

func TestForgetWarnsAboutSpend(t *testing.T) {
	admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"forgotten":["b"]}`))
	}))
	defer admin.Close()
	status, out, errs := runCLI(t, nil, "members", "forget", "b", "--admin", admin.Listener.Addr().String())
	if status != cli.StatusOK || out != "forgotten: b\n" || !strings.Contains(errs, "becomes unknown") {
		t.Errorf("members forget exits with %d, %q, %q", status, out, errs)
	}
}

// An unfinished secret rollout is a warning in the status, and leaves the node healthy.
func TestSecretModeWarning(t *testing.T) {
	testtier.Realtime(t)
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(strings.Repeat("ab", 16)), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, mode := range []string{"accept", "use", "require"} {
		_, ready := serveNode(t, "--secret-file", file, "--secret-mode", mode)
		if status, out, _ := runCLI(t, nil, "status", "--node", ready.GRPC); status != cli.StatusOK ||
			strings.Contains(out, "--secret-mode") == (mode == "require") {
			t.Errorf("%s: status exits with %d, %s", mode, status, out)
		}
		if status, out, _ := runCLI(t, nil, "health", "--strict", "--admin", ready.Admin); status != cli.StatusOK {
			t.Errorf("%s: health exits with %d, %s", mode, status, out)
		}
	}
}
