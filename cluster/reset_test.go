package cluster_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// atHolderAndElsewhere runs test for a key of node b, which it resets at b or at the third node.
func atHolderAndElsewhere(t *testing.T, test func(t *testing.T, f *budgetCluster, key, at, heir string)) {
	t.Helper()
	for _, name := range []string{"local", "forwarded"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c")
				f.Net.SetLatency(time.Millisecond)
				key := f.KeyAt("b", "k")
				place, err := f.Node("b").Locate(key)
				if err != nil {
					t.Fatal(err)
				}
				at, heir := "b", string(place.Heir)
				if name == "forwarded" {
					at = strings.Trim("ac", heir)
				}
				test(t, f, key, at, heir)
			})
		})
	}
}

func takeQuota(t *testing.T, n *cluster.Node, key string, durability bucket.Durability) bool {
	t.Helper()
	d, err := n.Check(t.Context(), bucket.Request{Key: key, Limit: bucket.Limit{Burst: 1}, Cost: 1, Durability: durability})
	if err != nil || d.Degraded {
		t.Fatalf("Check: %+v, %v", d, err)
	}
	return d.Allowed
}

func TestAcknowledgedResetSurvivesCrash(t *testing.T) {
	testtier.Slow(t)
	for _, tt := range []struct {
		name   string
		limits []string // the key spends under each in turn
		killed []string
	}{
		{"holder", []string{"quota 1"}, []string{"b"}},
		{"cluster", []string{"quota 1"}, []string{"b", "a", "c"}},
		{"slot", []string{"concurrency 1"}, []string{"b"}},
		{"former limit", []string{"quota 1 per month", "quota 2 per day"}, []string{"b"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			atHolderAndElsewhere(t, func(t *testing.T, f *budgetCluster, key, at, _ string) {
				isAllowed := func(at, l, id string) bool {
					r := bucket.Request{Key: key, Limit: limit(t, l), Cost: 1, Durability: bucket.Sync}
					if r.Limit.Window == bucket.Concurrency {
						r.ID, r.Reserve = id, time.Minute
					}
					d, err := f.Node(at).Check(t.Context(), r)
					return err == nil && d.Allowed && !d.Degraded
				}
				for _, l := range tt.limits {
					if !isAllowed("b", l, "before") {
						t.Fatalf("%s denies the first request", l)
					}
				}
				time.Sleep(time.Second)
				if err := f.Node(at).Reset(t.Context(), key); err != nil {
					t.Fatal(err)
				}
				f.Cut("b")
				for _, name := range tt.killed {
					f.breakDisk(name, fullDisk) // a stopping node would flush its journal
				}
				f.kill(tt.killed...)
				f.Heal()
				if len(f.Names()) == 0 {
					f.Add(tt.killed...)
				}
				time.Sleep(5 * time.Second)
				if !isAllowed("a", tt.limits[0], "after") {
					t.Error("the reset is lost")
				}
			})
		})
	}
}

func TestResetFailsWithoutJournal(t *testing.T) {
	for _, broken := range []string{"holder", "heir"} {
		t.Run(broken, func(t *testing.T) {
			atHolderAndElsewhere(t, func(t *testing.T, f *budgetCluster, key, at, heir string) {
				takeQuota(t, f.Node("b"), key, bucket.Sync)
				f.breakDisk(map[string]string{"holder": "b", "heir": heir}[broken], fullDisk)
				if err := f.Node(at).Reset(t.Context(), key); !errors.Is(err, protocol.ErrPeerLost) || !strings.Contains(err.Error(), "journal") {
					t.Errorf("Reset: %v, want an error about the journal", err)
				}
			})
		})
	}
}

// A reset outwaits the failure of an heir, and refills the bucket once, whether or not it times out.
func TestResetWaitsForHeirAndAppliesOnce(t *testing.T) {
	for timeout, want := range map[time.Duration]error{400 * time.Millisecond: protocol.ErrPeerLost, time.Minute: nil} {
		t.Run(timeout.String(), func(t *testing.T) {
			atHolderAndElsewhere(t, func(t *testing.T, f *budgetCluster, key, at, heir string) {
				takeQuota(t, f.Node("b"), key, bucket.Sync)
				f.Cut(heir)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				done, admitted := make(chan error, 1), 0
				go func() { done <- f.Node(at).Reset(ctx, key) }()
				for len(done) == 0 {
					time.Sleep(20 * time.Millisecond)
					if takeQuota(t, f.Node("b"), key, bucket.Async) {
						admitted++
					}
				}
				if err := <-done; !errors.Is(err, want) || admitted != 1 {
					t.Errorf("Reset: %v, and %d requests admitted; want %v and 1", err, admitted, want)
				}
			})
		})
	}
}

func TestHolderWithoutQuorumRejectsReset(t *testing.T) {
	withBanCluster(t, func(t *testing.T, f *banCluster) {
		key := f.KeyAt("b", "k")
		f.Cut("b")
		time.Sleep(1300 * time.Millisecond)
		if err := f.Node("b").Reset(t.Context(), key); !errors.Is(err, protocol.ErrPeerLost) {
			t.Errorf("Reset: %v, want ErrPeerLost", err)
		}
	})
}
