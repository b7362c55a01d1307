package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/internal/crash"
	"github.com/noriahq/noria/cluster/internal/driver"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/ring"
)

// A saver saves the node's buckets in Config.State, and loads them when the node starts.
type saver struct {
	self    *self
	guard   *crash.Guard
	peers   *peers.Directory
	driver  *driver.Driver
	store   *bucket.Store
	journal *journal

	dir      *snapshot.Dir // nil for a node that saves nothing
	wallTime func() time.Time

	hasWritten  chan struct{} // signaled when the journal has records that may not be on the disk
	saveNow     chan struct{} // signaled when the journal has failed, or is too long
	longJournal atomic.Int64  // the size from which a journal is too long

	isLeaving atomic.Bool // saveFirst has run, so saves do not pause, and keep what has moved away

	writing chan struct{} // has an element during a save, which may sleep; guards the next seven fields
	logged  time.Time     // when a failed save was last logged
	message []byte        // buffer of writePartition
	isFinal bool          // saveLast has run
	took    time.Duration // how long the last save took
	fresh   int           // how many of the files have the node's present buckets and no others
	written int           // snapshots that this run has written
	putOff  int           // turns since the last snapshot

	statusMu sync.Mutex
	status   StateStatus // guarded by statusMu
}

// StateStatus describes what a node with Config.State has saved.
type StateStatus struct {
	Dir        string        `json:"dir"`
	Saved      time.Time     `json:"saved,omitzero"` // when the last save ended, or found nothing new; zero before the first
	Took       time.Duration `json:"took_ns"`        // how long the last save took
	Partitions int           `json:"partitions"`     // the number of partitions in the last save
	Bytes      int64         `json:"bytes"`          // the size of the last save
	Failures   uint64        `json:"failures"`       // saves that failed
	Loaded     int           `json:"loaded"`         // partitions that were read at the start
	Unmerged   int           `json:"unmerged"`       // those of the loaded partitions that are not merged yet with the buckets of other members
	Skipped    int           `json:"skipped"`        // torn or corrupted files, which the node could not read completely at the start

	Founded      time.Time     `json:"founded,omitzero"`        // the identity of the fleet; zero if an older release has founded it
	Awaited      []ring.Member `json:"awaited,omitempty"`       // holders that the files name, while the node waits for a majority of them
	Unknown      int           `json:"unknown"`                 // partitions held here whose spending is lost: see Node.BeginAnew
	JournalBytes int64         `json:"journal_bytes"`           // the size of the journal since the last save began
	JournalErr   string        `json:"journal_error,omitempty"` // why the journal cannot be written; "" if it can
	Unrecorded   uint64        `json:"unrecorded"`              // changes with the durability sync that were refused for that reason
}

const (
	// minLongJournal is the least size at which a journal causes a save before its time. If the last save was larger, its size counts.
	minLongJournal = 64 << 20

	// repairEvery is how often a node tries to save while its journal has a gap.
	repairEvery = time.Second

	// failureLogEvery is how often a node logs that these tries fail.
	failureLogEvery = 10 * time.Second

	// freshFiles is how many saves a node makes after its last change. With two, the previous file can replace a corrupted one.
	freshFiles = 2

	// A node puts a snapshot off while the last one exceeds the journal by more than smallSnapshot, for maxPutOff turns in a row.
	// So its writes grow with its changes and not with its keys. The bound is for ephemeral buckets, which no journal has.
	smallSnapshot = 2 << 20
	maxPutOff     = 29

	// savePauses is how many pauses a save has, so that it leaves time for checks.
	savePauses = 256
)

// init prepares the saver for Config.State. It may raise d.boot, so it must be called before any other use of d.boot.
func (s *saver) init(node *self, j *journal) error {
	s.self, s.journal, s.dir, s.wallTime = node, j, node.config.State, time.Now
	if s.dir == nil {
		return nil
	}
	if s.self.isGateway() {
		return fmt.Errorf("%w: State: a gateway has no state to persist", ErrConfig)
	}
	info := s.dir.Info()
	if mine := s.self.config.Ring.String(); info.Ring != "" && info.Ring != mine {
		return fmt.Errorf("%w: State: %s was saved with the ring %q, this node has %q", ErrConfig, s.dir.Path(), info.Ring, mine)
	}
	s.self.boot = max(s.self.boot, info.Boot+1) // the clock may have been set back since the last run
	s.writing, s.hasWritten, s.saveNow = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	s.longJournal.Store(max(info.Bytes, minLongJournal))
	j.files, j.isAlways, j.hasRecords = s.dir.Journal(), s.self.config.StateSyncAlways, make(chan struct{}, 1)
	j.wallTime = func() time.Time { return s.wallTime() }
	s.status = StateStatus{Dir: s.dir.Path(), Skipped: len(s.dir.Skipped())}
	return nil
}

