package commands

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Forgetting members needs an admin token if any exist. Otherwise, only DNS rebinding is blocked.
func TestForgetAuthorization(t *testing.T) {
	testtier.SkipUnderRace(t)
	n := openNode(t, authMode{})
	p := n.Declared["admin"].(listener.HTTP)
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("ops 0123456789abcdef0123456789abcdef\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	guarded, err := bearer.New(tokens, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name         string
		tokens       *bearer.Tokens
		from, host   string
		token        string
		wantAccepted bool
	}{
		{"no tokens, this machine", nil, "127.0.0.1:5000", "127.9.0.1:8082", "", true},
		{"no tokens, a page", nil, "127.0.0.1:5000", "evil.example:8082", "", false},
		{"no tokens, another machine", nil, "10.0.0.9:5000", "10.0.0.1:8082", "", true},
		{"tokens, none shown", guarded, "127.0.0.1:5000", "127.0.0.1:8082", "", false},
		{"tokens, one shown", guarded, "10.0.0.9:5000", "10.0.0.1:8082", "0123456789abcdef0123456789abcdef", true},
	} {
		k := &listener.Guard{
			Grants: []listener.Access{listener.Operator}, Admins: c.tokens, NeedsAdmin: c.tokens != nil,
			OpenToViewers: true, Browsers: true,
		}
		reached := false
		forget := p.Routes[slices.IndexFunc(p.Routes, func(r listener.Route) bool { return r.Path == adminapi.PathForget })]
		forget.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true })
		h := handlerOf(t, listener.HTTP{Routes: []listener.Route{forget}}, k, &n.Host)
		r := httptest.NewRequest(http.MethodPost, "http://"+c.host+adminapi.PathForget, strings.NewReader("{}"))
		r.RemoteAddr = c.from
		if c.token != "" {
			r.Header.Set("Authorization", "Bearer "+c.token)
		}
		h.ServeHTTP(httptest.NewRecorder(), r)
		if reached != c.wantAccepted {
			t.Errorf("%s: let through %v, want %v", c.name, reached, c.wantAccepted)
		}
	}
}
