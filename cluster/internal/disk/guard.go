// Package disk is the filesystem under a node's state. A Guard bounds the wait for its operations,
// so that a hung disk causes errors as a full one does. Package disktest simulates power loss.
//
// A system call on a file cannot be canceled. So each runs in its own goroutine, which the caller
// abandons after a timeout. An abandoned call may still take effect. No other call starts until it
// has returned, so it cannot overwrite later work, and goroutines do not accumulate.
package disk

import (
	"cmp"
	"errors"
	"io/fs"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// ErrHung is wrapped by the error of an abandoned operation, and of all others until that one returns.
var ErrHung = errors.New("the disk is not responding")

const (
	// An operation has minTimeout, plus the time that a disk with slowThroughput needs for all
	// unsynced data, up to maxTimeout.
	minTimeout     = 2 * time.Second
	maxTimeout     = 30 * time.Second
	slowThroughput = 4 << 20 // bytes per second

	// The timeout is counted in ticks, however late they are, so that a frozen or starved process
	// does not blame its disk.
	tick = 100 * time.Millisecond
)

// A Guard runs the operations on one disk. The zero value is ready to use. Its methods are safe for concurrent use.
type Guard struct {
	fs        FS           // nil for OS
	unsynced  atomic.Int64 // bytes, in all open files
	intercept atomic.Pointer[func(op, path string) error]

	mu        sync.Mutex
	abandoned int      // operations that are still running; guarded by mu
	hung      error    // of the first of them, or nil; guarded by mu
	unclosed  []Handle // closed when the last of them returns; guarded by mu
}

type call struct {
	result      chan error
	isAbandoned bool // guarded by Guard.mu
}

// FS returns the filesystem that g operates on, which is OS by default.
func (g *Guard) FS() FS { return cmp.Or(g.fs, OS()) }

// SetFS replaces the filesystem. It must not run concurrently with other methods.
func (g *Guard) SetFS(fsys FS) { g.fs = fsys }

// Intercept has fault run before each operation, which fails if fault does. Tests simulate bad disks with it.
func (g *Guard) Intercept(fault func(op, path string) error) { g.intercept.Store(&fault) }

// Do returns the result of run, which should make only a few system calls. op and path describe it
// in errors. If the error wraps ErrHung, run may still be running, so the caller must not touch the
// memory that it uses.
func (g *Guard) Do(op, path string, run func() error) error {
	if err := g.hungError(); err != nil {
		return err
	}
	c := &call{result: make(chan error, 1)}
	go func() {
		if fault := g.intercept.Load(); fault != nil {
			if err := (*fault)(op, path); err != nil {
				g.finish(c, err)
				return
			}
		}
		g.finish(c, run())
	}()
	timer := time.NewTimer(tick)
	defer timer.Stop()
	for waited, timeout := tick, minTimeout; ; waited += tick {
		select {
		case err := <-c.result:
			return err
		case <-timer.C:
		}
		runtime.Gosched() // timers jump the run queue, in which an operation that has returned may be waiting
		if timeout = max(timeout, g.timeout()); waited >= timeout || g.hungError() != nil {
			return g.abandon(c, &fs.PathError{Op: op, Path: path, Err: ErrHung})
		}
		timer.Reset(tick)
	}
}

func (g *Guard) timeout() time.Duration {
	return min(minTimeout+time.Duration(g.unsynced.Load()/slowThroughput)*time.Second, maxTimeout)
}

func (g *Guard) hungError() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hung
}

// abandon marks the disk as hung, unless c has just finished. It returns the result for the caller of c.
func (g *Guard) abandon(c *call, cause error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(c.result) > 0 {
		return <-c.result
	}
	c.isAbandoned, g.abandoned, g.hung = true, g.abandoned+1, cmp.Or(g.hung, cause)
	return g.hung
}

// finish delivers c's result. The last abandoned call also closes the queued files.
func (g *Guard) finish(c *call, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !c.isAbandoned {
		c.result <- err
		return
	}
	for g.abandoned == 1 && len(g.unclosed) > 0 {
		f := g.unclosed[0]
		g.unclosed = g.unclosed[1:]
		g.mu.Unlock()
		_ = f.Close() // its caller already has an error
		g.mu.Lock()
	}
	g.abandoned--
	if g.abandoned == 0 {
		g.hung = nil
	}
}

// Close closes f. If the error wraps ErrHung, f stays open, and keeps its lock, until all abandoned
// operations have returned.
func (g *Guard) Close(f Handle) error {
	for {
		err := g.Do("close", f.Name(), f.Close)
		if !errors.Is(err, ErrHung) || g.closeLater(f) {
			return err
		}
	}
}

// closeLater queues f for finish. It returns false if the disk has recovered in the meantime.
func (g *Guard) closeLater(f Handle) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hung != nil {
		g.unclosed = append(g.unclosed, f)
	}
	return g.hung != nil
}

// Remove is FS.Remove with a timeout.
func (g *Guard) Remove(path string) error {
	return g.Do("remove", path, func() error { return g.FS().Remove(path) })
}

// Rename is FS.Rename with a timeout.
func (g *Guard) Rename(from, to string) error {
	return g.Do("rename", from, func() error { return g.FS().Rename(from, to) })
}

// Sync is FS.Sync with a timeout.
func (g *Guard) Sync(path string) error {
	return g.Do("sync", path, func() error { return g.FS().Sync(path) })
}
