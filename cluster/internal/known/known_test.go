package known

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/ring"
)

func member(id string) Member {
	return Member{ID: ring.Member(id), Gossip: "10.0.0.1:7946", Peer: "a.example:7947", Seen: time.Unix(1, 0).UTC()}
}

func TestSaveAndLoad(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "directory")
	f := New(filepath.Join(dir, "members"), "a", "noria")
	if got, err := f.Load(); got != nil || err != nil {
		t.Errorf("Load without a file = %v, %v, want nothing", got, err)
	}
	for _, want := range [][]Member{{member("b"), member("ü \"c\"")}, {member("d")}, {}} {
		if err := f.Save(want); err != nil {
			t.Fatal(err)
		}
		got, err := f.Load()
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("Load: %v (-want +got):\n%s", err, diff)
		}
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 1 {
		t.Errorf("the directory has %v, %v, want one file", files, err)
	}
}

func TestSaveCapsMembers(t *testing.T) {
	f := New(filepath.Join(t.TempDir(), "members"), "a", "noria")
	var many []Member
	for i := range 100 {
		m := member(fmt.Sprintf("%03d", i) + strings.Repeat("\u00e4", 62))
		m.Peer = strings.Repeat("h", 250) + ":7947"
		many = append(many, m)
	}
	if err := f.Save(many); err != nil {
		t.Fatal(err)
	}
	got, err := f.Load()
	if diff := cmp.Diff(many[:MaxMembers], got); diff != "" || err != nil {
		t.Errorf("Load: %v (-want +got):\n%s", err, diff)
	}
}

func TestInvalidContentIsRejectedAndReplaced(t *testing.T) {
	path := filepath.Join(t.TempDir(), "members")
	f := New(path, "a", "noria")
	if err := f.Save([]Member{member("b")}); err != nil {
		t.Fatal(err)
	}
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	whole := func(c content) string {
		b, err := json.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"empty":        {"", ErrContent},
		"truncated":    {string(good[:len(good)/2]), ErrContent},
		"foreign text": {"#!/bin/sh\necho hello\n", ErrContent},
		"other JSON":   {`{"a": [1, 2]}`, ErrContent},
		"huge":         {strings.Repeat(" ", 1<<20) + string(good), ErrContent},
		"later format": {whole(content{Format: 2, Node: "a", Label: "noria"}), ErrContent},
		"too many":     {whole(content{Format: 1, Node: "a", Label: "noria", Members: make([]Member, MaxMembers+1)}), ErrContent},
		"no address": {
			whole(content{Format: 1, Node: "a", Label: "noria", Members: []Member{{ID: "b", Gossip: "x", Peer: "y:1"}}}), ErrContent,
		},
		"no name": {
			whole(content{Format: 1, Node: "a", Label: "noria", Members: []Member{{Gossip: "x:1", Peer: "y:1"}}}), ErrContent,
		},
		"other node's":    {whole(content{Format: 1, Node: "b", Label: "noria"}), ErrForeign},
		"other cluster's": {whole(content{Format: 1, Node: "a", Label: "shop"}), ErrForeign},
		"zero-filled":     {strings.Repeat("\x00", len(good)), ErrContent},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
				t.Fatal(err)
			}
			got, err := f.Load()
			if got != nil || !errors.Is(err, c.want) || !strings.Contains(err.Error(), path) {
				t.Errorf("Load = %v, %v, want an error that wraps %q and names the file", got, err, c.want)
			}
			if err := f.Save([]Member{member("b")}); err != nil {
				t.Fatal(err)
			}
			if got, err := f.Load(); len(got) != 1 || err != nil {
				t.Errorf("Load after the next Save = %v, %v, want b", got, err)
			}
		})
	}
}

func TestInvalidPath(t *testing.T) {
	dir := t.TempDir()
	if got, err := New(dir, "a", "noria").Load(); got != nil || err == nil {
		t.Errorf("Load of a directory = %v, %v, want an error", got, err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := New(filepath.Join(file, "members"), "a", "noria").Save(nil); err == nil {
		t.Error("Save below a file succeeds, want an error")
	}
}

// Any content is either rejected or parsed to valid members.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"format":1,"node":"a","label":"noria","members":[{"id":"b","gossip":"10.0.0.1:7946","peer":"x:1"}]}`))
	f.Add([]byte(`{`))
	f.Fuzz(func(t *testing.T, b []byte) {
		members, err := New("members", "a", "noria").parse(b)
		if err != nil && members != nil {
			t.Errorf("parse returns %v with %v", members, err)
		}
		for _, m := range members {
			if m.check() != nil {
				t.Errorf("parse returns the member %+v", m)
			}
		}
	})
}
