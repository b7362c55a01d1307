// Package known stores, in a small file, the other members that a node knew.
//
// A restarted node reads the file to find its cluster again, even without configured seeds.
package known

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
	"github.com/noriahq/noria/ring"
)

const (
	// MaxMembers is the largest number of members in a file.
	MaxMembers = 32

	// maxFileSize fits MaxMembers members.
	maxFileSize = 64 << 10

	format = 1
)

// Errors that Load wraps.
var (
	ErrForeign = errors.New("the file is not this node's")              // another node, cluster or user wrote it
	ErrContent = errors.New("the file does not have a list of members") // it is truncated, too large, or something else
)

// A Member is another node of the cluster.
type Member struct {
	ID     ring.Member `json:"id"`
	Gossip string      `json:"gossip"` // IP:port
	Peer   string      `json:"peer"`   // host:port
	Seen   time.Time   `json:"seen"`   // last membership, by the writer's wall clock
}

// A File persists one node's known members. It is not safe for concurrent use.
type File struct {
	dirExists   bool
	path        string
	node, label string
	guard       *disk.Guard // nil before the first Save
}

// New returns a File for the given node and cluster label. It opens nothing.
func New(path, node, label string) *File { return &File{path: path, node: node, label: label} }

// Path returns the path of the file.
func (f *File) Path() string { return f.path }

type content struct {
	Format  int      `json:"format"`
	Node    string   `json:"node"`
	Label   string   `json:"label"`
	Members []Member `json:"members"`
}

// Load returns the members that were saved last, or nil if there is no file. Errors wrap ErrForeign or ErrContent, or
// come from the file system.
func (f *File) Load() ([]Member, error) {
	file, err := os.Open(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		_, err := os.Stat(filepath.Dir(f.path))
		f.dirExists = err == nil
		return nil, nil
	}
	f.dirExists = true
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s: %w: not a regular file", f.path, ErrContent)
	case !trusted(info):
		return nil, fmt.Errorf("%s: %w: owned by another user, or writable by others", f.path, ErrForeign)
	}
	b, err := io.ReadAll(io.LimitReader(file, maxFileSize+1))
	if err != nil {
		return nil, err
	}
	members, err := f.parse(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return members, nil
}

func (f *File) parse(b []byte) ([]Member, error) {
	if len(b) > maxFileSize {
		return nil, fmt.Errorf("%w: it has more than %d bytes", ErrContent, maxFileSize)
	}
	var c content
	if err := json.Unmarshal(b, &c); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrContent, err)
	}
	switch {
	case c.Format != format:
		return nil, fmt.Errorf("%w: it has format %d, this release reads %d", ErrContent, c.Format, format)
	case c.Node != f.node || c.Label != f.label:
		return nil, fmt.Errorf("%w: node %q of cluster %q wrote it, this is node %q of %q", ErrForeign, c.Node, c.Label, f.node, f.label)
	case len(c.Members) > MaxMembers:
		return nil, fmt.Errorf("%w: it has %d members, expected at most %d", ErrContent, len(c.Members), MaxMembers)
	}
	for _, m := range c.Members {
		if err := m.check(); err != nil {
			return nil, fmt.Errorf("%w: member %q: %w", ErrContent, m.ID, err)
		}
	}
	return c.Members, nil
}

func (m Member) check() error {
	if err := m.ID.Validate(); err != nil {
		return err
	}
	for _, addr := range []string{m.Gossip, m.Peer} {
		host, port, ok := splitLast(addr)
		if !ok || host == "" || port == "" || len(addr) > 300 {
			return fmt.Errorf("address %.40q: expected host:port", addr)
		}
	}
	return nil
}

func splitLast(addr string) (host, port string, ok bool) {
	before, after, ok := strings.CutLast(addr, ":")
	if !ok {
		return "", "", false
	}
	return before, after, true
}

// Save atomically stores up to MaxMembers members, and times out after two seconds. It creates the
// directory if Load found none, but fails if it has since vanished, because the disk may have been
// removed.
func (f *File) Save(members []Member) error {
	c := content{Format: format, Node: f.node, Label: f.label, Members: members[:min(len(members), MaxMembers)]}
	var b bytes.Buffer
	out := json.NewEncoder(&b)
	out.SetIndent("", "  ")
	if err := out.Encode(c); err != nil {
		return err
	}
	if f.guard == nil {
		f.guard = new(disk.Guard)
	}
	return f.guard.Do("write", f.path, func() error { return f.replace(b.Bytes()) })
}

func (f *File) replace(data []byte) error {
	dir := filepath.Dir(f.path)
	if !f.dirExists {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		f.dirExists = true
	}
	made, err := os.CreateTemp(dir, filepath.Base(f.path)+".new-*") // mode 0600
	if err != nil {
		return err
	}
	_, err = made.Write(data)
	err = errors.Join(err, made.Sync(), made.Close())
	if err == nil {
		err = os.Rename(made.Name(), f.path)
	}
	if err != nil {
		_ = os.Remove(made.Name()) // keep the first error
	}
	return err
}
