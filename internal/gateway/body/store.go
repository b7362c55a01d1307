// Package body reads request bodies within size, time, memory and disk limits. An Upload streams a
// body from the client, a Replay repeats its beginning, a Buffer holds one, and a Store bounds all buffers.
//
// It touches only temporary files, the request's body and headers, and the read deadline. The lock
// order is reader or Replay, Buffer, Store.
package body

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/noriahq/noria/internal/ratelog"
)

// exemptBytes of each body do not count toward the memory limit. Most bodies are smaller.
const exemptBytes = 16 << 10

// A Store limits the memory and disk space of buffered bodies.
//
// A body goes to memory, then to a file, and is otherwise rejected. It never waits for space, which
// slow clients or upstreams can hold indefinitely. Only processing waits for memory: it is
// CPU-bound and cannot deadlock.
type Store struct {
	memory, files        quota
	windows              quota     // see ReadAhead
	smallJobs, largeJobs workQueue // separate, so small jobs never wait for large ones
	rejected             atomic.Uint64
	dir                  string
	warn                 *ratelog.Warner

	mu       sync.Mutex
	accounts map[owner]*ownerAccount // guarded by mu
}

// An owner identifies a body's sender by ID, or else by network.
type owner struct {
	id     string
	client netip.Addr
}

// An ownerAccount is a reference-counted total of one owner's bytes.
type ownerAccount struct {
	owner         owner
	memory, files atomic.Int64
	windows       atomic.Int64
	buffers       int // guarded by Store.mu
}

// openAccount must be paired with closeAccount.
func (b *Store) openAccount(o owner) *ownerAccount {
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.accounts[o]
	if h == nil {
		h = &ownerAccount{owner: o}
		b.accounts[o] = h
	}
	h.buffers++
	return h
}

func (b *Store) closeAccount(h *ownerAccount) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h.buffers--
	if h.buffers == 0 {
		delete(b.accounts, h.owner)
	}
}

// maxSmallJob is the memory in bytes of a job that takes milliseconds.
const maxSmallJob = 4 << 20

// maxWorkWait bounds the wait for memory, beyond which a client retry is preferable.
const maxWorkWait = 15 * time.Second

// A workQueue is a semaphore over bytes of working memory.
type workQueue struct {
	*semaphore.Weighted
	capacity int64
}

func newWorkQueue(capacity int64) workQueue {
	capacity = max(capacity, 1)
	return workQueue{semaphore.NewWeighted(capacity), capacity}
}

// NewStore returns a store with the given bytes of memory, and of files in dir.
func NewStore(memory, files int64, dir string, logger *slog.Logger) *Store {
	return &Store{
		memory: quota{capacity: memory / 2}, files: quota{capacity: files}, smallJobs: newWorkQueue(memory / 8),
		largeJobs: newWorkQueue(memory * 3 / 8), windows: quota{capacity: min(memory, math.MaxInt64/windowsPerMemory) * windowsPerMemory},
		dir: dir, warn: ratelog.New(logger), accounts: map[owner]*ownerAccount{},
	}
}

// Stats returns the bytes in memory and files, and the number of rejected bodies.
func (b *Store) Stats() (memory, files int64, rejections uint64) {
	return b.memory.used.Load(), b.files.used.Load(), b.rejected.Load()
}

// ErrNoRoom means that a body fits neither in memory nor in a file.
var ErrNoRoom = errors.New("no buffer space for another request body")

// rejectBody logs why and wraps it with ErrNoRoom.
func (b *Store) rejectBody(why error) error {
	b.rejected.Add(1)
	b.warn.Log("request rejected: body buffers are full", why.Error())
	return &ReadError{fmt.Errorf("%w: %w", ErrNoRoom, why)}
}

// startWork acquires size bytes, capped at the queue's capacity, within maxWorkWait. The caller
// must call done. Errors wrap ErrNoRoom or come from ctx.
func (b *Store) startWork(ctx context.Context, size int64) (done func(), err error) {
	in := &b.largeJobs
	if size <= maxSmallJob {
		in = &b.smallJobs
	}
	size = min(size, in.capacity)
	wait, cancel := context.WithTimeout(ctx, maxWorkWait)
	defer cancel()
	if err := in.Acquire(wait, size); err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, b.rejectBody(errBusy)
	}
	return func() { in.Release(size) }, nil
}

var errFull = errors.New("request body buffers are full, or one caller has used its half of them: raise BodyMemory (--max-body-memory) or BodyFiles (--max-body-files)")

var errBusy = fmt.Errorf("timed out after %v waiting for memory to read a body: raise BodyMemory (--max-body-memory)", maxWorkWait)

func (b *Store) rejectFile(err error) error {
	return b.rejectBody(fmt.Errorf("%w: set BodyDir ($TMPDIR) to a writable directory with free space", err))
}

const filePattern = "noria-body-*"

// RemoveStaleFiles cleans up after processes killed between creating and unlinking a file.
func (b *Store) RemoveStaleFiles() {
	left, _ := filepath.Glob(filepath.Join(cmp.Or(b.dir, os.TempDir()), filePattern)) // fails only on a bad pattern
	for _, name := range left {
		_ = os.Remove(name) // may belong to another user; open files stay usable
	}
}

// createFile returns a private file, unlinked so that it vanishes on close or crash. If unlinking
// fails, it returns the name for the caller to remove.
func (b *Store) createFile() (f *os.File, name string, err error) {
	if b.files.capacity <= 0 {
		return nil, "", b.rejectBody(errFull)
	}
	f, err = os.CreateTemp(b.dir, filePattern)
	if err != nil {
		return nil, "", b.rejectFile(err)
	}
	if os.Remove(f.Name()) != nil {
		name = f.Name()
	}
	return f, name, nil
}

// A quota is a shared byte pool. No owner may hold more than remains free, so one with many slow
// uploads gets at most half.
type quota struct {
	capacity int64
	used     atomic.Int64
}

// take tries to add n bytes to own, an owner's total.
func (q *quota) take(n int64, own *atomic.Int64) bool {
	for {
		used := q.used.Load()
		if left := q.capacity - used - n; n > 0 && own.Load()+n > left {
			return false
		}
		if q.used.CompareAndSwap(used, used+n) {
			own.Add(n)
			return true
		}
	}
}

func (q *quota) release(n int64, own *atomic.Int64) {
	own.Add(-n)
	q.used.Add(-n)
}
