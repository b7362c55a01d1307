package cluster_test

import (
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// Holders that nobody asks rarely probe each other, because their beats show that they are alive. With checks they probe again.
func TestIdleFleetRarelyProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b", "c")
		time.Sleep(10 * time.Second)
		before := c.Net.Stats().Packets
		time.Sleep(30 * time.Second)
		if got, most := c.Net.Stats().Packets-before, 3*2*4; got > most { // each node, a probe and its answer, every 10 s
			t.Errorf("three idle nodes sent %d packets in 30 s, want at most %d", got, most)
		}
		before = c.Net.Stats().Packets
		for range 35 {
			c.Spend("key", bucket.Limit{Burst: 1000}, 3)
			time.Sleep(100 * time.Millisecond)
		}
		if got, least := c.Net.Stats().Packets-before, 3*2*5; got < least { // of 10 intervals, memberlist skips some
			t.Errorf("three busy nodes sent %d packets in 3.5 s, want at least %d", got, least)
		}
	})
}

// If a host of an idle fleet fails, the others take over its keys without waiting for one of their rare probes.
func TestIdleFleetNoticesFailedHost(t *testing.T) {
	for phase := time.Duration(0); phase < 10*time.Second; phase += 1230 * time.Millisecond {
		bubble.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, "a", "b", "c")
			key, limit := c.KeyAt("c", "key"), bucket.Limit{Burst: 5}
			c.Spend(key, limit, 3)
			time.Sleep(20*time.Second + phase)
			c.Freeze("c")
			defer c.Thaw("c")
			time.Sleep(4 * time.Second)
			d, err := c.Node("a").Check(t.Context(), bucket.Request{Key: key, Limit: limit, Cost: 1})
			if err != nil || d.Degraded || d.Remaining != 1 {
				t.Errorf("4 s after the failure, Check = %+v, %v; want an exact answer with 1 left", d, err)
			}
		})
	}
}
