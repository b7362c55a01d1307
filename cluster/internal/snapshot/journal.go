package snapshot

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
)

// maxPending bounds unwritten bytes. Beyond it, the journal fails.
const maxPending = 256 << 20

// errNoFile applies before the first file and after Close.
var errNoFile = errors.New("the journal is not open")

// An ioLock is a fair mutex for I/O. Unlike sync.Mutex, it lets synctest time advance.
type ioLock chan struct{}

func (l ioLock) Lock()   { l <- struct{}{} }
func (l ioLock) Unlock() { <-l }

// A Journal logs changes between snapshots. It is safe for concurrent use.
//
// An error leaves a gap: Flush and Sync fail until Rotate and a snapshot that references the new file.
type Journal struct {
	dir   *Dir
	table *crc32.Table

	syncing ioLock // lock order: syncing, writing, mu
	synced  uint64 // durable bytes; guarded by syncing

	writing ioLock
	file    *disk.File // changed under both syncing and writing
	spare   []byte     // guarded by writing

	mu             sync.Mutex
	pending        []byte // unwritten frames; guarded by mu, like all fields below
	appended       uint64 // total bytes
	written        uint64 // bytes passed to the OS
	begin          uint64 // appended at the start of the current file
	number         uint64 // of the current file
	isFailed       bool   // the file accepts no more frames
	awaitsSnapshot bool   // no snapshot references the rotated file yet
	isUnused       bool   // the file began in a still-open gap, so no response relies on it
	mustMarkTorn   bool   // the file failed but still looks intact
	err            error  // the cause of a gap
}

// Journal returns d's journal, which accepts messages after Begin or Rotate.
func (d *Dir) Journal() *Journal { return &d.journal }

// Append buffers a message with its state's wall time, without I/O, and reports whether it is the
// only one awaiting Flush. appendMessage appends the message to its argument, and must not call j.
func (j *Journal) Append(saved time.Time, appendMessage func([]byte) []byte) (isFirst bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isFailed {
		return false
	}
	at := len(j.pending)
	b := append(append(j.pending, make([]byte, frameHeaderSize)...), frameTypeRecord)
	b = appendMessage(binary.AppendVarint(b, saved.UnixNano()))
	body := b[at+frameHeaderSize:]
	if len(body) > maxBodySize || len(b) > maxPending {
		j.failLocked(fmt.Errorf("cannot queue a message of %d bytes behind %d unwritten bytes: the disk is too slow", len(body), at))
		return true
	}
	binary.LittleEndian.PutUint32(b[at:], uint32(len(body)))
	binary.LittleEndian.PutUint32(b[at+4:], crc32.Checksum(body, j.table))
	j.pending, j.appended = b, j.appended+uint64(len(b)-at)
	return at == 0
}

// Flush writes all messages to the OS, so that they survive a process crash. Concurrent calls share a write.
func (j *Journal) Flush() error {
	j.mu.Lock()
	end := j.appended
	j.mu.Unlock()
	if isDone, err := j.isFlushed(end); isDone {
		return err
	}
	j.writing.Lock()
	defer j.writing.Unlock()
	if isDone, err := j.isFlushed(end); isDone {
		return err
	}
	return j.write()
}

// isFlushed reports whether the bytes before end need no more I/O, and returns the cause of a gap.
func (j *Journal) isFlushed(end uint64) (bool, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.written >= end && !j.mustMarkTorn, j.err
}

// write is Flush for a caller that holds j.writing.
func (j *Journal) write() error {
	j.mu.Lock()
	b, end, number := j.pending, j.appended, j.number
	j.pending = j.spare[:0]
	j.mu.Unlock()
	var err error
	if len(b) > 0 {
		_, err = j.file.Write(b)
	}
	j.spare = nil
	if cap(b) <= maxBodySize { // a large buffer is needed only while partitions move
		j.spare = b
	}
	j.mu.Lock()
	j.written = max(j.written, end)
	if err != nil {
		j.failLocked(err)
	}
	mustMarkTorn, err := j.mustMarkTorn, j.err
	j.mu.Unlock()
	if mustMarkTorn && j.dir.markJournalTorn(number) {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.mustMarkTorn = false
	}
	return err
}

// Sync flushes and fsyncs, so that messages survive a power loss. Concurrent calls share an fsync.
func (j *Journal) Sync() error {
	j.mu.Lock()
	end := j.appended
	j.mu.Unlock()
	j.syncing.Lock()
	defer j.syncing.Unlock()
	if j.synced < end {
		_ = j.Flush() // j keeps the error
		j.syncFile()
	}
	if j.Err() != nil {
		return j.Flush() // marks the file torn
	}
	return nil
}

