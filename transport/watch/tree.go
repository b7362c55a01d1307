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

// ErrMany is wrapped by the error of a folder with too many files.
var ErrMany = errors.New("too many files")

// NewTree returns all files in the folder dir and below it, in the order of their paths; see List. Files may be added
// and removed. The argument most is the maximum size of each file in bytes. The function use receives the paths and
// contents, which may be empty lists.
func NewTree(most int64, use func(paths []string, contents [][]byte) error, dir string, ignore ...string) *Files {
	return NewListed(most, use, func() ([]string, error) {
		paths, _, err := List(dir, ignore...)
		return paths, err
	})
}

// NewListed returns Files whose paths come from the function list. The paths may change between its calls. The argument
// most is the maximum size of each file in bytes. The function use receives the paths and contents.
func NewListed(most int64, use func(paths []string, contents [][]byte) error, list func() ([]string, error)) *Files {
	f := &Files{most: most, list: list}
	f.use = func(contents [][]byte) error { return use(f.last.paths, contents) }
	return f
}

// List returns the sorted paths of all files in the folder dir and below it, and the paths that it leaves out. It
// leaves out files and folders whose name, or path from dir, matches one of the given patterns, in the syntax of
// path.Match. It also leaves out the folders in which Kubernetes keeps the versions of a volume, whose names begin with
// two dots. It follows links, and returns each file only once, even if it has several paths. Errors wrap ErrMany if
// there are more than a thousand files.
func List(dir string, ignore ...string) (files, left []string, err error) {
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
	slices.Sort(t.left)
	return t.files, t.left, nil
}

// A tree is the state of listing a folder.
type tree struct {
	dir         string
	ignore      []string
	files, left []string
	links       []string        // links that are still to be followed
	seen        map[string]bool // real paths of the files and folders found
}

// walk lists the folder at path. The argument resolved is its real path.
func (t *tree) walk(path, resolved string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		at := filepath.Join(path, e.Name())
		if t.ignored(at) {
			t.left = append(t.left, at)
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

// add records the file or folder at path. The argument resolved is its real path.
func (t *tree) add(path, resolved string, folder bool) error {
	if folder && strings.HasPrefix(filepath.Base(path), "..") {
		t.left = append(t.left, path)
		return nil
	}
	if t.seen[resolved] {
		return nil
	}
	t.seen[resolved] = true
	if len(t.seen) > maxFiles+1 {
		return fmt.Errorf("%s: %w, expected at most %d including directories", t.dir, ErrMany, maxFiles)
	}
	if folder {
		return t.walk(path, resolved)
	}
	t.files = append(t.files, path)
	return nil
}

// follow lists the target of the link at path. A link without a target is an error, unless its name begins with a
// dot, because editors use such links to lock files.
func (t *tree) follow(path string) error {
	resolved, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) && strings.HasPrefix(filepath.Base(path), ".") {
		t.left = append(t.left, path)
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

// ignored reports whether one of the patterns matches the file or folder at path.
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

// maxFiles is the maximum number of files in a folder.
const maxFiles = 1000

// NewFolder returns the files in the folder dir whose names end with one of the suffixes, in the order of their
// names. Files may be added and removed. The argument most is the maximum size of each file in bytes. The function use
// receives the paths and contents, which may be empty lists. Files whose names begin with a dot are ignored, because
// Kubernetes uses such names in its volumes.
func NewFolder(most int64, use func(paths []string, contents [][]byte) error, dir string, suffixes ...string) *Files {
	return NewListed(most, use, func() ([]string, error) { return listFolder(dir, suffixes) })
}

// listFolder returns the paths of the files of NewFolder.
func listFolder(dir string, suffixes []string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, e := range entries {
		suited := func(suffix string) bool { return strings.HasSuffix(e.Name(), suffix) }
		if e.IsDir() || strings.HasPrefix(e.Name(), ".") || !slices.ContainsFunc(suffixes, suited) {
			continue
		}
		paths = append(paths, filepath.Join(dir, e.Name()))
	}
	if len(paths) > maxFiles {
		return nil, fmt.Errorf("%s has %d files, expected at most %d", dir, len(paths), maxFiles)
	}
	return paths, nil
}
