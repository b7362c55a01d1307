package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An undecided check is rejected because its charge could not be confirmed, not because of its
// limit. bucket.Empty rejects keys whose buckets were lost, so a loss cannot pass unnoticed.

// If the holder's or heir's journal fails, a sync check is immediately undecided and costs nothing.
func TestFailedJournalFailsFast(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		obstacle := filepath.Join(f.dirs, "b", "buckets.new")
		if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}
		// too large to be written
		f.states["b"].Journal().Append(time.Now(), func(b []byte) []byte { return append(b, make([]byte, 2<<20)...) })
		undecided := 0
		for _, name := range f.Names() {
			for key := range f.spent {
				began := time.Now()
				d, err := f.Node(name).Check(context.Background(),
					bucket.Request{Key: key, Limit: monthly(), Cost: 1, Durability: bucket.Sync})
				if took := time.Since(began); err != nil || d.Allowed == d.Undecided || took > 100*time.Millisecond {
					t.Fatalf("%s at %s after %v: %+v, %v", key, name, took, d, err)
				}
				if d.Allowed {
					f.spent[key]++
				} else {
					undecided++
				}
			}
		}
		if undecided < budgetKeys {
			t.Errorf("%d checks are undecided, want two thirds of %d", undecided, 3*budgetKeys)
		}
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		f.verify()
		f.kill("a", "b", "c")
		f.Add("a", "b", "c")
		f.verify()
	})
}

// A snapshot still follows within 30 intervals.
func TestShortJournalDefersSnapshot(t *testing.T) {
	testtier.Slow(t)
	testtier.SkipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		dirs, quota := t.TempDir(), bucket.Limit{Burst: 100}
		setup := reopen(t, saving(t, dirs))
		c := clustertest.StartWith(t, setup, "a")
		spendOnAll := func() {
			for k := range 15_000 {
				c.Spend(fmt.Sprintf("%0200d", k), quota, 1)
			}
		}
		spendOnAll()
		time.Sleep(25 * time.Second)
		last := lastWritten(t, dirs, "a").Written
		isSavedAfter := func(pause time.Duration) bool {
			before := last
			time.Sleep(pause)
			last = lastWritten(t, dirs, "a").Written
			return last.After(before)
		}
		c.Spend("k", quota, 30)
		if isSavedAfter(time.Minute) {
			t.Error("one change has caused a snapshot")
		}
		if !isSavedAfter(5 * time.Minute) {
			t.Error("no snapshot has followed the change")
		}
		spendOnAll()
		if !isSavedAfter(12 * time.Second) {
			t.Error("a long journal has caused no snapshot")
		}
		c.Spend("k", quota, 30)
		time.Sleep(time.Second)
		c.Kill("a")
		if got := clustertest.StartWith(t, setup, "a").Spend("k", quota, 100); got != 40 {
			t.Errorf("%d tokens were left, want 40", got)
		}
	})
}
