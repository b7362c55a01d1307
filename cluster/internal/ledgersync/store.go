package ledgersync

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
	"github.com/noriahq/noria/cluster/internal/persist"
	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/ledger"
)

// A localLedger is the local ledger (overrides and API keys), in memory and on disk.
//
// Local changes are written first, so one that cannot be saved is not applied. Peers' changes are
// applied first, because revocations must work on a full disk, and streams must not wait for one.
type localLedger struct {
	entries ledger.Map
	dir     *snapshot.Dir // nil for a node that saves nothing
	log     *slog.Logger
	wake    chan struct{} // wakes run

	hadFile    bool        // load has found a file; constant afterwards
	wasDamaged atomic.Bool // load has found damage
	isDamaged  atomic.Bool // the entries come from a damaged file, here or at another node, and are not repaired yet

	writing  chan struct{} // semaphore for the file, which a hung disk holds for seconds; taken before mu
	inFile   int           // includes superseded entries; guarded by writing
	isTorn   bool          // the next write must replace the file: an append would turn a torn end into damage; guarded by writing
	isMarked bool          // the directory may have the marker of a damaged ledger; guarded by writing

	mu      sync.Mutex
	backlog []ledger.Entry // in memory and not in the file; guarded by mu
	isStale bool           // the file has to be written whole; guarded by mu
	isDirty bool           // the next flush has work; guarded by mu
	begun   int            // last flush started, from 1; guarded by mu
	saved   int            // last successful flush; guarded by mu
	failure error          // of the last flush; guarded by mu
}

const (
	// Beyond maxBacklog pending entries, the file is rewritten instead.
	maxBacklog = 50_000

	saveRetry = 2 * time.Second
)

type unsavedError struct{ cause error }

func (e unsavedError) Error() string   { return "the ledger could not be saved: " + e.cause.Error() }
func (e unsavedError) Unwrap() []error { return []error{persist.ErrNotSaved, e.cause} }

func (s *localLedger) init(dir *snapshot.Dir, log *slog.Logger) {
	s.dir, s.log, s.wake, s.writing = dir, log, make(chan struct{}, 1), make(chan struct{}, 1)
}

// load skips damaged parts. Other errors are fatal, because the node would overwrite the file.
func (s *localLedger) load() error {
	if s.dir == nil {
		return nil
	}
	s.hadFile = s.dir.HasLedger()
	var read []ledger.Entry
	err := s.dir.ReadLedger(func(batch []byte) error {
		m, err := reconcile.Decode(batch)
		s.inFile += len(m.Entries)
		if read = append(read, m.Entries...); len(read) >= 1000 { // each Merge copies a path of the tree
			s.entries.Merge(read...)
			read = read[:0]
		}
		return err
	})
	s.entries.Merge(read...)
	if errors.Is(err, snapshot.ErrTorn) {
		s.isMarked = errors.Is(err, snapshot.ErrLedgerDamaged)
		s.wasDamaged.Store(s.isMarked)
		s.isDamaged.Store(s.isMarked)
		help := "only an unconfirmed write is incomplete, as after a power loss; no action is needed"
		if s.isMarked {
			help = errLedgerDamaged.Error()
		}
		s.log.Error("skipped an unreadable part of the saved overrides and API keys", "err", err, "help", help)
	} else if err != nil {
		return fmt.Errorf("read the saved ledger: %w", err)
	}
	// After a crash, entries may be only in the page cache. If their fsync has failed, another one
	// would not write them. So nothing is confirmed or appended before the file is replaced.
	if s.hadFile || s.isMarked {
		s.isTorn = true
		s.rewriteSoon()
	}
	return nil
}

// commit saves the node's own change and then merges it. An error wraps ErrNotSaved.
func (s *localLedger) commit(entries []ledger.Entry) error {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	if s.dir != nil {
		switch err := s.append(entries); {
		case errors.Is(err, disk.ErrHung), errors.Is(err, disk.ErrIndeterminate):
			s.isTorn = true
			s.rewriteSoon() // the file may have the change, or a part of it
			return fmt.Errorf("%w; the change is not applied, but may appear if this node restarts before its disk recovers: use another node",
				unsavedError{err})
		case err != nil:
			return fmt.Errorf("%w; nothing was changed: free disk space, or make the change on another node", unsavedError{err})
		}
	}
	s.entries.Merge(entries...)
	return nil
}

