package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func TestIdleClusterDetectsFailedHost(t *testing.T) {
	testtier.Slow(t)
	for phase := time.Duration(0); phase < 10*time.Second; phase += 1230 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, "a", "b", "c")
			key, limit := c.KeyAt("c", "key"), bucket.Limit{Burst: 5}
			c.Spend(key, limit, 3)
			time.Sleep(20*time.Second + phase)
			c.Freeze("c")
			defer c.Thaw("c")
			time.Sleep(4 * time.Second)
			d, err := c.Node("a").Check(t.Context(), bucket.Request{Key: key, Limit: limit, Cost: 1})
			if err != nil || d.Degraded || d.Remaining != 1 {
				t.Errorf("4 s after the failure, Check = %+v, %v; want an exact response with 1 left", d, err)
			}
		})
	}
}
