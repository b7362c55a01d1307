package gateway_test

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/policy"
)

func echoCredentials(w http.ResponseWriter, r *http.Request) {
	for _, name := range []string{"Authorization", "X-Api-Key", "Api-Key"} {
		for _, v := range r.Header[name] {
			fmt.Fprintf(w, "%s: %s;", name, v)
		}
	}
}

func keyPolicy(t *testing.T, fields, key string) *policy.Policy {
	t.Helper()
	p, err := policy.Parse("noria.yaml", []byte("routes: {r: {upstreams: 'http://up', "+fields+"}}"), map[string]string{"KEY": key})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// The key replaces the client's credential in the provider's header, except in preflights.
func TestUpstreamKeyFromVariable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "routes: {r: {upstreams: 'http://up'}}", hosts{"up": http.HandlerFunc(echoCredentials)})
		for _, c := range []struct{ fields, key, want string }{
			{"upstream_key: {env: KEY}", "sk-1\n", "Authorization: Bearer sk-1;"},
			{"upstream_key: {env: KEY}", "Basic YTpi", "Authorization: Basic YTpi;"},
			{"kind: openai, upstream_key: {env: KEY}", "Bearer sk-1", "Authorization: Bearer sk-1;"},
			{"kind: anthropic, upstream_key: {env: KEY}", "sk-1", "X-Api-Key: sk-1;"},
			{"kind: openai, upstream_key: {env: KEY, header: api-key}", "A_B1==", "Api-Key: A_B1==;"},
		} {
			if err := r.gateway.Use(keyPolicy(t, c.fields, c.key)); err != nil {
				t.Fatal(err)
			}
			if _, got := r.do("GET", "/v1/models", "", "Authorization", "Bearer own"); got != c.want {
				t.Errorf("%s with %q: the upstream gets %q, want %q", c.fields, c.key, got, c.want)
			}
			if _, got := r.do("OPTIONS", "/v1/models", "", "Origin", "https://app", "Access-Control-Request-Method", "GET"); got != "" {
				t.Errorf("%s: a preflight has %q", c.fields, got)
			}
		}
	})
}

func TestPreflightGetsNoAccountKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seen := make(chan string, 2)
		r := newFixture(t, "routes: {r: {upstreams: 'http://up'}}", hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			seen <- r.Method + " " + r.Header.Get("Authorization")
		})})
		p, err := policy.Parse("noria.yaml", []byte("routes: {r: {upstreams: [{url: 'http://up', key: {env: KEY}}]}}"),
			map[string]string{"KEY": "sk-1"})
		if err != nil {
			t.Fatal(err)
		}
		if err := r.gateway.Use(p); err != nil {
			t.Fatal(err)
		}
		r.do("GET", "/", "")
		r.do("OPTIONS", "/", "", "Origin", "https://app", "Access-Control-Request-Method", "GET")
		if got := <-seen + ";" + <-seen; got != "GET Bearer sk-1;OPTIONS " {
			t.Errorf("the upstream got %q, want the key only with the GET", got)
		}
	})
}

// An invalid or missing file keeps the previous key. Each change is logged once, without the key.
func TestUpstreamKeyRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write := func(text string) error { return os.WriteFile(path, []byte(text), 0o600) }
		if err := write("sk-1\n"); err != nil {
			t.Fatal(err)
		}
		r := newFixture(t, fmt.Sprintf("routes:\n  a: {path: /a, %[1]s}\n  b: {path: /b, %[1]s}",
			"upstreams: 'http://up', upstream_key: {file: '"+path+"'}"),
			hosts{"up": http.HandlerFunc(echoCredentials)})
		for i, c := range []struct {
			change func() error
			want   string
		}{
			{func() error { return nil }, "sk-1"},
			{func() error { return write("\ufeffsk-2\r\n") }, "sk-2"},
			{func() error { return write("") }, "sk-2"},
			{func() error { return write("sk-3\nsk-4\n") }, "sk-2"},
			{func() error { return os.Remove(path) }, "sk-2"},
			{func() error { return write("sk-5") }, "sk-5"},
		} {
			if err := c.change(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3100 * time.Millisecond)
			for _, route := range []string{"/a", "/b"} {
				if _, got := r.do("GET", route, ""); got != "Authorization: Bearer "+c.want+";" {
					t.Errorf("after change %d the upstream of %s gets %q, want %s", i, route, got, c.want)
				}
			}
			if log := r.log.String(); strings.Count(log, "file reload") != i || strings.Contains(log, "sk-") {
				t.Errorf("after change %d the log is\n%s", i, log)
			}
		}
	})
}

// Errors name the key's source but never the key.
func TestBadUpstreamKey(t *testing.T) {
	for _, c := range []struct{ source, key, want string }{
		{"env: OTHER", "sk-1", "route r: upstream_key: environment variable OTHER is unset"},
		{"file: gone.key", "", "gone.key: no such file"},
		{"env: KEY", " \n", "environment variable KEY is empty"},
		{"env: KEY", "sk-1\u00a0x", "not printable ASCII"},
		{"env: KEY", `"sk-1"`, "has quotes"},
		{"env: KEY", "export OPENAI_API_KEY=sk-1", "a variable name"},
		{"env: KEY", "$(OPENAI_API_KEY)", "a variable name"},
	} {
		_, err := gateway.New(gateway.Config{Policy: keyPolicy(t, "upstream_key: {"+c.source+"}", c.key), Limiter: new(cluster.Node)})
		if !errors.Is(err, gateway.ErrConfig) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "sk-1") {
			t.Errorf("%s with %q: %v, want %q", c.source, c.key, err, c.want)
		}
	}
}
