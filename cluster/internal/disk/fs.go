package disk

import (
	"errors"
	"io"
	"os"
)

// ErrLocked is wrapped by the error of FS.Lock if another process has the lock.
var ErrLocked = errors.New("another process uses the directory")

// ErrIndeterminate is wrapped by the error of a failed change that could not be rolled back.
var ErrIndeterminate = errors.New("the write may still take effect")

// An FS is the filesystem under a state directory. Its methods behave like their namesakes in
// package os, have no timeout, and are safe for concurrent use. Only the owner has access to what
// they create.
//
// A file's content survives a power loss once the file is synced, and its name once its directory
// is synced. A failed sync may discard the unsynced content, so a successful retry proves nothing.
type FS interface {
	OpenFile(path string, flag int) (Handle, error)
	Truncate(path string, size int64) error
	Rename(from, to string) error
	Link(from, to string) error
	Remove(path string) error
	MkdirAll(path string) error

	// Size returns a file's length in bytes.
	Size(path string) (int64, error)
	// List returns the sorted names in a directory.
	List(path string) ([]string, error)
	// Sync fsyncs a file or a directory.
	Sync(path string) error
	// Lock opens or creates a file, and locks it until it is closed or the process exits.
	Lock(path string) (Handle, error)
}

// A Handle is an open file of an FS.
type Handle interface {
	io.ReadWriteCloser
	io.ReaderAt
	Name() string
	Sync() error
}

// OS returns the operating system's FS.
func OS() FS { return osFS{} }

type osFS struct{}

func (osFS) OpenFile(path string, flag int) (Handle, error) {
	f, err := os.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (osFS) Truncate(path string, size int64) error { return os.Truncate(path, size) }
func (osFS) Rename(from, to string) error           { return os.Rename(from, to) }
func (osFS) Link(from, to string) error             { return os.Link(from, to) }
func (osFS) Remove(path string) error               { return os.Remove(path) }
func (osFS) MkdirAll(path string) error             { return os.MkdirAll(path, 0o700) }

func (osFS) Size(path string) (int64, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (osFS) List(path string) (names []string, err error) {
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (osFS) Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