// syncFile syncs even a failed file, whose earlier messages were acknowledged. It requires j.syncing.
func (j *Journal) syncFile() {
	j.mu.Lock()
	j.synced = j.written
	j.mu.Unlock()
	if j.file == nil {
		return
	}
	if err := j.file.Sync(); err != nil { // no retry: the OS may have dropped the data
		j.mu.Lock()
		defer j.mu.Unlock()
		j.failLocked(err)
	}
}

// failLocked records a gap. The caller holds j.mu.
func (j *Journal) failLocked(err error) {
	j.isFailed, j.err, j.pending, j.written = true, err, nil, j.appended
	j.mustMarkTorn = !errors.Is(err, errNoFile)
}

// failIfHung records a gap if err shows a hung disk, so that an idle journal reports it too.
func (j *Journal) failIfHung(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if errors.Is(err, disk.ErrHung) && !j.isFailed {
		j.failLocked(err)
	}
}

// Failing reports whether the journal has a gap. Unlike Err, it does not count the time before
// Begin and after Dir.Close. It never waits for the disk.
func (j *Journal) Failing() bool {
	err := j.Err()
	return err != nil && !errors.Is(err, errNoFile)
}

// Err returns the cause of a gap, or nil.
func (j *Journal) Err() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.err
}

// Size returns the message bytes in the current file.
func (j *Journal) Size() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return int64(j.appended - j.begin)
}

// Begin starts the first file of a run, which continues the files that Dir.ReadJournal reads.
// It syncs those first.
func (j *Journal) Begin(h Head) error {
	err := j.dir.syncRecovered()
	if err == nil {
		_, err = j.Rotate(h)
	}
	j.mu.Lock()
	j.awaitsSnapshot, j.isUnused, j.err = false, false, err
	j.mustMarkTorn = err != nil // the previous run's file must not look complete
	j.mu.Unlock()
	return j.Flush()
}

// Rotate starts a new file and returns its number for the next snapshot's Head. It reuses the file
// of a failed snapshot. Only one Rotate or Dir.Write may run at a time.
func (j *Journal) Rotate(h Head) (number uint64, err error) {
	j.mu.Lock()
	number, reuse := j.number, j.awaitsSnapshot && !j.isFailed
	if j.isUnused && !reuse { // replace it, so that files do not pile up on a failing disk
		number--
	}
	j.mu.Unlock()
	if reuse {
		return number, nil
	}
	_ = j.Flush() // mark a failed file torn before its name is reused
	if isDone, err := j.isFlushed(0); !isDone {
		return 0, err
	}
	next, err := j.dir.createJournal(number+1, h)
	if err != nil {
		j.failIfHung(err)
		return 0, err
	}
	j.syncing.Lock()
	defer j.syncing.Unlock()
	j.writing.Lock()
	old := j.file
	_ = j.write() // j keeps the error
	j.mu.Lock()
	if j.mustMarkTorn { // the old file would look complete
		err := j.err
		j.mu.Unlock()
		j.writing.Unlock()
		return 0, cmp.Or(err, next.Close())
	}
	j.file, j.number, j.begin, j.isFailed, j.awaitsSnapshot = next, number+1, j.written, false, true
	j.isUnused = j.err != nil
	j.mu.Unlock()
	j.writing.Unlock()
	if old == nil {
		return number + 1, nil
	}
	if err := cmp.Or(old.Sync(), old.Close()); err != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.err = err // the snapshot closes this gap
	}
	return number + 1, nil
}

// fileErr returns the cause of the gap if number is the current file and has failed.
func (j *Journal) fileErr(number uint64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if number > 0 && number == j.number && j.isFailed {
		return j.err
	}
	return nil
}

// keepFile stops Rotate from replacing the current file, which a snapshot is about to reference.
func (j *Journal) keepFile() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isUnused = false
}

// onSnapshot records that a snapshot covers all files before number.
func (j *Journal) onSnapshot(number uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.number == number && !j.isFailed {
		j.awaitsSnapshot, j.err = false, nil
	}
}

// close drops unflushed messages, as a crash would.
func (j *Journal) close() error {
	j.syncing.Lock()
	defer j.syncing.Unlock()
	j.writing.Lock()
	defer j.writing.Unlock()
	j.mu.Lock()
	j.failLocked(errNoFile)
	j.mu.Unlock()
	file := j.file
	j.file = nil
	if file == nil {
		return nil
	}
	return file.Close()
}
