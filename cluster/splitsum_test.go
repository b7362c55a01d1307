package cluster_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Both sides of a split brain admit sync checks, some of which are in flight when the sides merge.
// Those are retried, and no key is charged for more than was admitted.
func TestSplitBrainMergeChargesOnlyAdmitted(t *testing.T) {
	testtier.Slow(t)
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		f.Net.SetLatency(20 * time.Millisecond)
		var (
			admitted [24]atomic.Int64
			clients  sync.WaitGroup
		)
		quota, end := limit(t, "quota 100000 per month"), time.Now().Add(9*time.Second)
		for k := range admitted {
			r := bucket.Request{Key: fmt.Sprint("k", k), Limit: quota, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny}
			for _, name := range f.Names() {
				clients.Go(func() {
					for time.Sleep(time.Duration(k) * 3 * time.Millisecond); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
						if d, err := f.Node(name).Check(t.Context(), r); err == nil && d.Allowed {
							admitted[k].Add(1)
						}
					}
				})
			}
		}
		time.Sleep(time.Second)
		f.BreakLink("a", "b", clustertest.Reject)
		f.BreakLink("c", "b", clustertest.Reject)
		time.Sleep(4660 * time.Millisecond)
		f.Heal()
		clients.Wait()
		time.Sleep(time.Second)

		for k := range admitted {
			d, err := f.Node("a").Peek(t.Context(), fmt.Sprint("k", k), quota)
			if charged := quota.Burst - d.Remaining; err != nil || charged == 0 || charged > admitted[k].Load() {
				t.Errorf("k%d is charged %d for %d admitted checks; error: %v", k, charged, admitted[k].Load(), err)
			}
		}
	})
}

// While the sides of a split brain merge, a holder charges a check, is deposed, and passes it on. The
// merge adds that charge, so the next holder must not charge the ID again.
func TestHealingSplitBrainChargesIDOnce(t *testing.T) {
	testtier.Slow(t)
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		f.Leave("c") // so that each check is first charged by the node that receives it
		f.Settle()
		f.Net.SetLatency(5 * time.Millisecond)
		f.BreakLink("a", "b", clustertest.Reject)
		time.Sleep(4 * time.Second)
		f.Heal()
		var clients sync.WaitGroup
		quota, names, isAllowed := limit(t, "quota 10"), f.Names(), make([]bool, 4000)
		for k := range isAllowed {
			r := bucket.Request{Key: fmt.Sprint("k", k), ID: "id", Limit: quota, Cost: 1, Durability: bucket.Sync, OnLost: bucket.Deny}
			clients.Go(func() {
				d, err := f.Node(names[k%len(names)]).Check(t.Context(), r)
				isAllowed[k] = err == nil && d.Allowed
			})
			time.Sleep(400 * time.Microsecond)
		}
		clients.Wait()
		time.Sleep(5 * time.Second)

		for k := range isAllowed {
			d, err := f.Node("a").Peek(t.Context(), fmt.Sprint("k", k), quota)
			if charged := quota.Burst - d.Remaining; err != nil || charged != 1 || !isAllowed[k] {
				t.Errorf("k%d is charged %d, want 1; allowed: %t; error: %v", k, charged, isAllowed[k], err)
			}
		}
	})
}
