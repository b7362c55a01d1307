package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// Under bucket.Share, a node that cannot reach a key's holder admits its share, an equal fraction
// of the limit, and charges the holder later.

func TestTimedOutReservationIsRefunded(t *testing.T) {
	for _, all := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, "a", "b")
			key, l := c.KeyAt("b", "late"), bucket.Limit{Burst: 10_000}
			a, ctx := c.Node("a"), context.Background()
			c.Net.SetLatency(400 * time.Millisecond)
			r := bucket.Request{Key: key, Limit: l, Cost: 1000, ID: "call", Reserve: time.Minute, OnLost: bucket.Deny}
			var allowed bool
			var err error
			if all {
				ds, e := a.CheckAll(shortDeadline(t), []bucket.Request{r})
				allowed, err = ds.Allowed(), e
			} else {
				d, e := a.Check(shortDeadline(t), r)
				allowed, err = d.Allowed, e
			}
			if err != nil || allowed {
				t.Fatalf("allowed %v, %v; want it rejected", allowed, err)
			}
			c.Net.SetLatency(time.Millisecond)
			time.Sleep(5 * time.Second)
			d, err := a.Check(ctx, bucket.Request{Key: key, Limit: l, OnLost: bucket.Deny})
			if err != nil || d.Remaining != l.Burst {
				t.Errorf("all %v: %+v, %v; want all %d tokens left", all, d, err, l.Burst)
			}
		})
	}
}

// A reservation admitted by bucket.Share is charged its settled cost, whenever and wherever it is settled.
func TestReservationsOfSharesAreSettled(t *testing.T) {
	testtier.Slow(t)
	const calls, reserved, used = 3, 50, 5
	for name, tt := range map[string]struct {
		after time.Duration // from the holder's return to the settlement
		at    string
	}{
		"before": {-1, "a"}, "immediately": {0, "a"}, "while it is charged": {52 * time.Millisecond, "a"}, "later": {2 * time.Second, "a"},
		"elsewhere": {2 * time.Second, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c")
				key, l, ctx := c.KeyAt("b", "late"), limit(t, "1000/s burst 100000"), context.Background()
				began := time.Now()
				if d, err := c.Node("b").Check(ctx, bucket.Request{Key: key, Limit: l, Cost: 90_000}); err != nil || !d.Allowed {
					t.Fatalf("%+v, %v", d, err)
				}
				time.Sleep(time.Second) // for the replica
				c.Freeze("b")
				var admitted []string
				for i := 0; len(admitted) < calls; i++ {
					if i == 100 {
						t.Fatalf("%d calls admitted by the share, want %d", len(admitted), calls)
					}
					r := bucket.Request{Key: key, Limit: l, Cost: reserved, ID: fmt.Sprint(i), Reserve: time.Minute, OnLost: bucket.Share}
					d, err := c.Node("a").Check(ctx, r)
					if err != nil || !d.Degraded {
						t.Fatalf("%+v, %v; want it degraded", d, err)
					}
					if d.Allowed {
						admitted = append(admitted, r.ID)
					}
					time.Sleep(10 * time.Millisecond)
				}
				settle := func() {
					for _, id := range admitted {
						results, err := c.Node(tt.at).Settle(ctx, bucket.Settlement{Key: key, ID: id, Cost: used})
						if want := (bucket.Settled{Known: true, Reserved: reserved, Charged: used}); err != nil || results[0] != want {
							t.Errorf("settled %s: %+v, %v, want %+v", id, results, err, want)
						}
					}
				}
				if tt.after < 0 {
					settle()
				}
				c.Thaw("b")
				time.Sleep(tt.after)
				if tt.after >= 0 {
					settle()
				}
				time.Sleep(3 * time.Second)
				d, err := c.Node("a").Check(ctx, bucket.Request{Key: key, Limit: l})
				want := 10_000 + int64(time.Since(began).Seconds()*1000) - calls*used
				if err != nil || d.Remaining < want-2 || d.Remaining > want {
					t.Errorf("%d are left, want %d (%v)", d.Remaining, want, err)
				}
			})
		})
	}
}

func TestSyncSettlementSurvivesHolder(t *testing.T) {
	testtier.Slow(t)
	for _, cost := range []int64{10, 300} {
		for _, at := range []string{"the holder", "another node"} {
			for _, hasMoved := range []bool{false, true} {
				t.Run(fmt.Sprint(cost, " at ", at, ", moved ", hasMoved), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						if left := settleAndKill(t, cost, at == "the holder", hasMoved); left != 1000-cost {
							t.Errorf("%d tokens are left, want %d", left, 1000-cost)
						}
					})
				})
			}
		}
	}
}

// settleAndKill kills the holder right after a settlement, and returns the next holder's level.
func settleAndKill(t *testing.T, cost int64, atHolder, hasMoved bool) int64 {
	c := clustertest.Start(t, "a", "b", "c", "d")
	r := bucket.Request{
		Key: c.KeyAt("d", "k"), Limit: limit(t, "quota 1000"), Cost: 100, ID: "call", Reserve: time.Hour, Durability: bucket.Sync,
	}
	if d, err := c.Node("a").Check(t.Context(), r); err != nil || !d.Allowed {
		t.Fatal(d, err)
	}
	if hasMoved {
		c.Leave("d")
	}
	time.Sleep(5 * time.Second)
	holder := c.Holder(r.Key)
	other := slices.DeleteFunc(c.Names(), func(name string) bool { return name == holder })[0]
	asked := other
	if atHolder {
		asked = holder
	}
	if results, err := c.Node(asked).Settle(t.Context(), bucket.Settlement{Key: r.Key, ID: r.ID, Cost: cost}); err != nil ||
		!results[0].Known {
		t.Fatal(results, err)
	}
	c.Kill(holder)
	time.Sleep(5 * time.Second)
	d, err := c.Node(other).Peek(t.Context(), r.Key, r.Limit)
	if err != nil || d.Degraded {
		t.Fatal(d, err)
	}
	return d.Remaining
}
