// Package persist saves a node's buckets and voters in its state directory, and loads them when the node starts.
//
// The core calls Journal.Record and VoterFile.Save under its lock, so these never wait for the
// disk. A Saver reaches the core only through Core, and does no I/O meanwhile. Package snapshot has
// the file formats.
package persist

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// ErrNotSaved is wrapped by the error of a failed save.
var ErrNotSaved = protocol.ErrNotSaved

// Core gives a Saver access to the node's core.
type Core interface {
	Step(func(*core.Core, bucket.Instant))
	Inspect(func(*core.Core)) // unlike Step, it sends none of the core's messages
	Partitions() int
}

// Config configures a Saver.
type Config struct {
	Core  Core
	Self  ring.Member
	Dir   *snapshot.Dir // nil for a node that saves nothing
	Ring  string
	Boot  uint64
	Every time.Duration // the time between snapshots
	Log   *slog.Logger

	Now      func() bucket.Instant
	View     func() *peers.View // see peers.Directory.View
	Modified func() bool        // see store.Store.Modified
	PanicErr func() error       // see crash.Guard.Err
}

// A Saver writes snapshots of the node's buckets, and flushes the journal. Its methods are safe for concurrent use.
type Saver struct {
	config  Config
	journal *Journal

	hasWritten  chan struct{} // signaled when the journal has records that may not be on the disk
	saveNow     chan struct{} // signaled when the journal has failed, or is too long
	longJournal atomic.Int64  // the size from which a journal is too long

	isLeaving atomic.Bool // SaveFirst has run, so saves do not pause, and keep what has moved away

	writing  chan struct{} // semaphore for a save, which may sleep; guards the next seven fields
	logged   time.Time     // when a failed save was last logged
	message  []byte        // buffer of writePartition
	isFinal  bool          // SaveLast has run
	took     time.Duration // of the last save
	fresh    int           // number of up-to-date snapshot files
	written  int           // snapshots since startup
	deferred int           // intervals since the last snapshot

	statusMu sync.Mutex
	status   Status // guarded by statusMu
}

// Status has a Saver's part of cluster.StateStatus, which documents the fields.
type Status struct {
	Saved                       time.Time
	Took                        time.Duration
	Bytes                       int64
	Failures                    uint64
	Partitions, Loaded, Skipped int
	PredatesVoters              bool
}

const (
	// A journal larger than minLongJournal and the last snapshot triggers an early save.
	minLongJournal = 64 << 20

	failureLogEvery = 10 * time.Second

	// A node writes freshFiles snapshots after the last change, so that one can replace a corrupt
	// other.
	freshFiles = 2

	// A snapshot is deferred while the last exceeds the journal by over smallSnapshot, so writes
	// scale with changes, not keys. maxDeferred bounds that, because ephemeral buckets are not
	// journaled.
	smallSnapshot = 2 << 20
	maxDeferred   = 29

	// A save pauses savePauses times, to leave CPU for checks.
	savePauses = 256
)

// NewSaver returns the Saver of a node whose core writes to the given journal. It starts nothing.
func NewSaver(c Config, journal *Journal) *Saver {
	s := &Saver{config: c, journal: journal}
	s.writing, s.hasWritten, s.saveNow = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	if c.Dir != nil {
		s.longJournal.Store(max(c.Dir.Info().Bytes, minLongJournal))
		s.status.Skipped = len(c.Dir.Skipped())
	}
	return s
}

// Status describes the load and the saves so far.
func (s *Saver) Status() Status {
	s.statusMu.Lock()
	defer s.statusMu.Unlock()
	return s.status
}

// Run saves the node's buckets every Config.Every, until ctx ends.
func (s *Saver) Run(ctx context.Context) error {
	if s.config.Dir == nil {
		return nil
	}
	if err := wait.Poll(ctx, func() bool { return s.config.View() != nil }); err != nil {
		return err
	}
	every, logged := s.config.Every, time.Time{}
	for {
		s.writing <- struct{}{}
		pause := max(every-s.took, every/2) // so that saves end Config.Every apart
		<-s.writing
		if err := s.awaitSaveDue(ctx, pause); err != nil {
			return err
		}
		if s.deferSave() {
			continue
		}
		spread := every / 8
		if err := s.journal.files.Err(); err != nil {
			spread = 0
			if time.Since(logged) >= failureLogEvery {
				logged = time.Now()
				if v := s.config.View(); v != nil && v.SteppedDown() == s.config.Self {
					s.config.Log.Error("cannot write the journal; stepped down until the disk recovers", "err", err)
				} else {
					s.config.Log.Error("cannot write the journal; checks with sync durability follow on_lost until the disk recovers",
						"err", err)
				}
			}
		} else if s.journal.files.Size() > s.longJournal.Load() {
			spread = min(spread, time.Second)
		}
		if s.Save(ctx, spread, false) != nil { // Save logs and counts the error, and the next save tries again
			_ = clock.Sleep(ctx, min(every, timing.RepairEvery)) // awaitSaveDue notices the end of ctx
		}
	}
}

// awaitSaveDue returns after pause, or when the journal needs a save.
func (s *Saver) awaitSaveDue(ctx context.Context, pause time.Duration) error {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for ctx.Err() == nil && s.journal.files.Err() == nil && s.journal.files.Size() <= s.longJournal.Load() {
		select {
		case <-ctx.Done():
		case <-timer.C:
			return nil
		case <-s.saveNow:
		}
	}
	return ctx.Err()
}

