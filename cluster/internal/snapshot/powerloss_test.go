package snapshot

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/cluster/internal/disk"
	"github.com/noriahq/noria/cluster/internal/disk/disktest"
)

func openOn(t *testing.T, files *disktest.FS) *Dir {
	t.Helper()
	d, err := openFS(files, "/var/state", "a", "noria")
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// failOn makes op fail on the file or directory with the given base name.
func failOn(files *disktest.FS, op, name string, err error) {
	files.Fault = func(o, path string) error {
		if o == op && filepath.Base(path) == name {
			return err
		}
		return nil
	}
}

// wantAfterPowerLoss checks the result of read in several of the states that a power loss can leave.
func wantAfterPowerLoss[T comparable](t *testing.T, files *disktest.FS, read func(*Dir) (T, error), want T) {
	t.Helper()
	for range 12 {
		if got, err := read(openOn(t, files.AfterPowerLoss())); got != want || err != nil {
			t.Fatalf("read %#v after a power loss, want %#v; %v", got, want, err)
		}
	}
}

func readVoters(d *Dir) (string, error) {
	record, err := d.Voters()
	return string(record), err
}

func TestNewDirSurvivesPowerLoss(t *testing.T) {
	files := disktest.New(1)
	noErrors(t, openOn(t, files).WriteVoters([]byte("vote")))
	wantAfterPowerLoss(t, files, readVoters, "vote")
}

func TestOpenToleratesAncestorsThatCannotBeSynced(t *testing.T) {
	for _, err := range []error{os.ErrPermission, syscall.EINVAL, syscall.EROFS} {
		files := disktest.New(1)
		failOn(files, "sync", "var", err)
		openOn(t, files)
	}
}

// readJournal returns the messages, and an error for any damage but a torn end.
func readJournal(d *Dir) (_ string, gap error) {
	var messages []string
	err := d.ReadJournal(func(_ time.Time, message []byte) error {
		messages = append(messages, string(message))
		return nil
	}, func(damage Damage) {
		if !damage.IsEnd {
			gap = damage.Err
		}
	})
	return strings.Join(messages, " "), errors.Join(err, gap)
}

func flush(d *Dir, message string) error {
	d.journal.Append(time.Now(), func(b []byte) []byte { return append(b, message...) })
	return d.journal.Flush()
}

// What a run has recovered from a crash survives a power loss, even if the disk is full.
func TestBeginSyncsRecoveredFiles(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.journal.Begin(Head{}), flush(d, "one"))
	failOn(files, "sync", "state", syscall.EIO)
	_ = d.WriteVoters([]byte("vote")) // ends after the rename

	files = files.AfterCrash()
	failOn(files, "open", "journal.2", syscall.ENOSPC)
	if err := openOn(t, files).journal.Begin(Head{}); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Begin = %v, want the disk's error", err)
	}
	wantAfterPowerLoss(t, files, readJournal, "one")
	wantAfterPowerLoss(t, files, readVoters, "vote")
}

func TestFullDiskStillSyncsEarlierMessages(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.journal.Begin(Head{}), flush(d, "one"))
	failOn(files, "write", "journal.1", syscall.ENOSPC)
	if err := commit(d, "lost"); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("Sync = %v, want the disk's error", err)
	}
	wantAfterPowerLoss(t, files, readJournal, "one")
}

// Each journal file begins with the cluster metadata. A snapshot never leaves the journal without it.
func TestSnapshotKeepsMetadata(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	failSnapshot := func(op, name, metadata string) {
		t.Helper()
		files.Fault = nil
		number, err := d.journal.Rotate(Head{})
		noErrors(t, err)
		failOn(files, op, name, syscall.EIO)
		_ = commit(d, metadata)
		if _, err := d.Write(Head{Journal: number}, func(*Writer) error { return nil }); !errors.Is(err, syscall.EIO) {
			t.Errorf("Write = %v, want the error of the %s of %s", err, op, name)
		}
	}
	noErrors(t, d.journal.Begin(Head{}), commit(d, "first"))
	failSnapshot("write", "journal.2", "lost")
	wantAfterPowerLoss(t, files, readJournal, "first")

	failSnapshot("sync", "state", "second") // after the rename
	failOn(files, "write", "journal.3", syscall.EIO)
	_ = commit(d, "lost")
	files.Fault = nil
	_, err := d.journal.Rotate(Head{})
	noErrors(t, err)
	wantAfterPowerLoss(t, files, readJournal, "second")
}

func TestKeepSurvivesDiskErrors(t *testing.T) {
	for op, name := range map[string]string{"open": nameCurrent, "read": nameCurrent, "rename": nameNew} {
		files := disktest.New(1)
		d, keep := openOn(t, files), func(w *Writer) error { return w.Keep(1) }
		write(t, d, Head{}, part{1, 10, "a"})
		failOn(files, op, name, syscall.EIO)
		_, failure := d.Write(Head{}, keep)
		files.Fault = nil
		_, err := d.Write(Head{}, keep)
		if got := parts(t, d); len(got) != 1 || err != nil || !errors.Is(failure, syscall.EIO) {
			t.Errorf("after a failed %s (%v), the snapshot has %v; %v", op, failure, got, err)
		}
	}
}

