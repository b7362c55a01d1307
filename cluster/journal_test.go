package cluster_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// If the journal of a holder or an heir cannot be written, a sync check is undecided at once at each node, and costs nothing.
func TestFailedJournalAnswersAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := startBudgets(t, "a", "b", "c")
		f.spend("a", bucket.Empty)
		obstacle := filepath.Join(f.dirs, "b", "buckets.new")
		if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}
		f.journals["b"].Append(time.Now(), func(b []byte) []byte { return append(b, make([]byte, 2<<20)...) }) // too large to be written
		undecided := 0
		for _, name := range f.Names() {
			for key := range f.spent {
				began := time.Now()
				d, err := f.Node(name).Check(context.Background(), bucket.Request{Key: key, Limit: monthly(), Cost: 1, Durability: bucket.Sync})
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
