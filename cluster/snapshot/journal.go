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

// maxPending is how many bytes may wait to be written. Beyond that the disk is too slow, and the journal fails.
const maxPending = 256 << 20

// errNoFile is the error of a Journal before its first file, and after Close.
var errNoFile = errors.New("the journal is not open")

// An ioLock is a mutex that is held during I/O. It is fair, and unlike with sync.Mutex, simulated time passes while it is awaited.
type ioLock chan struct{}

func (l ioLock) Lock()   { l <- struct{}{} }
func (l ioLock) Unlock() { <-l }

// A Journal records what changes between two snapshots. Its methods are safe for concurrent use.
//
// After an error it has a gap, so Flush and Sync keep failing. They work again after Rotate and a snapshot that names the new file.
type Journal struct {
	dir   *Dir
	table *crc32.Table

	syncing ioLock // held during a sync of file; comes before writing
	synced  uint64 // the bytes that are on the disk; guarded by syncing

	writing  ioLock     // held during a write; comes before mu
	file     *disk.File // changed under both syncing and writing
	spare    []byte     // guarded by writing
	isMarked bool       // file has historyVersion; guarded by writing

	mu       sync.Mutex
	pending  []byte // frames that are not written yet; guarded by mu, like all fields below
	appended uint64 // bytes of all frames so far
	written  uint64 // those of them that the operating system has
	begin    uint64 // the value of appended when the present file began
	number   uint64 // of the present file
	isFailed bool   // the present file takes no more frames
	awaits   bool   // Rotate was called, and no snapshot has named the present file
	isUnused bool   // the present file began in a gap that is still open, so no answer relies on it
	mustTear bool   // the present file has failed, and does not show that yet
	err      error  // the cause of a gap

	pendingHistory bool // pending has a message of AppendHistory
}

// Journal returns the journal of d. It takes messages after the first call of Begin or Rotate.
func (d *Dir) Journal() *Journal { return &d.journal }

// Append adds a message with the wall time of its state. The function appends the message to its argument, and must not call j.
// Append does not wait for the disk. It reports whether this is the only message that waits for Flush.
func (j *Journal) Append(saved time.Time, appendMessage func([]byte) []byte) (isFirst bool) {
	return j.append(saved, appendMessage, false)
}

// AppendHistory is Append for a message with sliding windows or bans. It gives the file format 5, which older releases reject.
func (j *Journal) AppendHistory(saved time.Time, appendMessage func([]byte) []byte) (isFirst bool) {
	return j.append(saved, appendMessage, true)
}

func (j *Journal) append(saved time.Time, appendMessage func([]byte) []byte, hasHistory bool) (isFirst bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isFailed {
		return false
	}
	at := len(j.pending)
	b := append(append(j.pending, make([]byte, frameHead)...), isRecord)
	b = appendMessage(binary.AppendVarint(b, saved.UnixNano()))
	body := b[at+frameHead:]
	if len(body) > bodyMost || len(b) > maxPending {
		j.failLocked(fmt.Errorf("cannot queue a message of %d bytes behind %d unwritten bytes: the disk is too slow", len(body), at))
		return true
	}
	binary.LittleEndian.PutUint32(b[at:], uint32(len(body)))
	binary.LittleEndian.PutUint32(b[at+4:], crc32.Checksum(body, j.table))
	j.pending, j.appended = b, j.appended+uint64(len(b)-at)
	j.pendingHistory = j.pendingHistory || hasHistory
	return at == 0
}

// Flush passes all messages to the operating system, so that they outlast the process. Calls at the same time share one write.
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
	return j.written >= end && !j.mustTear, j.err
}

