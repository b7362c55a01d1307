// Package body reads request bodies within limits of size, time, memory and disk space. An Upload is a body on its way from the
// client, a Buffer holds a whole body, and a Store bounds all buffers of a gateway.
//
// It touches only temporary files, the request's body with its headers, and the connection's read deadline. The lock order is
// reader, Buffer, Store.
package body

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/noriahq/noria/transport/internal/ratelog"
)

// ownBody is the number of bytes of each body that do not count towards the shared memory limit. Most bodies are smaller.
const ownBody = 16 << 10

// A Store limits the memory and disk space of the request bodies that the gateway holds whole.
//
// A body is held in memory if there is room, or else in a file. If neither has room, the body is refused. It never waits for
// room, because slow clients or upstreams can keep the other bodies there indefinitely. Only the processing of a complete
// body waits for memory. Processing needs nothing but CPU time, so it ends soon and cannot deadlock.
type Store struct {
	memory, files quota
	quick, long   workQueue // for jobs that need little and much memory, so that small jobs do not wait for large ones
	refused       atomic.Uint64
	dir           string
	warn          *ratelog.Warner

	mu       sync.Mutex
	accounts map[owner]*ownerAccount // guarded by mu
}

// An owner identifies the caller that sent a body: by its ID or, if it has none, by its network.
type owner struct {
	id     string
	client netip.Addr
}

// An ownerAccount counts the bytes that the bodies of one owner take. It exists while the owner has bodies.
type ownerAccount struct {
	owner         owner
	memory, files atomic.Int64
	buffers       int // guarded by Store.mu
}

// openAccount returns the account of o and increments its number of bodies. The caller must call closeAccount when the body is gone.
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

// closeAccount decrements the number of bodies in h, and deletes h after its last body.
func (b *Store) closeAccount(h *ownerAccount) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h.buffers--
	if h.buffers == 0 {
		delete(b.accounts, h.owner)
	}
}

// quickWork is the maximum memory, in bytes, of a job that takes only some milliseconds.
const quickWork = 4 << 20

// maxWorkWait is the maximum time for which a job waits for memory. After that it is better if the client retries,
// although it has to send the body again.
const maxWorkWait = 15 * time.Second

// A workQueue is a semaphore for the memory that jobs need, in bytes.
type workQueue struct {
	*semaphore.Weighted
	most int64
}

// newWorkQueue returns a queue with the given capacity in bytes.
func newWorkQueue(most int64) workQueue {
	most = max(most, 1)
	return workQueue{semaphore.NewWeighted(most), most}
}

// NewStore returns a store with the given bytes of memory, and of files in dir.
func NewStore(memory, files int64, dir string, logger *slog.Logger) *Store {
	return &Store{
		memory: quota{most: memory / 2}, files: quota{most: files}, quick: newWorkQueue(memory / 8), long: newWorkQueue(memory * 3 / 8),
		dir: dir, warn: ratelog.New(logger), accounts: map[owner]*ownerAccount{},
	}
}

// Stats returns the bytes in memory and in files, and the number of bodies that were refused.
func (b *Store) Stats() (memory, files int64, refused uint64) {
	return b.memory.used.Load(), b.files.used.Load(), b.refused.Load()
}

// ErrNoRoom means that a body fits neither in memory nor in a file.
var ErrNoRoom = errors.New("no buffer space for another request body")

// refuseBody returns ErrNoRoom for a body that is refused, and logs the reason why.
func (b *Store) refuseBody(why error) error {
	b.refused.Add(1)
	b.warn.Log("request rejected: body buffers are full", why.Error())
	return &ReadError{fmt.Errorf("%w: %w", ErrNoRoom, why)}
}

// startWork acquires size bytes of memory for processing a body, but no more than the queue's capacity. It waits for
// maxWorkWait at most. The caller must call done at the end. An error wraps ErrNoRoom or is ctx's error.
func (b *Store) startWork(ctx context.Context, size int64) (done func(), err error) {
	in := &b.long
	if size <= quickWork {
		in = &b.quick
	}
	size = min(size, in.most)
	wait, cancel := context.WithTimeout(ctx, maxWorkWait)
	defer cancel()
	if err := in.Acquire(wait, size); err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, b.refuseBody(errBusy)
	}
	return func() { in.Release(size) }, nil
}

// errFull is the reason if the limits of memory and files are reached.
var errFull = errors.New("request body buffers are full, or one caller has used its half of them: raise BodyMemory (--max-body-memory) or BodyFiles (--max-body-files)")

// errBusy is the reason if a job has waited for memory for too long.
var errBusy = fmt.Errorf("timed out after %v waiting for memory to read a body: raise BodyMemory (--max-body-memory)", maxWorkWait)

// refuseFile returns ErrNoRoom for a body that is refused because its file returned err. It logs how to correct that.
func (b *Store) refuseFile(err error) error {
	return b.refuseBody(fmt.Errorf("%w: set BodyDir ($TMPDIR) to a writable directory with free space", err))
}

// bodyFiles is the pattern of the names of the files.
const bodyFiles = "noria-body-*"

// RemoveLeftFiles removes the files that earlier processes left behind because they were killed between creating and
// unlinking a file.
func (b *Store) RemoveLeftFiles() {
	left, _ := filepath.Glob(filepath.Join(cmp.Or(b.dir, os.TempDir()), bodyFiles)) // the only possible error is a bad pattern
	for _, name := range left {
		_ = os.Remove(name) // files of other users cannot be removed; a running process keeps its open files
	}
}

// createFile returns a new file that only this user can read. It removes the file's name at once if the system allows that,
// so that the file disappears when it is closed or when the process dies. Otherwise it returns the name, and the caller
// has to remove the file.
func (b *Store) createFile() (f *os.File, name string, err error) {
	if b.files.most <= 0 {
		return nil, "", b.refuseBody(errFull)
	}
	f, err = os.CreateTemp(b.dir, bodyFiles)
	if err != nil {
		return nil, "", b.refuseFile(err)
	}
	if os.Remove(f.Name()) != nil {
		name = f.Name()
	}
	return f, name, nil
}

// A quota is a number of bytes that owners share. An owner may never hold more bytes than remain free. So a single owner gets
// at most half, and a caller with many slow uploads does not keep out the others.
type quota struct {
	most int64
	used atomic.Int64
}

// take takes n bytes for an owner, and reports whether they were available. The counter own has the bytes that the owner holds.
func (q *quota) take(n int64, own *atomic.Int64) bool {
	for {
		used := q.used.Load()
		if left := q.most - used - n; n > 0 && own.Load()+n > left {
			return false
		}
		if q.used.CompareAndSwap(used, used+n) {
			own.Add(n)
			return true
		}
	}
}

// give returns n bytes to the quota.
func (q *quota) give(n int64, own *atomic.Int64) {
	own.Add(-n)
	q.used.Add(-n)
}
