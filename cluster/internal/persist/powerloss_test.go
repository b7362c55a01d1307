package persist

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/disk/disktest"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// TestCrashHistories in package snapshot runs this package through random faults.

// A memorySaver is a Saver on a simulated disk.
type memorySaver struct {
	*Saver
	files     *disktest.FS
	failsSync atomic.Bool
}

func loadInMemory(ctx context.Context, t *testing.T) *memorySaver {
	t.Helper()
	s := &memorySaver{files: disktest.New(1)}
	s.Saver, _ = newSaver(t.TempDir(), time.Now())
	t.Cleanup(func() { _ = s.config.Dir.Close() })
	s.files.Mount(s.config.Dir.Guard(), s.config.Dir.Path())
	s.files.Fault = func(op, _ string) error {
		if op == "sync" && s.failsSync.Load() {
			return syscall.EIO
		}
		return nil
	}
	s.Load(ctx)
	s.BeginJournal()
	return s
}

func (s *memorySaver) record() {
	state := store.State{Key: "k", Limit: bucket.MustParseLimit("5/m"), Debt: 1}
	s.journal.Record(&core.Message{Kind: core.Merge, Parts: []core.Parcel{{Term: 1, Chunks: 1, States: []store.State{state}}}})
}

// journalSize returns the size of a journal file in the page cache, and whether all of it is synced.
func (s *memorySaver) journalSize(number string) (size int64, isSynced bool) {
	path := filepath.Join(s.config.Dir.Path(), "journal."+number)
	return must(s.files.Size(path)), s.files.IsSynced(path)
}

// Commit writes in both modes, but waits for an fsync only with --state-sync always.
func TestCommit(t *testing.T) {
	for _, always := range []bool{false, true} {
		s := loadInMemory(t.Context(), t)
		s.journal.syncAlways = always
		empty, _ := s.journalSize("1")
		s.record()
		err := s.journal.Commit()
		if size, isSynced := s.journalSize("1"); err != nil || size == empty || isSynced != always {
			t.Errorf("always is %t: wrote %d bytes, synced: %t; %v", always, size-empty, isSynced, err)
		}
	}
}

func TestRecordIsWrittenInATickAndSyncedInASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := loadInMemory(t.Context(), t)
		go s.WriteJournal(t.Context())
		go s.SyncJournal(t.Context())
		for range 3 {
			before, _ := s.journalSize("1")
			s.record()
			time.Sleep(timing.Tick)
			synctest.Wait()
			written, _ := s.journalSize("1")
			time.Sleep(time.Second - timing.Tick)
			if _, isSynced := s.journalSize("1"); written == before || !isSynced {
				t.Fatalf("wrote %d bytes in a tick; synced in a second: %t", written-before, isSynced)
			}
		}
	})
}

// A failed background fsync rejects commits until a snapshot, which does not wait for its interval.
func TestFailedSyncIsRepaired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := loadInMemory(t.Context(), t)
		go s.WriteJournal(t.Context())
		go s.SyncJournal(t.Context())
		go s.Run(t.Context())
		s.failsSync.Store(true)
		s.record()
		time.Sleep(time.Second)
		if failures := s.Status().Failures; failures != 1 || !errors.Is(s.journal.Commit(), syscall.EIO) || !s.journal.IsFailing() {
			t.Errorf("Commit = %v after %d failed saves, want the disk's error after one", s.journal.Commit(), failures)
		}
		s.failsSync.Store(false)
		time.Sleep(timing.RepairEvery)
		if err := s.journal.Commit(); err != nil {
			t.Errorf("Commit = %v after the disk has recovered", err)
		}
	})
}

// A snapshot supersedes the earlier journal files, so the new one must have the cluster metadata.
func TestSaveSyncsMetadata(t *testing.T) {
	s := loadInMemory(t.Context(), t)
	header, _ := s.journalSize("1")
	err := s.Save(t.Context(), 0, false)
	if size, isSynced := s.journalSize("2"); err != nil || size <= header || !isSynced {
		t.Errorf("the new file has %d bytes of records, synced: %t; %v", size-header, isSynced, err)
	}
}

// Buckets that are incomplete or possibly wrong never replace the saved ones.
func TestNoSaveAfterInterruptedLoadOrPanic(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	s := loadInMemory(canceled, t)
	if err := s.SaveLast(); err != nil || s.config.Dir.Info().Bytes > 0 {
		t.Errorf("after an interrupted load: saved %+v; %v", s.config.Dir.Info(), err)
	}
	s = loadInMemory(t.Context(), t)
	s.config.PanicErr = func() error { return errors.New("panic") }
	if err := s.SaveLast(); !errors.Is(err, ErrNotSaved) || s.config.Dir.Info().Bytes > 0 {
		t.Errorf("after a panic: saved %+v; %v", s.config.Dir.Info(), err)
	}
}

func TestVoteCountsOnlyOnceSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := loadInMemory(t.Context(), t)
		f, _ := OpenVoterFile(s.config.Dir, slog.New(slog.DiscardHandler))
		var saved atomic.Uint64
		go f.Run(t.Context(), saved.Store)
		s.failsSync.Store(true)
		f.Save([]byte("vote"), 7)
		synctest.Wait()
		if saved.Load() != 0 || !f.IsFailing() {
			t.Errorf("on a failing disk: saved record %d, failing: %t", saved.Load(), f.IsFailing())
		}
		s.failsSync.Store(false)
		time.Sleep(timing.RepairEvery)
		synctest.Wait()
		if saved.Load() != 7 || f.IsFailing() {
			t.Errorf("after the retry: saved record %d, failing: %t", saved.Load(), f.IsFailing())
		}
	})
}
