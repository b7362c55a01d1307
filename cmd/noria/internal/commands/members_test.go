package commands

import (
	"bytes"
	"fmt"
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
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/bearer"
)

// A node saves the list of members only if it has a folder for it, and a fixed address at which other nodes can find
// it again.
func TestMembersFile(t *testing.T) {
	home := t.TempDir()
	for _, c := range []struct {
		name, dir, state, home, gossip string
		want                           string
	}{
		{"the user's folder", "", "", home, "127.0.0.1:7946", home},
		{"no folder", "", "", "", "127.0.0.1:7946", ""},
		{"any port", "", "", home, "127.0.0.1:0", ""},
		{"off", "off", "/state", home, "127.0.0.1:7946", ""},
		{"that of the buckets", "", "/state", home, "127.0.0.1:0", "/state"},
		{"said", "/dir", "/state", home, "127.0.0.1:0", "/dir"},
	} {
		s := settings{name: "a", label: "noria"}
		s.remembered, s.saves.dir, s.listen[portGossip] = remembered{dir: c.dir, home: c.home}, c.state, c.gossip
		got := ""
		if f := s.membersFile(); f != nil {
			got = filepath.Dir(f.Path())
		}
		if got != c.want {
			t.Errorf("%s: members are kept in %q, want %q", c.name, got, c.want)
		}
	}
	of := func(name, label, gossip string) string {
		s := settings{name: name, label: label}
		s.remembered.home, s.listen[portGossip] = home, gossip
		return s.membersFile().Path()
	}
	first := of("a", "noria", "127.0.0.1:7946")
	for _, other := range []string{of("b", "noria", "127.0.0.1:7946"), of("a", "shop", "127.0.0.1:7946"), of("a", "noria", "127.0.0.1:7956")} {
		if other == first {
			t.Errorf("two nodes have the file %s", first)
		}
	}
}

// The path of the user's folder comes from the environment.
func TestStateHome(t *testing.T) {
	for _, c := range []struct {
		env  map[string]string
		want string
	}{
		{map[string]string{"XDG_STATE_HOME": "/x", "HOME": "/home/me"}, "/x/noria"},
		{map[string]string{"XDG_STATE_HOME": "x", "HOME": "/home/me"}, "/home/me/.local/state/noria"},
		{map[string]string{"HOME": "me"}, ""},
		{nil, ""},
	} {
		if got := stateHome(c.env); got != c.want {
			t.Errorf("stateHome(%v) = %q, want %q", c.env, got, c.want)
		}
	}
}

// The folder does not grow forever: the oldest files of members are removed, and no other files.
func TestPruneMembers(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a[b]*")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	write := func(name string, age time.Duration) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		at := time.Now().Add(-age)
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for i := range 100 {
		write(fmt.Sprintf("members-%03d.json", i), time.Duration(i)*time.Minute)
	}
	keep, foreign := write("members-keep.json", 1000*time.Hour), write("notes.txt", 10000*time.Hour)
	pruneMembers(dir, keep)
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != membersMost+1 {
		t.Errorf("%d files are left, %v, want %d", len(files), err, membersMost+1)
	}
	for _, path := range []string{keep, foreign, filepath.Join(dir, "members-000.json")} {
		if _, err := os.Stat(path); err != nil {
			t.Errorf("%v, want it to stay", err)
		}
	}
}

// The list shows the missing members, and the command that forgets them.
func TestMembersText(t *testing.T) {
	var b bytes.Buffer
	now := time.Now()
	membersText(cli.Paint(false), membersAnswer{Members: []cluster.Presence{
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
	p := n.declared["admin"].(HTTP)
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
		k := &Lock{Grants: []Access{Operator}, Admins: c.tokens, NeedsAdmin: c.tokens != nil, OpenToViewers: true, Browsers: true}
		reached := false
		forget := p.Routes[slices.IndexFunc(p.Routes, func(r Route) bool { return r.Path == pathForget })]
		forget.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached = true })
		h := handlerOf(t, HTTP{Routes: []Route{forget}}, k, &n.host)
		r := httptest.NewRequest(http.MethodPost, "http://"+c.host+pathForget, strings.NewReader("{}"))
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
