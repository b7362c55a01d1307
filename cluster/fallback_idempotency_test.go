package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Under bucket.Share, a node that cannot reach a key's holder admits its share, an equal fraction
// of the limit, and charges the holder later.

// A request admitted by bucket.Share may be retried at the same node during the outage, and
// anywhere afterward.
func TestShareIDChargedOnce(t *testing.T) {
	testtier.Slow(t)
	for name, check := range map[string]checkFunc{"Check": viaCheck, "CheckEach": viaCheckEach, "CheckAll": viaCheckAll} {
		t.Run(name, func(t *testing.T) { repeatIDs(t, check) })
	}
}

func repeatIDs(t *testing.T, check checkFunc) {
	synctest.Test(t, func(t *testing.T) {
		c, l := clustertest.Start(t, "a", "b", "c", "d", "e"), limit(t, "300/m burst 100")
		key := c.KeyAt("a", "k")
		// One check empties the bucket. A hundred would make the key hot, and a lease could keep some tokens.
		if d, err := viaCheck(c.Node("b"), bucket.Request{Key: key, Limit: l, Cost: 100}); err != nil || !d.Allowed {
			t.Fatalf("the first check = %+v, %v; want it allowed", d, err)
		}
		c.Cut("a")
		admitted := 0
		take := func(node, id string) bucket.Decision {
			d, err := check(c.Node(node), bucket.Request{Key: key, Limit: l, Cost: 1, ID: id})
			if err != nil {
				t.Fatal(err)
			}
			return d
		}
		for began := time.Now(); time.Since(began) < 4*time.Second; time.Sleep(100 * time.Millisecond) {
			if d := take("b", fmt.Sprint(admitted)); !d.Allowed || !d.Degraded {
				continue
			}
			if d := take("b", fmt.Sprint(admitted)); !d.Allowed {
				t.Errorf("request %d is denied when it is repeated: %+v", admitted, d)
			}
			admitted++
		}
		if admitted == 0 {
			t.Fatal("no share admitted anything, which this test needs")
		}
		before := take("c", "new")
		for i := range admitted {
			for _, node := range []string{"b", "c", "d"} {
				if d := take(node, fmt.Sprint(i)); !d.Allowed {
					t.Errorf("request %d is denied at %s after the loss: %+v", i, node, d)
				}
			}
		}
		if after, err := c.Node("c").Peek(context.Background(), key, l); err != nil || after.Remaining < before.Remaining {
			t.Errorf("%d tokens are left after the repetitions, and %d before, %v", after.Remaining, before.Remaining, err)
		}
	})
}

// A request is charged once, even if two nodes admit it again after its holder is lost.
func TestHolderIDRepeatedAtShares(t *testing.T) {
	for name, after := range map[string]func(*clustertest.Cluster, string){
		"the holder resumes": (*clustertest.Cluster).Thaw, "the holder dies": (*clustertest.Cluster).Kill,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, l, began := clustertest.Start(t, "a", "b", "c", "d", "e"), limit(t, "200/s burst 20000"), time.Now()
				r := bucket.Request{Key: c.KeyAt("a", "k"), Limit: l, Cost: 10_000, Durability: bucket.Sync}
				take := func(node string) bucket.Decision {
					d, err := viaCheck(c.Node(node), r)
					if err != nil {
						t.Fatal(err)
					}
					return d
				}
				take("b")
				r.Cost, r.ID = 25, "again"
				take("b")
				c.Freeze("a")
				var waiting sync.WaitGroup // one wait after the other could outlast the failover
				for _, node := range []string{"b", "c"} {
					waiting.Go(func() { _, _ = viaCheck(c.Node(node), r) })
				}
				waiting.Wait()
				for _, node := range []string{"b", "c"} {
					if d := take(node); !d.Allowed || !d.Degraded {
						t.Fatalf("%+v, want the share of %s to admit it", d, node)
					}
				}
				after(c, "a")
				time.Sleep(5 * time.Second)
				r.Cost, r.ID = 0, ""
				if charged := 10_000 + int64(200*time.Since(began).Seconds()) - take("b").Remaining; charged < 24 || charged > 26 {
					t.Errorf("%d tokens were charged, want 25", charged)
				}
			})
		})
	}
}
