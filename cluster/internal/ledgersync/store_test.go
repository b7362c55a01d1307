package ledgersync

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster/internal/reconcile"
	"github.com/noriahq/noria/cluster/internal/snapshot"
	"github.com/noriahq/noria/cluster/ledger"
)

// The ledger is the replicated map of overrides and API keys. confirm reports whether it is saved.
// A caller first passes 0, then polls with the flush number returned in Flush.

// A confirmation never waits for the disk, and a saved change is confirmed although later ones are not saved yet.
func TestConfirmFollowsItsOwnFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, err := snapshot.Open(t.TempDir(), "a", "noria")
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		s, began := new(localLedger), time.Now()
		s.init(dir, nil)
		want := func(flush int, flags reconcile.Flags) int {
			t.Helper()
			response := s.confirm(flush)
			if response.Flags != flags || time.Since(began) > 0 {
				t.Errorf("confirm(%d) = %+v after %v, want the flags %d immediately", flush, response, time.Since(began), flags)
			}
			return response.Flush
		}
		want(0, reconcile.Saved)
		s.merge([]ledger.Entry{{Key: "first"}})
		first := want(0, reconcile.Saving)
		want(first, reconcile.Saving)
		if err := s.flush(); err != nil {
			t.Fatal(err)
		}
		s.merge([]ledger.Entry{{Key: "second"}})
		want(first, reconcile.Saved)
		want(want(0, reconcile.Saving), reconcile.Saving)
	})
}
