package snapshot

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Whichever operation hangs, callers wait two seconds in all. Its late effect harms neither the
// repair nor the next run.
func TestEachOperationHangs(t *testing.T) {
	for nth, hasHung := int64(1), true; hasHung; nth++ {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir()
			d, _ := beginRun(t, dir, 1)
			if err := snapshotNow(d, 1); err != nil {
				t.Fatal(err)
			}
			var count atomic.Int64
			release, began := make(chan struct{}), time.Now()
			d.guard.Intercept(func(string, string) error {
				if count.Add(1) == nth {
					<-release
				}
				return nil
			})
			_, _ = commit(d, "one"), snapshotNow(d, 1)
			hasHung = count.Load() >= nth
			if hasHung && (commit(d, "lost") == nil || snapshotNow(d, 1) == nil || !d.journal.Failing() ||
				time.Since(began) != 2*time.Second) {
				t.Errorf("operation %d: %v after %v, expected only errors after 2s", nth, d.journal.Err(), time.Since(began))
			}
			close(release)
			synctest.Wait()
			if err := errors.Join(snapshotNow(d, 1), commit(d, "two"), d.Close()); err != nil || d.journal.Failing() {
				t.Fatalf("operation %d: no recovery: %v", nth, err)
			}
			if _, got := beginRun(t, dir, 2); !slices.Equal(got, []string{"two"}) {
				t.Errorf("operation %d: read %q after the repair", nth, got)
			}
		})
	}
}

// A journal that dropped messages during a hang is marked torn on recovery.
func TestHungJournalIsTorn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, release := t.TempDir(), make(chan struct{})
		d, _ := beginRun(t, dir, 1)
		d.guard.Intercept(func(string, string) error { <-release; return nil })
		_, _ = commit(d, "late"), commit(d, "lost")
		close(release)
		synctest.Wait()
		if _, err := d.journal.Rotate(Head{Boot: 1}); errors.Join(err, d.Close()) != nil {
			t.Fatal(err)
		}
		if _, got := beginRun(t, dir, 2); !slices.Equal(got, []string{"late", "torn"}) {
			t.Errorf("read %q, expected the late message and a torn end", got)
		}
	})
}
