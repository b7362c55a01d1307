package cluster_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
)

// The other limits' levels match Peek, wherever the keys are held.
func TestDeniedCheckAllShowsLevels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, "a", "b")
		none := limit(t, "quota 1")
		for _, at := range []string{"a", "b"} {
			for _, text := range []string{"10/m", "10/m burst 5 queue 5", "window 10 per 1m", "quota 10", "5/h"} {
				for _, asked := range []string{"a", "b"} {
					name := text + " with " + at + " by " + asked
					l, spent := limit(t, text), bucket.Request{Key: c.KeyAt(at, "spent "+name), Limit: none, Cost: 1}
					r := bucket.Request{Key: c.KeyAt("a", "open "+name), Limit: l, Cost: 1}
					for _, r := range []bucket.Request{r, r, spent} {
						if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed {
							t.Fatalf("%+v, %v", d, err)
						}
					}
					time.Sleep(time.Second)
					ds, err := c.Node(asked).CheckAll(t.Context(), []bucket.Request{r, spent})
					if err != nil || ds.DeniedBy() != 1 {
						t.Fatalf("%s: %+v, %v; want the second denied", name, ds, err)
					}
					want, err := c.Node(asked).Peek(t.Context(), r.Key, l)
					late := max(ds[0].ResetAfter-want.ResetAfter, want.ResetAfter-ds[0].ResetAfter) // messages take some time
					if err != nil || ds[0].Remaining != want.Remaining || late > 20*time.Millisecond {
						t.Errorf("%s: %d left and full after %v; want %d and %v",
							name, ds[0].Remaining, ds[0].ResetAfter, want.Remaining, want.ResetAfter)
					}
				}
			}
		}
	})
}