// write is Flush for a caller that holds j.writing.
func (j *Journal) write() error {
	j.mu.Lock()
	b, end, number, hasHistory := j.pending, j.appended, j.number, j.pendingHistory
	j.pending, j.pendingHistory = j.spare[:0], false
	j.mu.Unlock()
	var err error
	if len(b) > 0 && hasHistory && !j.isMarked {
		j.isMarked, err = true, j.dir.markHistory(j.dir.journalPath(number))
	}
	if len(b) > 0 && err == nil {
		_, err = j.file.Write(b)
	}
	j.spare = nil
	if cap(b) <= bodyMost { // a large buffer is needed only while partitions move
		j.spare = b
	}
	j.mu.Lock()
	j.written = max(j.written, end)
	if err != nil {
		j.failLocked(err)
	}
	mustTear, err := j.mustTear, j.err
	j.mu.Unlock()
	if mustTear && j.dir.tearJournal(number) {
		j.mu.Lock()
		defer j.mu.Unlock()
		j.mustTear = false
	}
	return err
}

// Sync is Flush, and also waits until the messages are on the disk, so that they outlast a loss of power. Calls at the same time
// share that wait.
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
		return j.Flush() // it tears the file
	}
	return nil
}

// syncFile puts what is written on the disk. The caller holds j.syncing.
func (j *Journal) syncFile() {
	j.mu.Lock()
	end, isFailed := j.written, j.isFailed
	j.mu.Unlock()
	j.synced = end
	if isFailed {
		return
	}
	if err := j.file.Sync(); err != nil { // the system may have dropped the data, so a second try would prove nothing
		j.mu.Lock()
		defer j.mu.Unlock()
		j.failLocked(err)
	}
}

// failLocked records a gap. The caller holds j.mu.
func (j *Journal) failLocked(err error) {
	j.isFailed, j.err, j.pending, j.written = true, err, nil, j.appended
	j.mustTear = !errors.Is(err, errNoFile)
}

// failIfHung records a gap if err shows a hung disk, so that an idle journal reports it too.
func (j *Journal) failIfHung(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if errors.Is(err, disk.ErrHung) && !j.isFailed {
		j.failLocked(err)
	}
}

// Failing reports whether the journal has a gap. Unlike Err, it does not count the time before Begin and after Dir.Close. It never
// waits for the disk.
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

// Size returns the bytes of the messages in the present file.
func (j *Journal) Size() int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return int64(j.appended - j.begin)
}

// Begin starts the first file of a run, which continues the files that Dir.ReadJournal reads.
func (j *Journal) Begin(h Head) error {
	_, err := j.Rotate(h)
	j.mu.Lock()
	j.awaits, j.isUnused, j.err = false, false, err
	j.mustTear = err != nil // the last run's file is not the end of the records any more
	j.mu.Unlock()
	return j.Flush()
}

// Rotate starts another file, and returns its number for the Head of the snapshot that follows. If the last snapshot has failed,
// the file that was started for it goes on. Only one call of Rotate or Dir.Write may run at a time.
func (j *Journal) Rotate(h Head) (number uint64, err error) {
	j.mu.Lock()
	number, goesOn := j.number, j.awaits && !j.isFailed
	if j.isUnused && !goesOn { // the next file replaces it, so that files do not pile up on a disk that keeps failing
		number--
	}
	j.mu.Unlock()
	if goesOn {
		return number, nil
	}
	_ = j.Flush() // it tears a failed file, which must happen before another one takes its name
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
	if j.mustTear { // the old file would look complete
		err := j.err
		j.mu.Unlock()
		j.writing.Unlock()
		return 0, cmp.Or(err, next.Close())
	}
	j.file, j.number, j.begin, j.isFailed, j.awaits = next, number+1, j.written, false, true
	j.isUnused, j.isMarked = j.err != nil, false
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

// onSnapshot records that a snapshot has everything before the file with the given number.
func (j *Journal) onSnapshot(number uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isUnused = false
	if j.number == number && !j.isFailed {
		j.awaits, j.err = false, nil
	}
}

// close closes the present file. Messages that wait for Flush are dropped, as they are if the process dies.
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
