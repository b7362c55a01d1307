package watch

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// ErrMany means that a directory has too many files.
var ErrMany = errors.New("too many files")

// NewTree is NewListed for all files under dir; see List.
func NewTree(maxBytes int64, use func(paths []string, contents [][]byte) error, dir string, ignore ...string) *Files {
	return NewListed(maxBytes, use, func() ([]string, error) {
		paths, _, err := List(dir, ignore...)
		return paths, err
	})
}

// NewListed watches the changing paths that list returns, up to maxBytes each. use receives the
// paths and contents, which may be empty.
func NewListed(maxBytes int64, use func(paths []string, contents [][]byte) error, list func() ([]string, error)) *Files {
	f := &Files{maxBytes: maxBytes, list: list}
	f.use = func(contents [][]byte) error { return use(f.last.paths, contents) }
	return f
}

// List returns the sorted paths of the files under dir, and of the skipped entries. It skips names
// and relative paths that match ignore (see path.Match), and directories starting with "..", which
// hold Kubernetes volume versions. It follows symlinks and returns each file once. Errors wrap
// ErrMany beyond 1,000 files.
func List(dir string, ignore ...string) (files, skipped []string, err error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, nil, err
	}
	t := tree{dir: dir, ignore: ignore, seen: map[string]bool{resolved: true}}
	if err := t.walk(dir, resolved); err != nil {
		return nil, nil, err
	}
	for len(t.links) > 0 { // links come last, so that the path without a link is returned
		link := t.links[0]
		t.links = t.links[1:]
		if err := t.follow(link); err != nil {
			return nil, nil, err
		}
	}
	slices.Sort(t.files)
	slices.Sort(t.skipped)
	return t.files, t.skipped, nil
}

// A tree is the state of a directory walk.
type tree struct {
	dir            string
	ignore         []string
	files, skipped []string
	links          []string        // links that are still to be followed
	seen           map[string]bool // resolved paths
}

func (t *tree) walk(path, resolved string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		at := filepath.Join(path, e.Name())
		if t.ignored(at) {
			t.skipped = append(t.skipped, at)
			continue
		}
		if e.Type()&fs.ModeSymlink != 0 {
			t.links = append(t.links, at)
			continue
		}
		if err := t.add(at, filepath.Join(resolved, e.Name()), e.IsDir()); err != nil {
			return err
		}
	}
	return nil
}

func (t *tree) add(path, resolved string, isDir bool) error {
	if isDir && strings.HasPrefix(filepath.Base(path), "..") {
		t.skipped = append(t.skipped, path)
		return nil
	}
	if t.seen[resolved] {
		return nil
	}
	t.seen[resolved] = true
	if len(t.seen) > maxFiles+1 {
		return fmt.Errorf("%s: %w, expected at most %d including directories", t.dir, ErrMany, maxFiles)
	}
	if isDir {
		return t.walk(path, resolved)
	}
	t.files = append(t.files, path)
	return nil
}

// follow lists a symlink's target. A dangling link is an error unless it is a dotfile, like an editor's lock.
func (t *tree) follow(path string) error {
	resolved, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(filepath.Base(path), ".") {
		t.skipped = append(t.skipped, path)
		return nil
	}
	if err != nil {
		return err
	}
	info, err := os.Stat(resolved)
	if err != nil {
		return err
	}
	return t.add(path, resolved, info.IsDir())
}

func (t *tree) ignored(at string) bool {
	name := filepath.Base(at)
	from, err := filepath.Rel(t.dir, at)
	if err != nil {
		from = name
	}
	return slices.ContainsFunc(t.ignore, func(pattern string) bool {
		byName, _ := path.Match(pattern, name) // an invalid pattern matches nothing
		byPath, _ := path.Match(pattern, filepath.ToSlash(from))
		return byName || byPath
	})
}

const maxFiles = 1000