// merge applies a peer's entries, and saves new ones in the background.
func (s *localLedger) merge(entries []ledger.Entry) {
	if len(entries) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if news := s.entries.Merge(entries...); len(news) > 0 && s.dir != nil {
		if s.backlog = append(s.backlog, news...); len(s.backlog) > maxBacklog {
			s.backlog, s.isStale = nil, true
		}
		s.requestFlush()
	}
}

func (s *localLedger) rewriteSoon() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isStale = true
	s.requestFlush()
}

// requestFlush wakes run. The caller holds mu.
func (s *localLedger) requestFlush() {
	s.isDirty = true
	wait.Signal(s.wake)
}

// confirm reports a flush's state without blocking; 0 means the flush that covers everything merged
// so far. A Saving response has the number to poll with.
func (s *localLedger) confirm(flush int) reconcile.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	if flush == 0 {
		flush = s.begun
		if s.isDirty {
			flush++
		}
	}
	switch {
	case s.dir == nil:
		return reconcile.Message{}
	case s.saved >= flush: // a flush that follows a failed one writes the file whole
		return reconcile.Message{Flags: reconcile.Saved}
	case s.failure != nil:
		return reconcile.Message{Flags: reconcile.SaveFails}
	}
	return reconcile.Message{Flags: reconcile.Saving, Flush: flush}
}

func (s *localLedger) lastFailure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

func (s *localLedger) run(ctx context.Context) error {
	for wake, retry := s.wake, (<-chan time.Time)(nil); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wake:
		case <-retry:
		}
		wake, retry = s.wake, nil
		hasFailed := s.lastFailure() != nil
		if err := s.flush(); err != nil {
			wake, retry = nil, time.After(saveRetry)
			if !hasFailed {
				s.log.Error("cannot save overrides and API keys; retrying", "err", err)
			}
		}
	}
}

// flush writes all that is only in memory. An error wraps ErrNotSaved.
func (s *localLedger) flush() (err error) {
	s.writing <- struct{}{}
	defer func() { <-s.writing }()
	s.mu.Lock()
	if !s.isDirty {
		s.mu.Unlock()
		return nil
	}
	backlog, isStale := s.backlog, s.isStale
	s.backlog, s.isStale, s.isDirty = nil, false, false
	s.begun++
	s.mu.Unlock()
	if isStale {
		err = s.rewrite(nil)
	} else {
		err = s.append(backlog)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.failure, s.isStale, s.isTorn = unsavedError{err}, true, true
		s.requestFlush()
		return s.failure
	}
	s.failure, s.saved = nil, s.begun
	return nil
}

// append schedules compaction if most of the file is stale. The caller holds writing.
func (s *localLedger) append(entries []ledger.Entry) error {
	if s.isTorn || s.isDamaged.Load() && !s.isMarked {
		return s.rewrite(entries)
	}
	err := s.dir.AppendLedger(encodeBatches(slices.Values(entries)))
	if errors.Is(err, fs.ErrNotExist) {
		return s.rewrite(entries)
	}
	if err != nil {
		return err
	}
	s.inFile += len(entries)
	if s.inFile > 2*(s.entries.View().Span("", "").Count+len(entries))+1000 {
		s.rewriteSoon()
	}
	return nil
}

// rewrite replaces the file by one with the present content and the given entries. The caller holds writing.
//
// The new file has valid checksums. So the marker of a damaged ledger is set before it, and cleared
// only after a repaired one.
func (s *localLedger) rewrite(more []ledger.Entry) error {
	isDamaged := s.isDamaged.Load()
	v := s.entries.View()
	if isDamaged = isDamaged || s.isDamaged.Load(); isDamaged { // damage may begin or end while the view is taken
		s.isMarked, s.isTorn = true, true
		if err := s.dir.MarkLedgerDamaged(true); err != nil {
			return err
		}
	}
	err := s.dir.WriteLedger(encodeBatches(func(yield func(ledger.Entry) bool) {
		for e := range v.From("") {
			if !yield(e) {
				return
			}
		}
		slices.Values(more)(yield)
	}))
	if err != nil {
		return err
	}
	s.inFile, s.isTorn = v.Span("", "").Count+len(more), false
	if s.isMarked && !isDamaged {
		s.isMarked = s.dir.MarkLedgerDamaged(false) != nil // a marker that stays costs only another repair
	}
	return nil
}

func encodeBatches(entries iter.Seq[ledger.Entry]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for batch := range reconcile.Batches(entries) {
			if !yield((&reconcile.Message{Entries: batch}).Encode()) {
				return
			}
		}
	}
}
