package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
)

// Without a fault, leases lose no token. Once they have ended, each bucket lacks exactly the cost of the admitted checks, however
// many keys were hot at once, whenever their load ended, and whichever limit denied.
func TestLeasesReturnAll(t *testing.T) {
	for _, c := range []struct {
		name         string
		keys, rounds int   // each round makes a check of that many keys, and ends a little later than the one before
		cost         int64 // of each request
		others       int64 // the quota of one more key in each check
	}{
		{"one key", 1, 40, 50, 1000},
		{"many keys", 50, 12, 50, 1000},
		{"cheap checks", 10, 40, 1, 1000},
		{"another limit denies", 3, 40, 50, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				fleet := clustertest.Start(t, "a", "b", "c")
				fleet.Net.SetLatency(200 * time.Microsecond)
				l, left := limit(t, "1/d burst 2000"), map[string]int64{}
				for round := range c.rounds {
					reqs := make([]bucket.Request, c.keys)
					for i := range reqs {
						reqs[i] = bucket.Request{Key: fmt.Sprint(round, "/", i), Limit: l, Cost: c.cost}
					}
					admitted := checkBeside(t, fleet, reqs, 12+round, c.others)
					for _, r := range reqs {
						left[r.Key] = l.Burst - admitted*c.cost
					}
				}
				time.Sleep(20 * time.Second)
				for key, want := range left {
					if d, err := fleet.Node("b").Peek(t.Context(), key, l); err != nil || d.Remaining != want {
						t.Errorf("%s has %d tokens, %v; want %d", key, d.Remaining, err, want)
					}
				}
				if fleet.Node("a").Status().Leased == 0 {
					t.Error("no lease allowed a check")
				}
			})
		})
	}
}

// checkBeside makes the given number of checks of reqs at node a, and returns how many were admitted. Each check has one more key
// of node c. After the given number of checks that key is empty, and no cached denial tells node a so.
func checkBeside(t *testing.T, fleet *clustertest.Cluster, reqs []bucket.Request, checks int, allowed int64) (admitted int64) {
	t.Helper()
	for i := range checks {
		other := bucket.Request{Key: fleet.KeyAt("c", fmt.Sprint(reqs[0].Key, "/", i)), Limit: limit(t, "quota 1"), Cost: 1}
		if int64(i) >= allowed {
			if _, err := fleet.Node("c").Check(t.Context(), other); err != nil {
				t.Fatal(err)
			}
		}
		ds, err := fleet.Node("a").CheckAll(t.Context(), append([]bucket.Request{other}, reqs...))
		if err != nil {
			t.Fatal(err)
		}
		if ds.Allowed() {
			admitted++
		}
		time.Sleep(time.Millisecond)
	}
	return admitted
}
