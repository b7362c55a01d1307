package commands

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/middleware"
	"github.com/noriahq/noria/transport/middleware/rules"
	"github.com/noriahq/noria/transport/noria/noriaadmin"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// The commands work with a service that has mounted noriaadmin under a prefix.
func TestEmbeddedAdmin(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	const token = "0123456789abcdef0123456789abcdef"
	embedded, tokens := noriatest.Start(t), filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("admin "+token), 0o600); err != nil {
		t.Fatal(err)
	}
	admin, err := noriaadmin.New(embedded, noriaadmin.Config{Token: token, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	service := httptest.NewServer(http.StripPrefix("/ops/noria", admin))
	defer service.Close()
	named := embedded.NamedLimiter("login", "1/h")
	unnamed, _ := embedded.NewLimiter(limiter.Config{Limit: bucket.MustParseLimit("1/h")})
	named.Allow(t.Context(), "ann")
	unnamed.Allow(t.Context(), "bob")
	keys := []string{limiter.Key("kim", "2001:db8::"), middleware.HashValue("secret"), "2001:db8::"}
	named.Allow(t.Context(), keys[0])
	named.Allow(t.Context(), keys[1])
	if err := named.Block(t.Context(), "2001:db8::7", time.Hour); err != nil || named.Allow(t.Context(), keys[2]) {
		t.Errorf("the block of an address does not apply to its key from ByIP: %v", err)
	}
	for _, c := range []struct {
		command        string
		status         int
		stdout, stderr string
	}{
		{"health --strict", 0, "ready", ""},
		{"status", 0, "node-1 ready", ""},
		{"members", 0, "node-1", ""},
		{"ring ann", 0, "node-1", ""},
		{"members forget nobody --yes", 1, "", "nobody"},
		{"limits reset login --for key=ann", 0, "0 of 1 left", ""},
		{"limits reset bob", 0, "0 of 1 left", ""},
		{"limits reset logon --for key=ann", 0, "Nothing was changed", "had no usage"},
		{"limits reset login --for key.1=kim --for key.2=2001:db8::7", 0, "0 of 1 left", ""},
		{"limits reset login --for key=secret", 0, "0 of 1 left", ""},
		{"limits reset login --for key=2001:db8::7", 0, "done", ""},
		{"limits reset login --for key.2=kim", 2, "", "--for key.1=PART"},
		{"limits reset login --for user=ann", 2, "", "--for key=KEY"},
		{"limits set login --for key=ann 5/h", 2, "", "no other changes"},
		{"usage ann", 1, "", "embedded node does not serve"},
		{"status --admin " + service.URL, 2, "", "not a URL"},
	} {
		var stdout, stderr strings.Builder
		p := &cli.Process{Stdout: &stdout, Stderr: &stderr, Program: "noria"}
		status := p.Run(newRoot(p),
			append(strings.Fields(c.command), "--admin", service.Listener.Addr().String()+"/ops/noria/", "--token-file", tokens))
		if status != c.status || !strings.Contains(stdout.String(), c.stdout) ||
			!strings.Contains(stderr.String(), c.stderr) || c.stderr == "" && stderr.Len() > 0 {
			t.Errorf("got status %d, %q and %q, want %+v", status, &stdout, &stderr, c)
		}
	}
	for _, key := range keys {
		if !named.Allow(t.Context(), key) {
			t.Errorf("%s is rejected after its reset", key)
		}
	}
	if !named.Allow(t.Context(), "ann") || !unnamed.Allow(t.Context(), "bob") {
		t.Error("a bucket is empty after its reset")
	}
}

// The commands for callers work with a service that has mounted Rules.Admin, and apply at its other instances.
func TestEmbeddedPolicyAdmin(t *testing.T) {
	testtier.Realtime(t)
	t.Parallel()
	const token = "0123456789abcdef0123456789abcdef"
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("admin "+token), 0o600); err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	for i, fleet := range noriatest.StartN(t, 2) {
		r, err := rules.OpenBytes(t.Context(), fleet, "noria.yaml", []byte(`
identities: {keys: {}, anonymous: deny}
limits: {user: {key: identity.id, limit: quota 2}}
routes: {api: {limits: [user]}}`))
		if err != nil {
			t.Fatal(err)
		}
		admin, adminErr := r.Admin(token)
		limit, err := middleware.HTTP(middleware.Config{Checker: fleet}, r.StrictLimits)
		if adminErr != nil || err != nil {
			t.Fatal(adminErr, err)
		}
		if i == 0 {
			mux.Handle("/policy/", http.StripPrefix("/policy", admin))
		} else {
			mux.Handle("/", limit(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
		}
	}
	service := httptest.NewServer(mux)
	defer service.Close()
	run := func(command string) string {
		var stdout, stderr strings.Builder
		p := &cli.Process{Stdout: &stdout, Stderr: &stderr, Program: "noria"}
		flags := []string{"--admin", service.Listener.Addr().String() + "/policy", "--token-file", tokens}
		if status := p.Run(newRoot(p), append(strings.Fields(command), flags...)); status != 0 {
			t.Fatalf("%s: status %d, %q and %q", command, status, &stdout, &stderr)
		}
		return stdout.String()
	}
	key := strings.TrimSpace(run("api-keys create --id ann"))
	for _, step := range []struct {
		command, stdout string
		status          int // of the next request
	}{
		{"api-keys list", "ann", 200},
		{"limits list", "", 200},
		{"limits top", "ann", 429},
		{"usage ann", "quota 2", 429},
		{"limits grant user --for identity.id=ann 1 --id t1", "2 of 2 nodes", 200},
		{"limits history", "admin", 429},
		{"api-keys revoke ann", "", 401},
	} {
		stdout := run(step.command)
		q, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/orders", nil), httptest.NewRecorder()
		q.Header.Set("Authorization", "Bearer "+key)
		mux.ServeHTTP(w, q)
		if !strings.Contains(stdout, step.stdout) || w.Code != step.status {
			t.Errorf("got %q and status %d, want %+v", stdout, w.Code, step)
		}
	}
}
