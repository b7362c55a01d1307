package snapshot

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/noriahq/noria/cluster/internal/disk"
)

const (
	nameCurrent = "buckets"
	nameOld     = "buckets.old"
	nameNew     = "buckets.new"
	nameBad     = "buckets.bad"
	nameLock    = "lock"
)

// A Dir is one node's state directory. It is safe for concurrent use.
type Dir struct {
	path        string
	node, label string
	lock        disk.Handle
	skipped     []error
	journals    []uint64 // earlier runs' files that follow the snapshot
	journal     Journal
	voters      []byte
	votersErr   error
	guard       disk.Guard

	mu      sync.Mutex
	current string // snapshot path, or ""; guarded by mu
	info    Info   // describes the current file; guarded by mu
}

// Info describes a saved file.
type Info struct {
	Head
	Partitions int // number of partitions with saved buckets
	Bytes      int64
}

// Open opens or creates a node's directory, blocking while it verifies the files. Errors wrap
// ErrInUse, ErrForeign or ErrVersion, or come from the file system. Corrupt files are not an error;
// see Skipped.
func Open(path, node, label string) (*Dir, error) { return openFS(disk.OS(), path, node, label) }

func openFS(fsys disk.FS, path, node, label string) (*Dir, error) {
	if err := makeDir(fsys, path); err != nil {
		return nil, err
	}
	lock, err := fsys.Lock(filepath.Join(path, nameLock))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	d := &Dir{path: path, node: node, label: label, lock: lock}
	d.guard.SetFS(fsys)
	if err = d.checkLedger(); err == nil {
		err = d.chooseFile()
	}
	if err == nil {
		err = d.chooseJournals()
	}
	if err == nil {
		err = d.loadVoters()
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

// Owner returns the name of the node whose state is in the directory at path, or "" if no file there
// names one. It takes no lock, and leaves it to Open to report files that cannot be read.
func Owner(path string) string {
	d := &Dir{path: path}
	d.guard.SetFS(disk.OS())
	var files []string
	for _, name := range []string{nameCurrent, nameOld, nameVoters, nameLedger} {
		files = append(files, filepath.Join(path, name))
	}
	numbers, _ := d.journalNumbers() // none after an error
	for _, n := range slices.Backward(numbers) {
		files = append(files, d.journalPath(n))
	}
	for _, file := range files {
		if h, err := d.readHead(file); err == nil {
			return h.Node
		}
	}
	return ""
}

// makeDir creates the directory, and syncs its ancestors so that a power loss cannot remove it. The
// lock file shows that an earlier run has done so.
func makeDir(fsys disk.FS, path string) error {
	if _, err := fsys.Size(filepath.Join(path, nameLock)); err == nil {
		return nil
	}
	if err := fsys.MkdirAll(path); err != nil {
		return err
	}
	for path != filepath.Dir(path) {
		path = filepath.Dir(path)
		// Other errors are normal: an ancestor may be unreadable, or on a read-only filesystem.
		if err := fsys.Sync(path); errors.Is(err, syscall.EIO) {
			return err
		}
	}
	return nil
}

// fs returns the filesystem without timeouts, for use at startup and within Guard.Do.
func (d *Dir) fs() disk.FS { return d.guard.FS() }

// open opens a file for reading at startup.
func (d *Dir) open(path string) (disk.Handle, error) { return d.fs().OpenFile(path, os.O_RDONLY) }

// chooseFile selects the newest file that is intact.
func (d *Dir) chooseFile() error {
	for _, name := range []string{nameCurrent, nameOld} {
		path := filepath.Join(d.path, name)
		info, err := d.checkFile(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case errors.Is(err, ErrTorn):
			d.skipped = append(d.skipped, fmt.Errorf("%s: %w", path, err))
			if name == nameCurrent {
				if err := d.fs().Rename(path, filepath.Join(d.path, nameBad)); err != nil {
					return err
				}
			}
			continue
		case err != nil:
			return fmt.Errorf("%s: %w", path, err)
		}
		d.current, d.info = path, info
		return d.checkOwner(&info.Head)
	}
	return nil
}

func (d *Dir) checkOwner(h *Head) error {
	if h.Node == d.node && h.Label == d.label {
		return nil
	}
	return fmt.Errorf("%w: %s contains the state of node %q of cluster %q, but this is node %q of %q: every node needs its own directory",
		ErrForeign, d.path, h.Node, h.Label, d.node, d.label)
}

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// Guard returns the directory's I/O timeout guard, for use within this module.
func (d *Dir) Guard() *disk.Guard { return &d.guard }

// Skipped returns an error for each file that Open skipped. The errors wrap ErrTorn.
func (d *Dir) Skipped() []error { return d.skipped }

// Info describes the saved file. Its Boot is that of the last run, which may have left only a
// journal. It is zero if nothing is saved.
func (d *Dir) Info() Info {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.info
}

// Read calls do for each part in order, and stops at its first error. The error wraps ErrTorn if
// the file changed since Open.
func (d *Dir) Read(do func(p Part) error) error {
	d.mu.Lock()
	from := d.current
	d.mu.Unlock()
	if from == "" {
		return nil
	}
	f, err := d.open(from)
	if err != nil {
		return err
	}
	defer f.Close()
	r, err := newReader(f)
	if err != nil {
		return err
	}
	for {
		p, err := r.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = do(p)
		}
		if err != nil {
			return err
		}
	}
}

// Close releases the directory for other processes. If the disk hangs, Close returns an error, and
// the directory stays locked until the disk responds or the process exits.
func (d *Dir) Close() error { return errors.Join(d.journal.close(), d.guard.Close(d.lock)) }