// A ledger that cannot be read is neither damaged nor missing.
func TestLedgerReadError(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.WriteLedger(batches("one")))
	files.Fault = func(op, _ string) error {
		if op == "read" {
			failOn(files, "stat", nameLedger, syscall.EIO)
			return syscall.EIO
		}
		return nil
	}
	if _, err := readLedger(d); !errors.Is(err, syscall.EIO) || errors.Is(err, ErrTorn) || !d.HasLedger() {
		t.Errorf("ReadLedger = %v and HasLedger = %t, want the disk's error and true", err, d.HasLedger())
	}
}

// A failed change is either undone for good, or reported as indeterminate.
func TestFailedLedgerChange(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.WriteLedger(batches("one")))
	failOn(files, "write", nameLedger, syscall.ENOSPC)
	if err := d.AppendLedger(batches("two", "three")); err == nil || errors.Is(err, disk.ErrIndeterminate) {
		t.Errorf("AppendLedger on a full disk = %v, want a definite failure", err)
	}
	wantAfterPowerLoss(t, files, readLedger, "one")

	failOn(files, "sync", nameLedger, syscall.EIO)
	if err := d.AppendLedger(batches("two")); !errors.Is(err, disk.ErrIndeterminate) {
		t.Errorf("AppendLedger with an unsynced rollback = %v", err)
	}
	failOn(files, "sync", "state", syscall.EIO)
	if err := d.WriteLedger(batches("two")); !errors.Is(err, disk.ErrIndeterminate) {
		t.Errorf("WriteLedger with an unsynced rename = %v", err)
	}
}

// The snapshot completes, because it frees disk space. But it cannot close a gap that began after it.
func TestJournalFailsDuringSnapshot(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	number, err := d.journal.Rotate(Head{})
	noErrors(t, err)
	failOn(files, "write", "journal.1", syscall.ENOSPC)
	_, err = d.Write(Head{Journal: number}, func(*Writer) error {
		_ = commit(d, "lost")
		return nil
	})
	if err != nil || !d.journal.Failing() {
		t.Errorf("Write = %v, and the journal's error is %v", err, d.journal.Err())
	}
}

// Sync covers the messages from before a rotation.
func TestRotateSyncsPreviousFile(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.journal.Begin(Head{}), flush(d, "one"))
	_, err := d.journal.Rotate(Head{})
	noErrors(t, err, commit(d, "two"))
	wantAfterPowerLoss(t, files, readJournal, "one two")
}

// A failed fsync may have dropped data, so the error stays until a snapshot, even if the disk recovers.
func TestFailedSyncIsNotRetried(t *testing.T) {
	for name, sync := range map[string]func(*Journal){
		"Sync":   func(j *Journal) { j.Sync() },
		"Rotate": func(j *Journal) { j.Rotate(Head{}) },
	} {
		files := disktest.New(1)
		d := openOn(t, files)
		noErrors(t, d.journal.Begin(Head{}), flush(d, "lost"))
		failOn(files, "sync", "journal.1", syscall.EIO)
		sync(&d.journal)
		files.Fault = nil
		if err := d.journal.Sync(); !errors.Is(err, syscall.EIO) {
			t.Errorf("after a failed fsync in %s, Sync = %v", name, err)
		}
		noErrors(t, snapshotNow(d, 0), commit(d, "one"))
		wantAfterPowerLoss(t, files, readJournal, "one")
	}
}

// A message that arrives during a Sync needs one of its own.
func TestAppendDuringSync(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	noErrors(t, d.journal.Begin(Head{}))
	files.Fault = func(string, string) error {
		files.Fault = nil
		d.journal.Append(time.Now(), func(b []byte) []byte { return append(b, "two"...) })
		return nil
	}
	noErrors(t, commit(d, "one"), d.journal.Sync())
	wantAfterPowerLoss(t, files, readJournal, "one two")
}

// The next run must choose a higher boot number, even if this one has recorded nothing.
func TestBootSurvivesPowerLoss(t *testing.T) {
	files := disktest.New(1)
	noErrors(t, openOn(t, files).journal.Begin(Head{Boot: 7}))
	wantAfterPowerLoss(t, files, func(d *Dir) (uint64, error) { return d.Info().Boot, nil }, 7)
}

func TestMarkersSurvivePowerLoss(t *testing.T) {
	files := disktest.New(1)
	d := openOn(t, files)
	write(t, d, Head{Members: 3}) // as a release without a journal would
	_, err := d.RecordUpgrade()
	noErrors(t, err, snapshotNow(d, 1))
	wantAfterPowerLoss(t, files, (*Dir).RecordUpgrade, 3)

	for _, isDamaged := range []bool{true, false} {
		noErrors(t, d.MarkLedgerDamaged(isDamaged))
		wantAfterPowerLoss(t, files, func(d *Dir) (bool, error) {
			_, err := readLedger(d)
			return errors.Is(err, ErrLedgerDamaged), nil
		}, isDamaged)
	}
}
