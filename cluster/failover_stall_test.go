package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// A take is a charge at the holder. It can be rolled back for store.HoldFor.

func withBanClusterState(t *testing.T, hasState bool, test func(*testing.T, *banCluster)) {
	t.Helper()
	if !hasState {
		withBanCluster(t, test)
		return
	}
	synctest.Test(t, func(t *testing.T) {
		f := &banCluster{t: t, Cluster: startBudgetClusterWith(t, 32, 0, "a", "b", "c").Cluster}
		f.Net.SetLatency(time.Millisecond)
		test(t, f)
	})
}

// A stalledContext blocks a request that reads it between two times. Freeze alone lets a node's code run on.
type stalledContext struct {
	context.Context
	from, until time.Time
}

func (c stalledContext) Err() error {
	if time.Now().After(c.from) {
		time.Sleep(time.Until(c.until))
	}
	return c.Context.Err()
}

// A holder pauses at each point between a sync take and its response, is replaced, and returns.
// Only admitted requests stay charged.
func TestPausedHolderChargesOnlyAdmitted(t *testing.T) {
	testtier.Slow(t)
	const pause = 5 * time.Second
	for _, hasState := range []bool{false, true} {
		t.Run(fmt.Sprint("state ", hasState), func(t *testing.T) {
			withBanClusterState(t, hasState, func(t *testing.T, f *banCluster) {
				from := time.Now().Add(time.Second)
				until := from.Add(pause)
				caller := func(r bucket.Request, at string, lead, timeout time.Duration) {
					want := r.Limit.Burst
					take := func(ctx context.Context, at string, cost int64) {
						r.Cost, r.OnLost = cost, bucket.Deny
						if d, err := f.Node(at).Check(ctx, r); err == nil && d.Allowed {
							want -= cost
						}
					}
					take(t.Context(), at, 10) // so that a second refund would show
					time.Sleep(time.Until(from) - lead)
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					if at == "b" {
						ctx = stalledContext{ctx, from, until}
					}
					take(ctx, at, 4)
					take(t.Context(), "a", 1)
					for _, after := range []time.Duration{3 * time.Second, store.HoldFor} {
						time.Sleep(time.Until(until) + after)
						if d, err := f.Node("a").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Remaining != want {
							t.Errorf("%v at %s, sent %v before the pause with timeout %v: remaining %d, %v, %v after it; want %d",
								r.Limit, at, lead, timeout, d.Remaining, err, after, want)
						}
					}
				}
				var all sync.WaitGroup
				for _, l := range []string{"30/d", "quota 30", "sliding 30 per 1h", "sliding 100 per 1h"} {
					for _, at := range f.Names() {
						for lead := time.Millisecond / 2; lead < 6*time.Millisecond; lead += time.Millisecond {
							for _, timeout := range []time.Duration{300 * time.Millisecond, time.Minute} {
								r := f.request(l, bucket.Sync)
								all.Go(func() { caller(r, at, lead, timeout) })
							}
						}
					}
				}
				time.Sleep(time.Until(from))
				f.Freeze("b")
				time.Sleep(pause)
				f.Thaw("b")
				all.Wait()
			})
		})
	}
}
