package noriatest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/noria/noriatest"
)

// Nodes share limits on either clock, even after one leaves. Separate clusters do not.
func TestShare(t *testing.T) {
	testtier.Realtime(t)
	share := func(t *testing.T) {
		fleets, allowed := noriatest.StartN(t, 3), 0
		for i := range 9 {
			if fleets[i%3].NamedLimiter("login", "5/h").Allow(t.Context(), "ann") {
				allowed++
			}
		}
		if allowed != 5 {
			t.Errorf("%d of 9 allowed, want 5", allowed)
		}
		if err := fleets[0].Close(); err != nil {
			t.Error(err)
		}
		if d := fleets[1].NamedLimiter("login", "5/h").Take(t.Context(), "ann", 1); d.Allowed || d.Degraded {
			t.Errorf("after a node has left: %+v, want an exact denial", d)
		}
		if !noriatest.Start(t).NamedLimiter("login", "5/h").Allow(t.Context(), "ann") {
			t.Error("another cluster has the same bucket")
		}
	}
	t.Run("real clock", share)
	t.Run("bubble", func(t *testing.T) { synctest.Test(t, share) })
}

// Refill follows the synctest clock, even at nodes that hold no keys.
func TestRefill(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		fleets := noriatest.StartN(t, 9)
		d := fleets[0].NamedLimiter("orders", "6/m").Take(t.Context(), "ann", 6)
		time.Sleep(20 * time.Second)
		if e := fleets[8].NamedLimiter("orders", "6/m").Take(t.Context(), "ann", 2); !d.Allowed || !e.Allowed || e.Remaining != 0 {
			t.Errorf("6 tokens: %+v; 2 more after 20 s: %+v; want both allowed, and none left", d, e)
		}
	})
}
