package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Persisting members needs an explicit directory, or the default one and a fixed port.
func TestMembersFile(t *testing.T) {
	home := t.TempDir()
	for _, c := range []struct {
		name, dir, state, home, gossip string
		want                           string
	}{
		{"the user's directory", "", "", home, "127.0.0.1:7946", home},
		{"no directory", "", "", "", "127.0.0.1:7946", ""},
		{"any port", "", "", home, "127.0.0.1:0", ""},
		{"off", "off", "/state", home, "127.0.0.1:7946", ""},
		{"state directory", "", "/state", home, "127.0.0.1:0", "/state"},
		{"state off", "", "off", home, "127.0.0.1:0", ""},
		{"explicit", "/dir", "/state", home, "127.0.0.1:0", "/dir"},
	} {
		s := Settings{Name: "a", Label: "noria"}
		s.MembersDir, s.State.choice, s.Listen[PortGossip] = membersDir{dir: c.dir, Home: c.home}, c.state, c.gossip
		got := ""
		if f := s.MembersFile(); f != "" {
			got = filepath.Dir(f)
		}
		if got != c.want {
			t.Errorf("%s: members are kept in %q, want %q", c.name, got, c.want)
		}
	}
	of := func(name, label, gossip string) string {
		s := Settings{Name: name, Label: label}
		s.MembersDir.Home, s.Listen[PortGossip] = home, gossip
		return s.MembersFile()
	}
	first := of("a", "noria", "127.0.0.1:7946")
	for _, other := range []string{
		of("b", "noria", "127.0.0.1:7946"), of("a", "shop", "127.0.0.1:7946"), of("a", "noria", "127.0.0.1:7956"),
	} {
		if other == first {
			t.Errorf("two nodes have the file %s", first)
		}
	}
}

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
		if got := StateHome(c.env); got != c.want {
			t.Errorf("stateHome(%v) = %q, want %q", c.env, got, c.want)
		}
	}
}

// Only the oldest member files are removed.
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
	if err != nil || len(files) != maxMemberFiles+1 {
		t.Errorf("%d files are left, %v, want %d", len(files), err, maxMemberFiles+1)
	}
	for _, path := range []string{keep, foreign, filepath.Join(dir, "members-000.json")} {
		if _, err := os.Stat(path); err != nil {
			t.Errorf("%v, want it to stay", err)
		}
	}
}
