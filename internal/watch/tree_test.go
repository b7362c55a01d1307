package watch_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/watch"
)

// makeTree creates files, directories ("dir/") and symlinks ("name->target").
func makeTree(t *testing.T, all ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, one := range all {
		name, to, link := splitLink(one)
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		switch {
		case link:
			err = errors.Join(err, os.Symlink(to, path))
		case one[len(one)-1] == '/':
			err = errors.Join(err, os.MkdirAll(path, 0o700))
		default:
			err = errors.Join(err, os.WriteFile(path, []byte(name), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func splitLink(s string) (name, to string, link bool) {
	const arrow = "->"
	for i := range len(s) - 1 {
		if s[i:i+2] == arrow {
			return s[:i], s[i+2:], true
		}
	}
	return s, "", false
}

func TestList(t *testing.T) {
	for name, c := range map[string]struct {
		files, ignore, want, left []string
	}{
		"all names": {
			files: []string{"a.yaml", "b", "c.conf", ".d", "e/f/g.yml", "h/"}, want: []string{".d", "a.yaml", "b", "c.conf", "e/f/g.yml"},
		},
		"a ConfigMap": {
			files: []string{"..1/a.yaml", "..data->..1", "a.yaml->..data/a.yaml"}, want: []string{"a.yaml"},
			left: []string{"..1", "..data"},
		},
		"one with a path": {
			files: []string{"..1/t/a.yaml", "..data->..1", "t->..data/t"}, want: []string{"t/a.yaml"}, left: []string{"..1", "..data"},
		},
		"while it switches": {
			files: []string{"..1/a", "..2/a", "..data->..2", "a->..data/a"}, want: []string{"a"}, left: []string{"..1", "..2", "..data"},
		},
		"links inside":        {files: []string{"a", "b->a", "c/d", "e->c"}, want: []string{"a", "c/d"}},
		"links in a circle":   {files: []string{"a/b", "a/up->..", "c->c/d"}, want: nil},
		"an editor's lock":    {files: []string{"a", ".#a->ann@host.1:2"}, want: []string{"a"}, left: []string{".#a"}},
		"two dots and a file": {files: []string{"..a"}, want: []string{"..a"}},
		"left out": {
			files: []string{"a", ".git/b", ".c", "d/x.md", "d/e"}, ignore: []string{".*", "*.md"},
			want: []string{"a", "d/e"}, left: []string{".c", ".git", "d/x.md"},
		},
		"left out by path": {files: []string{"a/b", "b"}, ignore: []string{"a/b"}, want: []string{"b"}, left: []string{"a/b"}},
		"nothing":          {},
	} {
		t.Run(name, func(t *testing.T) {
			dir := makeTree(t, c.files...)
			files, left, err := watch.List(dir, c.ignore...)
			if (err != nil) != (c.want == nil && c.files != nil) {
				t.Fatalf("List: %v", err)
			}
			for _, paths := range [][]string{files, left} {
				for i := range paths {
					paths[i], _ = filepath.Rel(dir, paths[i])
				}
			}
			if diff := cmp.Diff([][]string{c.want, c.left}, [][]string{files, left}); diff != "" {
				t.Errorf("files, and those left out (-want +got):\n%s", diff)
			}
		})
	}
}

// Too many files suggest the wrong directory, so List stops early.
func TestListMany(t *testing.T) {
	var all []string
	for i := range 1001 {
		all = append(all, fmt.Sprintf("%d/", i))
	}
	if _, _, err := watch.List(makeTree(t, all...)); !errors.Is(err, watch.ErrMany) {
		t.Errorf("List of 1001 directories: %v", err)
	}
	if _, _, err := watch.List(filepath.Join(t.TempDir(), "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("List of a directory that is not there: %v", err)
	}
}
