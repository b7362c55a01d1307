package disk

import (
	"errors"
	"slices"
	"sync/atomic"
)

// maxTransfer is the most bytes in one read or write, so that a slow disk shows progress.
const maxTransfer = 1 << 20

// A File is a Handle whose operations run under a Guard. Only Sync may run concurrently with Read or Write.
type File struct {
	guard    *Guard
	file     Handle
	buffer   []byte       // an abandoned operation keeps this, and not the caller's memory
	unsynced atomic.Int64 // this file's part of Guard.unsynced
}

// Open is FS.OpenFile with a timeout.
func (g *Guard) Open(path string, flag int) (*File, error) {
	f := &File{guard: g}
	err := g.Do("open", path, func() (err error) {
		f.file, err = g.FS().OpenFile(path, flag) // if it is abandoned, the garbage collector closes the file
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	size := min(len(p), maxTransfer)
	f.buffer = slices.Grow(f.buffer[:0], size)[:size]
	n, err := f.transfer("read", Handle.Read)
	return copy(p, f.buffer[:n]), err
}

// Write implements io.Writer. After ErrHung, more bytes than it reports may reach the file.
func (f *File) Write(p []byte) (written int, err error) {
	for chunk := range slices.Chunk(p, maxTransfer) {
		f.buffer = append(f.buffer[:0], chunk...)
		n, err := f.transfer("write", Handle.Write)
		f.guard.unsynced.Add(int64(n))
		f.unsynced.Add(int64(n))
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (f *File) transfer(op string, move func(Handle, []byte) (int, error)) (int, error) {
	n, buffer := 0, f.buffer
	err := f.guard.Do(op, f.file.Name(), func() (err error) {
		n, err = move(f.file, buffer)
		return err
	})
	if errors.Is(err, ErrHung) {
		f.buffer = nil
		return 0, err
	}
	return n, err
}

// Sync is Handle.Sync with a timeout.
func (f *File) Sync() error {
	defer f.guard.unsynced.Add(-f.unsynced.Swap(0))
	return f.guard.Do("sync", f.file.Name(), f.file.Sync)
}

// Close closes the file as Guard.Close does.
func (f *File) Close() error {
	defer f.guard.unsynced.Add(-f.unsynced.Swap(0))
	return f.guard.Close(f.file)
}
