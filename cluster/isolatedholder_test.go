package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// The holder's successor would not have the block.
func TestSyncBlockFailsAtIsolatedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		r := bucket.Request{Key: c.KeyAt("a", "k"), Limit: bucket.MustParseLimit("10/h"), Durability: bucket.Sync}
		if err := c.Node("a").Block(t.Context(), r, time.Minute); err != nil {
			t.Fatal(err)
		}
		c.Cut("a")
		if err := c.Node("a").Block(t.Context(), r, time.Hour); err == nil {
			t.Error("Block succeeded without a replica")
		}
	})
}

// A holder that has just lost its quorum still has its partitions, but may have been replaced.
func TestGiveBackFailsAtFencedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		r := bucket.Request{Key: c.KeyAt("a", "k"), Limit: bucket.MustParseLimit("10/h"), Cost: 1}
		c.Spend(r.Key, r.Limit, 3)
		time.Sleep(2 * timing.Fence) // all nodes become voters
		if _, err := c.Node("a").GiveBack(t.Context(), r); err != nil {
			t.Fatal(err)
		}
		c.Cut("a")
		time.Sleep(timing.Fence)
		if d, err := c.Node("a").GiveBack(t.Context(), r); err == nil {
			t.Errorf("GiveBack succeeded without a quorum: %+v", d)
		}
	})
}

// A holder whose tick is late decides only within its fence.
func TestStalledHolderStopsAtFence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		r := bucket.Request{Key: c.KeyAt("a", "k"), Limit: bucket.MustParseLimit("10/h"), Cost: 1}
		time.Sleep(2 * timing.Fence) // all nodes become voters
		for stall, want := range map[time.Duration]bool{timing.Fence / 2: true, timing.Fence: false} {
			if got := c.Node("a").MayTakeAfterStall(&r, stall); got != want {
				t.Errorf("after a stall of %v, a decides: %v, want %v", stall, got, want)
			}
		}
	})
}
