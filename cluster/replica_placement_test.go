package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The only holder outside a failure domain keeps all its replicas, even beyond MaxKeys.
func TestHeirOfTwoHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		setup := clustertest.Setup{Config: func(c *cluster.Config) { c.FailureDomain, c.MaxKeys = c.Name[:1], 500 }}
		c := clustertest.StartWith(t, setup, "a1", "a2", "b1")
		quota := limit(t, "quota 1")
		spend := func() (allowed int) {
			for i := range 840 {
				allowed += c.Spend(fmt.Sprint("key ", i), quota, 1)
			}
			return allowed
		}
		spend()
		time.Sleep(time.Second)
		held := c.Node("a1").Stats().Buckets.Keys + c.Node("a2").Stats().Buckets.Keys
		if kept := c.Node("b1").Stats().Replicas.Keys; kept != held || held <= 500 {
			t.Errorf("b1 keeps %d of %d replicas, want all, and more than 500", kept, held)
		}
		c.Kill("a1")
		time.Sleep(5 * time.Second)
		if allowed := spend(); allowed != 0 {
			t.Errorf("%d spent quotas are forgotten", allowed)
		}
	})
}

func TestLostZoneForgetsNothing(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		setup := clustertest.Setup{Config: func(c *cluster.Config) { c.FailureDomain, c.Zone = c.Name, c.Name[:1] }}
		c := clustertest.StartWith(t, setup, "a1", "a2", "b1", "b2", "c1", "c2")
		spend := func() (allowed int) {
			for i := range 100 {
				allowed += c.Spend(fmt.Sprint("key ", i), limit(t, "quota 2"), 1)
			}
			return allowed
		}
		spend()
		time.Sleep(time.Second)
		c.Cut("c1", "c2")
		c.Kill("c1")
		c.Kill("c2")
		time.Sleep(15 * time.Second)
		if second, third := spend(), spend(); second != 100 || third != 0 {
			t.Errorf("%d second and %d third requests are admitted, expected 100 and 0", second, third)
		}
	})
}