// stateStatus returns the StateStatus, or nil if the node saves nothing.
func (s *saver) stateStatus() *StateStatus {
	if s.dir == nil {
		return nil
	}
	s.statusMu.Lock()
	status := s.status
	s.statusMu.Unlock()
	s.driver.Inspect(func(c *core.Core) {
		status.Unmerged, status.Founded, status.Awaited = c.Unsaved(), c.Founded(), c.Awaited()
	})
	status.Unknown, status.JournalBytes, status.Unrecorded = len(s.store.UnknownPartitions()), s.journal.files.Size(), s.journal.refused.Load()
	if err := s.journal.files.Err(); err != nil && s.peers.View() != nil {
		status.JournalErr = err.Error()
	}
	return &status
}

// run saves the node's buckets every Config.StateEvery, until ctx ends.
func (s *saver) run(ctx context.Context) error {
	if s.dir == nil {
		return nil
	}
	if err := s.self.poll(ctx, func() bool { return s.peers.View() != nil }); err != nil {
		return err
	}
	every, logged := s.self.config.StateEvery, time.Time{}
	for {
		s.writing <- struct{}{}
		pause := max(every-s.took, every/2) // so that saves end StateEvery apart
		<-s.writing
		if err := s.awaitTurn(ctx, pause); err != nil {
			return err
		}
		if s.putOffSave() {
			continue
		}
		spread := every / 8
		if err := s.journal.files.Err(); err != nil {
			if spread = 0; time.Since(logged) >= failureLogEvery {
				logged = time.Now()
				if v := s.peers.View(); v != nil && v.SteppedDown() == s.self.name {
					s.self.log.Error("cannot write the journal, so this node has stepped down until its disk works", "err", err)
				} else {
					s.self.log.Error("cannot write the journal: checks with the durability sync follow on_lost until there is room on the disk", "err", err)
				}
			}
		} else if s.journal.files.Size() > s.longJournal.Load() {
			spread = min(spread, time.Second)
		}
		if s.save(ctx, spread, false) != nil { // save logs and counts the error, and the next save tries again
			_ = s.self.sleep(ctx, min(every, repairEvery)) // awaitTurn notices the end of ctx
		}
	}
}

// awaitTurn returns after the given pause, or when the journal needs a save.
func (s *saver) awaitTurn(ctx context.Context, pause time.Duration) error {
	turn := time.NewTimer(pause)
	defer turn.Stop()
	for ctx.Err() == nil && s.journal.files.Err() == nil && s.journal.files.Size() <= s.longJournal.Load() {
		select {
		case <-ctx.Done():
		case <-turn.C:
			return nil
		case <-s.saveNow:
		}
	}
	return ctx.Err()
}

// putOffSave reports whether the journal is too short to be worth a snapshot. If so, the files count as up to date. The first
// snapshots of a run are not put off, because they replace the files of earlier runs, which may be damaged.
func (s *saver) putOffSave() bool {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	last, files := s.dir.Info(), s.journal.files
	isShort := files.Err() == nil && files.Size()+smallSnapshot < last.Bytes
	if !isShort || s.written < freshFiles || s.putOff == maxPutOff || s.head(false).Members != last.Members {
		return false
	}
	s.putOff++
	s.skipSave()
	return true
}

// saveFirst saves all buckets before a leaving node hands them over. They stay in its files, in case the new holders lose theirs.
// It takes at most a third of the time until ctx ends.
func (s *saver) saveFirst(ctx context.Context) {
	s.isLeaving.Store(true)
	if end, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/3)
		defer cancel()
	}
	_ = s.save(ctx, 0, false) // if the error persists, saveLast returns it
}

// saveLast makes the node stop deciding for good, and saves the buckets that the others have not taken over. An error wraps
// ErrNotSaved.
func (s *saver) saveLast() error {
	if s.dir == nil {
		return nil
	}
	s.driver.Step(func(c *core.Core, now bucket.Instant) { c.Seal(now) })
	return s.save(context.Background(), 0, true)
}

