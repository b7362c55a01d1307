package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// The founder's host fails at the moment when the last joiner becomes ready.
func TestNewClusterSurvivesItsFounder(t *testing.T) {
	for _, joiners := range [][]string{{"b", "c"}, {"b", "c", "d", "e"}} {
		t.Run(fmt.Sprint(len(joiners), " joiners"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.MoveRate = 1 << 20 }}, "a")
				quota, err := bucket.ParseLimit("quota 1 per day")
				must(t, err)
				const keys = 4000
				key := func(i int) string { return fmt.Sprintf("%0500d", i) } // long, so that replicas take a while
				for i := range keys {
					c.Spend(key(i), quota, 1)
				}
				for _, name := range joiners {
					c.Launch(name)
				}
				for _, name := range joiners {
					<-c.Node(name).Ready()
				}
				c.Cut("a")
				time.Sleep(5 * time.Second)
				for i := range keys {
					d, err := c.Node("b").Check(t.Context(), bucket.Request{Key: key(i), Limit: quota, Cost: 1})
					if err != nil || d.Allowed || d.Source != bucket.FromHolder {
						t.Fatalf("key %d: %+v, %v; want a denial by its holder", i, d, err)
					}
				}
			})
		})
	}
}

// Only the wait to be found by an earlier cluster delays it.
func TestLoneNodeWaitsForNoReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := clustertest.Start(t), time.Now()
		c.Launch("a")
		<-c.Node("a").Ready()
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("ready after %v", took)
		}
	})
}
