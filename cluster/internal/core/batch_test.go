package core

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// reserveSync makes a sync reservation under a hold, with the longest ID.
func reserveSync(tc *testCluster, c *Core, key string, number int) *SyncChange {
	tc.t.Helper()
	p, id := heldBy(c), fmt.Sprintf("%0*d", bucket.MaxID, number)
	r := &bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1 << 30}, Cost: 10, ID: id, Reserve: time.Minute, Durability: bucket.Sync}
	if _, err := c.Store.TakeFor(tc.now, []store.Item{{Partition: p, Request: r}},
		store.Attempt{Coordinator: 1, Number: uint64(number + 1)}); err != nil {
		tc.t.Fatal(err)
	}
	return &SyncChange{Partition: ring.Partition(p), Key: key, ID: id}
}

func TestBatchFitsMessageAndReplicatesConfirmedChanges(t *testing.T) {
	testtier.Slow(t)
	for _, keys := range []int{1, 3, 600} {
		tc := newTestCluster(t, "a", "b")
		a := tc.cores["a"]
		var all []*SyncChange
		for i := range 600 {
			all = append(all, reserveSync(tc, a, fmt.Sprintf("%0*d", bucket.MaxKey, i%keys), i))
		}
		commitAll(tc, all, false)
		for _, c := range all {
			if _, err := a.Store.Settle(tc.now, int(c.Partition), &bucket.Settlement{Key: c.Key, ID: c.ID, Cost: 1}); err != nil {
				t.Fatal(err)
			}
		}
		commitAll(tc, all, true)
	}
}

// commitAll sends and checks batches until no change is left.
func commitAll(tc *testCluster, left []*SyncChange, areSettled bool) {
	for len(left) > 0 {
		b := NewBatch(tc.cores["a"], tc.now, left)
		if size := len(b.Out.Msg.Append(nil)); size > 256<<10 || !b.Has[0] {
			tc.t.Fatalf("a batch has %d bytes, and the first change: %t", size, b.Has[0])
		}
		tc.deliver("a", b.Out)
		has := make(map[string]bool)
		for _, r := range tc.cores["b"].Replicas.ExportReserved(tc.now, int(left[0].Partition)) {
			has[r.ID] = r.Settled == areSettled
		}
		var rest []*SyncChange
		for i, c := range left {
			if !b.Has[i] {
				rest = append(rest, c)
			} else if !has[c.ID] {
				tc.t.Fatalf("the heir lacks the confirmed change %s (settled: %t)", strings.TrimLeft(c.ID, "0"), areSettled)
			}
		}
		left = rest
	}
}

func TestTicksSkipBatchKeysUnlessLate(t *testing.T) {
	for _, isLate := range []bool{false, true} {
		tc := newTestCluster(t, "a", "b")
		a := tc.cores["a"]
		tick := func() (entries int) {
			a.Tick(tc.now)
			for _, o := range a.Outbox() {
				for _, pl := range o.Msg.Parts {
					for _, c := range pl.Changes {
						entries += len(c.Reserved)
					}
				}
			}
			return entries
		}
		b := NewBatch(a, tc.now, []*SyncChange{reserveSync(tc, a, "k", 0)})
		reserveSync(tc, a, "k", 1)
		if got := tick(); got != 0 {
			t.Errorf("a Tick during the batch has %d holds and reservations, expected none", got)
		}
		expected := 2
		if isLate {
			b.OnLate(a)
			expected = 4
		} else {
			tc.deliver("a", b.Out)
		}
		if got := tick(); got != expected {
			t.Errorf("late %t: the next Tick has %d holds and reservations, expected %d", isLate, got, expected)
		}
	}
}

// Otherwise a retry after a failover would be free.
func TestRefundFreesIDAtHeir(t *testing.T) {
	tc := newTestCluster(t, "a", "b")
	a, by := tc.cores["a"], store.Attempt{Coordinator: 1, Number: 1}
	p, r := heldBy(a), &bucket.Request{Key: "k", Limit: bucket.Limit{Burst: 10}, Cost: 1, ID: "r", Durability: bucket.Sync}
	replicate := func(err error, lowers bool, expected int) {
		tc.deliver("a", NewBatch(a, tc.now, []*SyncChange{{Partition: ring.Partition(p), Key: "k", ID: "r", Lowers: lowers}}).Out)
		if ids := tc.cores["b"].Replicas.ExportIDs(tc.now, p); err != nil || len(ids) != expected {
			t.Fatalf("the heir has the IDs %+v (%v), expected %d", ids, err, expected)
		}
	}
	_, err := a.Store.TakeFor(tc.now, []store.Item{{Partition: p, Request: r}}, by)
	replicate(err, false, 1)
	replicate(a.Store.Cancel(tc.now, p, r, by), true, 0)
}
