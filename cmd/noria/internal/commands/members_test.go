package commands

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/door"
	"github.com/noriahq/noria/transport/bearer"
)

// The list shows the missing members, and the command that forgets them.
func TestMembersText(t *testing.T) {
	var b bytes.Buffer
	now := time.Now()
	membersText(cli.Paint(false), adminapi.MembersAnswer{Members: []cluster.Presence{
		{ID: "a", Role: cluster.RoleHolder, Peer: "10.0.0.1:7947", Gossip: "10.0.0.1:7946", State: cluster.PresenceAlive, Since: now, Self: true},
		{ID: "b c", State: cluster.PresenceMissing, Since: now.Add(-time.Minute)},
	}})(&b)
	for _, want := range []string{"(asked)", "1 of 2 members are missing", "noria members forget 'b c'\n"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the list is\n%swant %q in it", b.String(), want)
		}
	}
}

// Only "yes" counts as yes: neither the end of the input nor a longer text.
func TestConfirmed(t *testing.T) {
	for in, want := range map[string]bool{"yes\n": true, " YES \r\n": true, "yes": true, "": false, "y\n": false, "no\nyes\n": false} {
		p := &cli.Process{Stdin: strings.NewReader(in), Stderr: &bytes.Buffer{}}
		if got := confirmed(p, "?"); got != want {
			t.Errorf("%q is taken for %v, want %v", in, got, want)
		}
	}
}

// If there are admin's tokens, forgetting members requires one. Otherwise anybody who reaches the port may do it,
// except for web pages that use DNS rebinding.
func TestForgetIsGuarded(t *testing.T) {
	n := openNode(t, way{})
	p := n.Declared["admin"].(door.HTTP)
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
		k := &door.Lock{Grants: []door.Access{door.Operator}, Admins: c.tokens, NeedsAdmin: c.tokens != nil, OpenToViewers: true, Browsers: true}
		reached := false
		forget := p.Routes[slices.IndexFunc(p.Routes, func(r door.Route) bool { return r.Path == adminapi.PathForget })]
		forget.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true })
		h := handlerOf(t, door.HTTP{Routes: []door.Route{forget}}, k, &n.Host)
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

// Four of eleven members sound like a minority. If they are four of seven holders, the text has to say so.
func TestMissingHoldersAreCounted(t *testing.T) {
	members := make([]cluster.Presence, 11)
	for i := range members {
		members[i] = cluster.Presence{Role: cluster.RoleHolder, State: cluster.PresenceAlive}
		if i < 4 {
			members[i].State = cluster.PresenceMissing
		} else if i >= 7 {
			members[i].Role = cluster.RoleGateway
		}
	}
	if got := missingText(members); !strings.Contains(got, "4 of 11 members") || !strings.Contains(got, "4 of 7 holders") {
		t.Errorf("the text is %q", got)
	}
	if got, want := missingText(members[:7]), "4 of 7 members are missing and count."; got != want {
		t.Errorf("without gateways the text is %q, want %q", got, want)
	}
}
