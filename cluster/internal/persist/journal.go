package persist

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/timing"
	"github.com/noriahq/noria/cluster/internal/wait"
)

// A Journal passes the core's records to the state directory. Its methods are safe for concurrent use.
type Journal struct {
	WallTime func() time.Time // dates records and snapshots; tests replace it before the first use

	files      *snapshot.Journal // nil for a node that saves nothing
	syncAlways bool              // cluster.Config.StateSyncAlways

	hasRecords chan struct{} // signaled when a record waits to be written
	isDirty    atomic.Bool   // there are records since the last save began
	rejected   atomic.Uint64 // sync changes that could not be recorded
}

// syncEvery bounds the time until fsync.
const syncEvery = time.Second

// NewJournal returns the Journal of dir, which is nil for a node that saves nothing.
func NewJournal(dir *snapshot.Dir, syncAlways bool) *Journal {
	j := &Journal{WallTime: time.Now, syncAlways: syncAlways, hasRecords: make(chan struct{}, 1)}
	if dir != nil {
		j.files = dir.Journal()
	}
	return j
}

// IsEnabled reports whether the node has a state directory.
func (j *Journal) IsEnabled() bool { return j.files != nil }

// CountRejected counts a change that was rejected because Commit failed.
func (j *Journal) CountRejected() { j.rejected.Add(1) }

// Rejected returns the number of calls of CountRejected.
func (j *Journal) Rejected() uint64 { return j.rejected.Load() }

// Record is core.Config.Journal.
func (j *Journal) Record(msg *core.Message) {
	j.isDirty.Store(true)
	if isFirst := j.files.Append(j.WallTime(), msg.AppendRecord); isFirst {
		wait.Signal(j.hasRecords)
	}
}

// IsFailing reports whether records are being lost, as on a full or hung disk. A complete snapshot
// ends that, and is attempted every timing.RepairEvery, even when idle. It never blocks, so the
// caller may hold the core's lock.
func (j *Journal) IsFailing() bool { return j.files != nil && j.files.Failing() }

// Commit writes all records, and with syncAlways fsyncs them. On a hung disk it fails after about
// two seconds, and then immediately.
func (j *Journal) Commit() error {
	if j.files == nil {
		return nil
	}
	if err := j.files.Err(); err != nil { // Flush and Sync might wait for an attempt at repair
		wait.Signal(j.hasRecords)
		return err
	}
	if j.syncAlways {
		return j.files.Sync()
	}
	return j.files.Flush()
}

// WriteJournal flushes async records within a tick, until ctx ends.
func (s *Saver) WriteJournal(ctx context.Context) error {
	for s.config.Dir != nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.journal.hasRecords:
		}
		if err := clock.Sleep(ctx, timing.Tick); err != nil {
			return err
		}
		wait.Signal(s.hasWritten)
		if s.journal.files.Flush() != nil || s.journal.files.Size() > s.longJournal.Load() {
			wait.Signal(s.saveNow)
		}
	}
	return nil
}

// SyncJournal fsyncs records within syncEvery, until ctx ends.
func (s *Saver) SyncJournal(ctx context.Context) error {
	for s.config.Dir != nil {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.hasWritten:
		}
		if err := clock.Sleep(ctx, syncEvery-2*timing.Tick); err != nil {
			return err
		}
		if s.journal.files.Sync() != nil {
			wait.Signal(s.saveNow)
		}
	}
	return nil
}
