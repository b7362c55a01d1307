// Package disktest has an in-memory disk.FS that simulates crashes, power loss and I/O errors.
//
// A power loss keeps everything that was synced. Of each file's later writes it keeps a prefix,
// and may tear the last one. Of the later creations, removals and renames it keeps any subset.
package disktest

import (
	"cmp"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/noriahq/noria/cluster/internal/disk"
)

// An FS is a filesystem as one process sees it. It is safe for concurrent use.
type FS struct {
	// Fault, if set, runs before each operation, which fails with its error. A failed write is
	// partial, and a failed sync loses data. Fault may sleep, and may call AfterCrash and
	// AfterPowerLoss. Change it only while no operation runs.
	Fault func(op, path string) error

	mu      sync.Mutex
	random  *rand.Rand // guarded by mu, like all fields below and all inodes
	visible names
	durable names
	pending []nameChange // lead from durable to visible
}

// names maps paths to files and directories. The root has no entry.
type names map[string]*inode

// A nameChange is a creation (without from), a removal (without to), or a rename within a directory.
type nameChange struct {
	from, to string
	inode    *inode
}

func (n names) apply(c nameChange) {
	if n[c.from] == c.inode {
		delete(n, c.from)
	}
	if c.to != "" {
		n[c.to] = c.inode
	}
}

// has reports whether path and all its ancestors exist.
func (n names) has(path string) bool {
	parent := filepath.Dir(path)
	return parent == path || n[path] != nil && n.has(parent)
}

// New returns an empty FS, whose losses depend on seed.
func New(seed uint64) *FS {
	return &FS{random: rand.New(rand.NewPCG(seed, 0)), visible: names{}, durable: names{}}
}

// Mount puts m under g, with a synced directory at path. Tests outside package snapshot open an
// empty directory on the real disk, and then mount an FS over it.
func (m *FS) Mount(g *disk.Guard, path string) {
	g.SetFS(m)
	m.mu.Lock()
	defer m.mu.Unlock()
	for ; !m.visible.has(path); path = filepath.Dir(path) {
		dir := &inode{isDir: true}
		m.visible[path], m.durable[path] = dir, dir
	}
}

// Export copies the files in m's directory from to the existing directory to on the real disk.
func (m *FS) Export(from, to string) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for path, n := range m.visible {
		if filepath.Dir(path) == from {
			err = cmp.Or(err, os.WriteFile(filepath.Join(to, filepath.Base(path)), n.visible, 0o600))
		}
	}
	return err
}

// IsSynced reports whether a file's name and content would survive any power loss.
func (m *FS) IsSynced(path string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.visible[path]
	return m.durable.has(path) && m.durable[path] == n && len(n.pending) == 0 && slices.Equal(n.visible, n.durable)
}

// AfterCrash returns what the next process would find if this one were killed: the same files,
// with the same parts still unsynced. It does not affect m's files.
func (m *FS) AfterCrash() *FS {
	m.mu.Lock()
	defer m.mu.Unlock()
	next, copies := New(m.random.Uint64()), map[*inode]*inode{}
	copyOf := func(n *inode) *inode {
		if copies[n] == nil {
			copies[n] = n.clone()
		}
		return copies[n]
	}
	for path, n := range m.durable {
		next.durable[path], next.visible[path] = copyOf(n), copyOf(n)
	}
	for _, c := range m.pending {
		next.change(nameChange{c.from, c.to, copyOf(c.inode)})
	}
	return next
}

// AfterPowerLoss returns one of the states that a power loss could leave. It does not affect m's files.
func (m *FS) AfterPowerLoss() *FS {
	next := m.AfterCrash()
	for _, c := range next.pending {
		if next.random.IntN(2) == 0 {
			next.durable.apply(c)
		}
	}
	for _, path := range slices.Sorted(maps.Keys(next.durable)) {
		next.durable[path].losePower(next.random)
		if !next.durable.has(path) {
			delete(next.durable, path)
		}
	}
	next.visible, next.pending = maps.Clone(next.durable), nil
	return next
}

func (m *FS) change(c nameChange) {
	m.visible.apply(c)
	m.pending = append(m.pending, c)
}

func (m *FS) fault(op, path string) error {
	if m.Fault != nil {
		if err := m.Fault(op, path); err != nil {
			return &fs.PathError{Op: op, Path: path, Err: err}
		}
	}
	return nil
}

// with calls do under the lock with the inode of path, unless op fails or path is missing.
func (m *FS) with(op, path string, do func(n *inode)) error {
	if err := m.fault(op, path); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.visible.has(path) {
		return &fs.PathError{Op: op, Path: path, Err: fs.ErrNotExist}
	}
	do(m.visible[path])
	return nil
}

// OpenFile implements disk.FS.
func (m *FS) OpenFile(path string, flag int) (disk.Handle, error) {
	if err := m.fault("open", path); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch n := m.visible[path]; {
	case n == nil && flag&os.O_CREATE != 0 && m.visible.has(filepath.Dir(path)):
		m.change(nameChange{to: path, inode: new(inode)})
	case n == nil:
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	case flag&os.O_TRUNC != 0:
		n.edit(edit{isTruncate: true})
	}
	return &handle{fs: m, inode: m.visible[path], path: path, appends: flag&os.O_APPEND != 0}, nil
}

// Lock implements disk.FS. The lock is always free, because an FS has only one process.
func (m *FS) Lock(path string) (disk.Handle, error) { return m.OpenFile(path, os.O_CREATE) }

// Truncate implements disk.FS.
func (m *FS) Truncate(path string, size int64) error {
	return m.with("truncate", path, func(n *inode) { n.edit(edit{offset: int(size), isTruncate: true}) })
}

// Rename implements disk.FS.
func (m *FS) Rename(from, to string) error {
	return m.with("rename", from, func(n *inode) { m.change(nameChange{from, to, n}) })
}

// Link implements disk.FS.
func (m *FS) Link(from, to string) error {
	return m.with("link", from, func(n *inode) { m.change(nameChange{to: to, inode: n}) })
}

// Remove implements disk.FS.
func (m *FS) Remove(path string) error {
	return m.with("remove", path, func(n *inode) { m.change(nameChange{from: path, inode: n}) })
}

// MkdirAll implements disk.FS.
func (m *FS) MkdirAll(path string) error {
	if err := m.fault("mkdir", path); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for ; !m.visible.has(path); path = filepath.Dir(path) {
		m.change(nameChange{to: path, inode: &inode{isDir: true}})
	}
	return nil
}

// Size implements disk.FS.
func (m *FS) Size(path string) (size int64, err error) {
	err = m.with("stat", path, func(n *inode) { size = int64(len(n.visible)) })
	return size, err
}

// List implements disk.FS.
func (m *FS) List(path string) (list []string, err error) {
	err = m.with("readdir", path, func(*inode) {
		for entry := range m.visible {
			if filepath.Dir(entry) == path {
				list = append(list, filepath.Base(entry))
			}
		}
	})
	slices.Sort(list)
	return list, err
}

// Sync implements disk.FS.
func (m *FS) Sync(path string) error {
	m.mu.Lock()
	n := m.visible[path]
	m.mu.Unlock()
	if n != nil && !n.isDir {
		return (&handle{fs: m, inode: n, path: path}).Sync()
	}
	return m.with("sync", path, func(*inode) {
		var elsewhere []nameChange
		for _, c := range m.pending {
			if filepath.Dir(cmp.Or(c.from, c.to)) == path {
				m.durable.apply(c)
			} else {
				elsewhere = append(elsewhere, c)
			}
		}
		m.pending = elsewhere
	})
}
