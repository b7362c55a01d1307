// Package known stores, in a small file, the other members that a node knew.
//
// This package is part of Noria's engine. Applications do not need it.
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
	// Most is the largest number of members in a file.
	Most = 32

	// sizeMost is larger than any file of Most members, in bytes.
	sizeMost = 64 << 10

	format = 1
)

// Errors of Load. An error of Load wraps one of these, or comes from the file system.
var (
	ErrForeign = errors.New("the file is not this node's")              // another node, cluster or user wrote it
	ErrContent = errors.New("the file does not have a list of members") // it is truncated, too large, or something else
)

// A Member is another node of the cluster.
type Member struct {
	ID     ring.Member `json:"id"`
	Gossip string      `json:"gossip"` // IP:port
	Peer   string      `json:"peer"`   // host:port
	Seen   time.Time   `json:"seen"`   // when it was last a member, by the wall clock of the node that saved it
}

// A File stores the members that one node of one cluster knew. Its methods must not be called concurrently.
type File struct {
	folderExists bool // the folder exists
	path         string
	node, label  string
	guard        *disk.Guard // nil before the first Save
}

// New returns a File at path for the given node of the cluster with the given label. It opens nothing.
func New(path, node, label string) *File { return &File{path: path, node: node, label: label} }

// Path returns the path of the file.
func (f *File) Path() string { return f.path }

// content is the content of the file, as JSON.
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
		f.folderExists = err == nil
		return nil, nil
	}
	f.folderExists = true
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
	b, err := io.ReadAll(io.LimitReader(file, sizeMost+1))
	if err != nil {
		return nil, err
	}
	members, err := f.parse(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f.path, err)
	}
	return members, nil
}

// parse parses the content of a file.
func (f *File) parse(b []byte) ([]Member, error) {
	if len(b) > sizeMost {
		return nil, fmt.Errorf("%w: it has more than %d bytes", ErrContent, sizeMost)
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
	case len(c.Members) > Most:
		return nil, fmt.Errorf("%w: it has %d members, expected at most %d", ErrContent, len(c.Members), Most)
	}
	for _, m := range c.Members {
		if err := m.check(); err != nil {
			return nil, fmt.Errorf("%w: member %q: %w", ErrContent, m.ID, err)
		}
	}
	return c.Members, nil
}

// check returns an error if m is invalid.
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
	at := strings.LastIndexByte(addr, ':')
	if at < 0 {
		return "", "", false
	}
	return addr[:at], addr[at+1:], true
}

// Save replaces the file's content with the given members, but stores no more than Most of them. It creates the folder if that did
// not exist when Load was called. If the folder has vanished since, Save returns an error, because its disk may have been removed.
// After a crash the file has either the old content or the new one. If the disk hangs, Save fails after two seconds.
func (f *File) Save(members []Member) error {
	c := content{Format: format, Node: f.node, Label: f.label, Members: members[:min(len(members), Most)]}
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

// replace atomically replaces the file's content.
func (f *File) replace(data []byte) error {
	dir := filepath.Dir(f.path)
	if !f.folderExists {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		f.folderExists = true
	}
	made, err := os.CreateTemp(dir, filepath.Base(f.path)+".new-*") // only this user can read and write it
	if err != nil {
		return err
	}
	_, err = made.Write(data)
	err = errors.Join(err, made.Sync(), made.Close())
	if err == nil {
		err = os.Rename(made.Name(), f.path)
	}
	if err != nil {
		_ = os.Remove(made.Name()) // return the first error, which matters more
	}
	return err
}
