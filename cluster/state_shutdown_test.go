package cluster_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/ring"
)

// As a ColdStart rule, bucket.Empty rejects keys whose buckets were lost, so a loss cannot pass
// unnoticed.

// If nodes stop within a second, any quorum restarts the cluster with all spend. If they stop more slowly, a
// quorum with the last one does, and the others name it.
func TestRestartAfterStoppingInTurn(t *testing.T) {
	testtier.Slow(t)
	for name, tt := range map[string]struct {
		gaps    [2]time.Duration // before b and c stop
		restart []string
		awaited ring.Member
	}{
		"together, first two":       {[...]time.Duration{400 * time.Millisecond, 500 * time.Millisecond}, []string{"a", "b"}, ""},
		"together, first and last":  {[...]time.Duration{300 * time.Millisecond, 300 * time.Millisecond}, []string{"a", "c"}, ""},
		"slowly":                    {[...]time.Duration{2 * time.Second, 2 * time.Second}, []string{"a", "c"}, ""},
		"one early":                 {[...]time.Duration{5 * time.Second, 300 * time.Millisecond}, []string{"a", "c"}, ""},
		"slowly, without the last ": {[...]time.Duration{4 * time.Second, 4 * time.Second}, []string{"a", "b"}, "c"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := clustertest.StartWith(t, reopen(t, saving(t, t.TempDir())), "a", "b", "c")
				r := bucket.Request{Limit: bucket.Limit{Burst: 10}, Cost: 4, Durability: bucket.Sync, ColdStart: bucket.Empty}
				keys := []string{c.KeyAt("a", "k"), c.KeyAt("b", "k"), c.KeyAt("c", "k")}
				spend := func(want int64) {
					for _, r.Key = range keys {
						if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed || d.Remaining != want {
							t.Errorf("%s gets %+v, %v; expected %d remaining", r.Key, d, err, want)
						}
					}
				}
				spend(6)
				time.Sleep(2 * time.Second)
				stopInTurn(t, c, tt.gaps)
				for _, name := range tt.restart {
					c.Launch(name)
				}
				time.Sleep(10 * time.Second)
				if tt.awaited == "" {
					spend(2)
				} else if s := c.Node("a").Status().State; !slices.Contains(s.Awaited, tt.awaited) {
					t.Errorf("a waits for %v, expected %s", s.Awaited, tt.awaited)
				}
			})
		})
	}
}

// A recent scale-down does not make a simultaneous stop a slow one, after which the restart would
// depend on a single node.
func TestStopSoonAfterScaleDown(t *testing.T) {
	testtier.Slow(t)
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, reopen(t, saving(t, t.TempDir())), "a", "b", "c", "d")
		if got := spendQuotas(t, c, "a"); got != 60 {
			t.Fatalf("%d requests are allowed, expected 60", got)
		}
		c.Leave("d")
		stopInTurn(t, c, [...]time.Duration{100 * time.Millisecond, 100 * time.Millisecond})
		c.Launch("a")
		c.Launch("b")
		time.Sleep(10 * time.Second)
		if s := c.Node("a").Status(); !s.Deciding {
			t.Fatalf("two of three nodes have no quorum, and wait for %v", s.State.Awaited)
		}
		if got := spendQuotas(t, c, "a"); got != 0 {
			t.Errorf("%d spent tokens are given out again", got)
		}
	})
}

// A crashed voter with a disk still counts toward the quorum, but cannot take buckets or a resignation.
func TestFullStopDoesNotWaitForCrashedVoter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := clustertest.StartWith(t, reopen(t, saving(t, t.TempDir())), "a", "b", "c", "d")
		spendQuotas(t, c, "a")
		c.Kill("d")
		time.Sleep(3 * time.Second)
		began := time.Now()
		if stopInTurn(t, c, [2]time.Duration{}); time.Since(began) > 3*time.Second {
			t.Errorf("stopping takes %v", time.Since(began))
		}
	})
}

// stopInTurn makes three nodes begin to leave with the given gaps, and ends each once it has left.
func stopInTurn(t *testing.T, c *clustertest.Cluster, gaps [2]time.Duration) {
	t.Helper()
	delays, left := [...]time.Duration{0, gaps[0], gaps[0] + gaps[1]}, make(chan string)
	for i, name := range c.Names() {
		n := c.Node(name)
		time.AfterFunc(delays[i], func() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := n.Leave(ctx); err != nil {
				t.Errorf("%s.Leave: %v", name, err)
			}
			left <- name
		})
	}
	for range delays {
		c.Kill(<-left)
	}
}
