package cluster_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A holder whose journal fails steps down: it gives up its partitions, but remains a member.
// bucket.Empty rejects keys whose buckets were lost, so a loss cannot pass unnoticed.

// Settlements that coincide with a failing disk keep their refunds, even if all nodes then crash
// and one loses its disk.
func TestSettlementsDuringStepDownSurviveCrash(t *testing.T) {
	testtier.Long(t)
	for delay := 40 * time.Millisecond; delay < 232*time.Millisecond; delay += 4 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				f.spend("a", bucket.Empty)
				obstacle := filepath.Join(f.dirs, "b", "buckets.new")
				if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
					t.Fatal(err)
				}
				f.states["b"].Journal().Append(time.Now(), func(b []byte) []byte { return append(b, make([]byte, 2<<20)...) })
				f.keys = 3
				f.spend("a", bucket.Empty)
				f.keys = 40
				time.Sleep(delay)
				f.spend("a", bucket.Empty)
				if err := os.RemoveAll(obstacle); err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				f.verify()
				f.kill("a", "b", "c")
				f.loseDisk("a")
				f.Add("a", "b", "c")
				f.verify()
			})
		})
	}
}