// deferSave reports whether the journal is too short to justify a snapshot. The first snapshots are
// never deferred, because they replace possibly damaged files.
func (s *Saver) deferSave() bool {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	last, files := s.config.Dir.Info(), s.journal.files
	isShort := files.Err() == nil && files.Size()+smallSnapshot < last.Bytes
	if !isShort || s.written < freshFiles || s.deferred == maxDeferred || s.head(false).Members != last.Members {
		return false
	}
	s.deferred++
	s.skipSave()
	return true
}

// SaveFirst saves all buckets before a leaving node hands them over. They stay in its files, in
// case the new holders lose theirs. It takes at most a third of the time until ctx ends.
func (s *Saver) SaveFirst(ctx context.Context) {
	s.isLeaving.Store(true)
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/3)
		defer cancel()
	}
	_ = s.Save(ctx, 0, false) // if the error persists, SaveLast returns it
}

// SaveLast makes the node stop deciding for good, and saves the buckets that the others have not
// taken over. An error wraps ErrNotSaved.
func (s *Saver) SaveLast() error {
	if s.config.Dir == nil {
		return nil
	}
	s.config.Core.Step(func(c *core.Core, now bucket.Instant) { c.Seal(now) })
	return s.Save(context.Background(), 0, true)
}

// Save snapshots the buckets and replicas, and rotates the journal, pausing for spread in total. It
// skips up-to-date files unless isLast. Errors are logged, counted, and wrap ErrNotSaved.
// Cancellation is not an error.
func (s *Saver) Save(ctx context.Context, spread time.Duration, isLast bool) error {
	if s.config.Dir == nil {
		return nil
	}
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if s.isFinal {
		return nil
	}
	s.isFinal = isLast
	began, head := time.Now(), s.head(isLast)
	if s.isModified() || head.Members != s.config.Dir.Info().Members {
		s.fresh = 0
	}
	if s.fresh >= freshFiles && !isLast {
		s.skipSave()
		return nil
	}
	s.fresh++
	info, err := s.write(head, func(w *snapshot.Writer) error { return s.writePartitions(ctx, w, spread) })
	s.took = time.Since(began)
	if err != nil {
		s.fresh = 0
	}
	switch {
	case err == nil:
		s.written, s.deferred = s.written+1, 0
		s.statusMu.Lock()
		s.status.Saved, s.status.Took, s.status.Partitions, s.status.Bytes = s.journal.WallTime(), s.took, info.Partitions, info.Bytes
		s.statusMu.Unlock()
		s.longJournal.Store(max(info.Bytes, minLongJournal))
		s.config.Log.Debug("saved", "partition_count", info.Partitions, "took", s.took)
	case ctx.Err() == nil:
		s.statusMu.Lock()
		s.status.Failures++
		s.statusMu.Unlock()
		if isLast || time.Since(s.logged) >= failureLogEvery {
			s.logged = time.Now()
			s.config.Log.Error("cannot write a snapshot; keeping the previous one", "err", err)
		}
		return fmt.Errorf("%w: %w", ErrNotSaved, err)
	}
	return nil
}

// isModified reports whether the files may lack anything that has happened since its last call.
func (s *Saver) isModified() bool {
	hasRecords, isModified := s.journal.isDirty.Swap(false), s.config.Modified()
	return hasRecords || isModified || s.journal.files.Err() != nil
}

func (s *Saver) write(head snapshot.Head, save func(*snapshot.Writer) error) (info snapshot.Info, err error) {
	if head.Journal, err = s.journal.files.Rotate(head); err != nil {
		return info, err
	}
	s.config.Core.Inspect(func(c *core.Core) {
		c.RecordFleet()
		s.journal.isDirty.Store(false) // the snapshot has all that was recorded so far
	})
	_ = s.journal.files.Sync() // after an error the journal keeps its gap, and causes another save
	return s.config.Dir.Write(head, save)
}

// skipSave marks the files as up to date. The caller holds s.writing.
func (s *Saver) skipSave() {
	s.took = 0
	s.statusMu.Lock()
	defer s.statusMu.Unlock()
	s.status.Saved = s.journal.WallTime()
}

func (s *Saver) head(isLast bool) snapshot.Head {
	h := snapshot.Head{Ring: s.config.Ring, Boot: s.config.Boot, Written: s.journal.WallTime(), Members: 1}
	if v := s.config.View(); v != nil {
		h.Members = max(len(v.Holding), 1)
	}
	if isLast { // if the whole cluster stops, the others may have left a moment ago, and will come back too
		h.Members = max(h.Members, s.config.Dir.Info().Members)
	}
	return h
}

func (s *Saver) writePartitions(ctx context.Context, w *snapshot.Writer, spread time.Duration) error {
	count := s.config.Core.Partitions()
	for p := range count {
		if p%(count/savePauses+1) == 0 && !s.isLeaving.Load() && !s.journal.IsFailing() {
			if err := clock.Sleep(ctx, spread/savePauses); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := s.writePartition(w, p); err != nil {
			return err
		}
	}
	return nil
}

func (s *Saver) writePartition(w *snapshot.Writer, p int) error {
	var wall time.Time
	var messages []*core.Message
	s.config.Core.Inspect(func(c *core.Core) {
		wall, messages = s.journal.WallTime(), c.SaveMessages(s.config.Now(), ring.Partition(p))
	})
	if err := s.config.PanicErr(); err != nil { // the buckets may be wrong, so the last save stays
		return err
	}
	if len(messages) == 0 && s.isLeaving.Load() && !s.hasOlderSnapshot() { // see core.Upgrade.FilterCarried
		return w.Keep(p)
	}
	for _, msg := range messages {
		s.message = msg.AppendRecord(s.message[:0])
		if err := w.Add(p, wall, s.message); err != nil {
			return err
		}
	}
	return nil
}
