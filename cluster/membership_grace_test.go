package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A member that gossip declares dead keeps its keys while its streams are active, for up to 30 s.
func TestActiveStreamsOverrideGossipFailure(t *testing.T) {
	testtier.Slow(t)
	for _, tc := range []struct {
		name, member string
		fallsSilent  bool
		droppedAfter time.Duration
	}{
		{"holder", "n01", false, 15 * time.Second},
		{"holder that falls silent", "n01", true, 2 * time.Second},
		{"gateway", "n03", false, 15 * time.Second},
		{"gateway that falls silent", "n03", true, 3 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startAutoCluster(t, numbered("n", 4), func(c *cluster.Config) { c.Holders = 3 })
				spendQuotas(t, c, "n00")
				before := c.Node("n00").Status()
				gossip, _ := c.Node(tc.member).Addrs()
				c.Net.Kill(gossip)
				time.Sleep(20 * time.Second)
				if got := c.Node("n00").Missing(); len(got) != 1 {
					t.Fatalf("gossip misses %v, want %s", got, tc.member)
				}
				if s := c.Node("n00").Status(); len(s.Members) != 4 || s.Epoch != before.Epoch || s.Partitions != before.Partitions {
					t.Errorf("the status is %+v, want the members and partitions of %+v", s, before)
				}
				if got := spendQuotas(t, c, "n00", "n02"); got != 0 || c.Node("n00").Status().Degraded > 0 {
					t.Errorf("%d spent tokens are given out again, or responses are degraded", got)
				}
				if tc.fallsSilent {
					c.Cut(tc.member)
				}
				time.Sleep(tc.droppedAfter)
				if got := c.Node("n00").Status().Members; len(got) != 3 {
					t.Errorf("the members are %v, want them without %s", got, tc.member)
				}
			})
		})
	}
}