// save writes a snapshot of the node's buckets and replicas, and begins the next file of the journal. The argument spread is the total time for which the save pauses, to leave the processors
// to checks. save logs and counts an error, which wraps ErrNotSaved. If ctx ends, save stops without an error. It writes nothing
// if the files are up to date, unless this is the last save.
func (s *saver) save(ctx context.Context, spread time.Duration, isLast bool) error {
	if s.dir == nil {
		return nil
	}
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if s.isFinal {
		return nil
	}
	s.isFinal = isLast
	began, head := time.Now(), s.head(isLast)
	if s.isModified() || head.Members != s.dir.Info().Members {
		s.fresh = 0
	}
	if s.fresh >= freshFiles && !isLast {
		s.skipSave()
		return nil
	}
	s.fresh++
	info, err := s.write(head, func(w *snapshot.Writer) error { return s.writePartitions(ctx, w, spread) })
	if s.took = time.Since(began); err != nil {
		s.fresh = 0
	}
	switch {
	case err == nil:
		s.written, s.putOff = s.written+1, 0
		s.statusMu.Lock()
		s.status.Saved, s.status.Took, s.status.Partitions, s.status.Bytes = s.wallTime(), s.took, info.Partitions, info.Bytes
		s.statusMu.Unlock()
		s.longJournal.Store(max(info.Bytes, minLongJournal))
		s.self.log.Debug("saved", "partition_count", info.Partitions, "partition", info.Partitions, "took", s.took)
	case ctx.Err() == nil:
		s.statusMu.Lock()
		s.status.Failures++
		s.statusMu.Unlock()
		if isLast || time.Since(s.logged) >= failureLogEvery {
			s.logged = time.Now()
			s.self.log.Error("cannot save, the buckets that were saved before stay", "err", err)
		}
		return fmt.Errorf("%w: %w", ErrNotSaved, err)
	}
	return nil
}

// isModified reports whether the files may lack anything that has happened since its last call.
func (s *saver) isModified() bool {
	hasRecords, isModified := s.journal.isDirty.Swap(false), s.store.Modified()
	return hasRecords || isModified || s.journal.files.Err() != nil
}

// write begins the next file of the journal, and writes the snapshot that this file continues.
func (s *saver) write(head snapshot.Head, save func(*snapshot.Writer) error) (info snapshot.Info, err error) {
	if head.Journal, err = s.journal.files.Rotate(head); err != nil {
		return info, err
	}
	s.driver.Inspect(func(c *core.Core) {
		c.RecordFleet()
		s.journal.isDirty.Store(false) // the snapshot has all that was recorded so far
	})
	_ = s.journal.files.Sync() // after an error the journal keeps its gap, and causes another save
	return s.dir.Write(head, save)
}

// skipSave records that the files are up to date, as if a save had just written them. The caller holds s.writing.
func (s *saver) skipSave() {
	s.took = 0
	s.statusMu.Lock()
	defer s.statusMu.Unlock()
	s.status.Saved = s.wallTime()
}

// head returns the header of a save.
func (s *saver) head(isLast bool) snapshot.Head {
	h := snapshot.Head{Ring: s.self.config.Ring.String(), Boot: s.self.boot, Written: s.wallTime(), Members: 1}
	if v := s.peers.View(); v != nil {
		h.Members = max(len(v.Holders()), 1)
	}
	if isLast { // if the whole cluster stops, the others may have left a moment ago, and will come back too
		h.Members = max(h.Members, s.dir.Info().Members)
	}
	return h
}

func (s *saver) writePartitions(ctx context.Context, w *snapshot.Writer, spread time.Duration) error {
	count := s.driver.Partitions()
	for p := range count {
		if p%(count/savePauses+1) == 0 && !s.isLeaving.Load() && !s.journal.isFailing() {
			if err := s.self.sleep(ctx, spread/savePauses); err != nil {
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

func (s *saver) writePartition(w *snapshot.Writer, p int) error {
	var wall time.Time
	messages := driver.Read(s.driver, func(c *core.Core) []*core.Message {
		wall = s.wallTime()
		return c.SaveMessages(s.self.now(), ring.Partition(p))
	})
	if first := s.guard.Err(); first != nil { // the buckets may be wrong, so the last save stays
		return first
	}
	if len(messages) == 0 && s.isLeaving.Load() {
		return w.Keep(p)
	}
	for _, msg := range messages {
		s.message = msg.Append(s.message[:0])
		if err := w.Add(p, wall, s.message); err != nil {
			return err
		}
	}
	return nil
}
