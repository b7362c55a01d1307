package gateway_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/cluster/clustertest/bubble"
	"github.com/noriahq/noria/cluster/snapshot"
	"github.com/noriahq/noria/transport/gateway"
)

const acmeBudget = "4$team4:acme"

// besideHolder returns the name of a node that does not hold acme's budget.
func besideHolder(c *clustertest.Cluster) string {
	return c.Names()[slices.IndexFunc(c.Names(), func(n string) bool { return n != c.Holder(acmeBudget) })]
}

// wantUndecided fails the test unless a call of acme for $3,000 gets a 503 that does not look like a spent budget.
func (b *billing) wantUndecided(r *rig) {
	b.t.Helper()
	res, body := r.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":6000`), "X-User", "ann", "X-Org", "acme", "X-Uses", "0")
	h := res.Header
	if res.StatusCode != http.StatusServiceUnavailable || !strings.Contains(body, "may be within the budget") || strings.Contains(body, "insufficient_quota") ||
		h.Get("X-Should-Retry") == "false" || h.Get("X-Ratelimit-Remaining-Usd")+h.Get("X-Ratelimit-Remaining") != "" {
		b.t.Errorf("status %d, %v, %s; want a 503 without a level", res.StatusCode, h, body)
	}
}

// undecided is a limiter that decides on nothing, as one does whose spending is unknown.
type undecided struct{ gateway.Limiter }

// Check is CheckAll for one request.
func (u undecided) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	ds, err := u.CheckAll(ctx, []bucket.Request{r})
	return ds[0], err
}

// CheckAll implements gateway.Limiter.
func (undecided) CheckAll(_ context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	return slices.Repeat(bucket.Decisions{{Degraded: true, Undecided: true, RetryAfter: 10 * time.Second}}, len(rs)), nil
}

func TestUndecidedBudgetIsNotSpent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, n := newBilling(t), clustertest.Start(t, "a").Node("a")
		b.call(b.gatewayAt(n), 3000, 3000, 200)
		b.want("60 %")
		b.wantUndecided(newRigAt(t, n, "{}", hosts{"billing.internal": b}, func(c *gateway.Config) {
			c.Policy, c.Limiter, c.Node = b.policy, undecided{n}, n
		}))
		b.want("an undecided call")
	})
}

// unrefunded is a limiter whose holders are so slow that both their responses and the refunds come too late.
type unrefunded struct{ gateway.Limiter }

// Check is CheckAll for one request.
func (u unrefunded) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	ds, err := u.CheckAll(ctx, []bucket.Request{r})
	return ds[0], err
}

// CheckAll implements gateway.Limiter.
func (u unrefunded) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	_, _ = u.Limiter.CheckAll(ctx, rs)
	return undecided{}.CheckAll(ctx, rs)
}

// The gateway cancels what a holder has reserved for a call that was rejected as undecided.
func TestUndecidedReservationIsCanceled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, n := newBilling(t), clustertest.Start(t, "a").Node("a")
		b.wantUndecided(newRigAt(t, n, "{}", hosts{"billing.internal": b}, func(c *gateway.Config) {
			c.Policy, c.Limiter, c.Node = b.policy, unrefunded{n}, n
		}))
		if n.Status().Reservations == 0 {
			t.Fatal("the holder has reserved nothing")
		}
		time.Sleep(time.Minute) // of the bubble's clock
		b.call(b.gatewayAt(n), 4000, 0, 200)
	})
}

func TestBudgetWithoutJournalIsNotSpent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		path := t.TempDir()
		dir, err := snapshot.Open(path, "a", "noria")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = dir.Close() })
		b := newBilling(t)
		r := b.gatewayAt(clustertest.StartWith(t, clustertest.Setup{Config: func(c *cluster.Config) { c.State = dir }}, "a").Node("a"))
		b.call(r, 1000, 1000, 200)
		obstacle := filepath.Join(path, "buckets.new")
		if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
			t.Fatal(err)
		}
		dir.Journal().Append(time.Now(), func(b []byte) []byte { return append(b, make([]byte, 2<<20)...) }) // too large to be written
		b.wantUndecided(r)
		if err := os.RemoveAll(obstacle); err != nil {
			t.Fatal(err)
		}
		b.want("the failure")
		b.call(r, 4000, 0, 200)
	})
}

// A holder that answers late may reserve for a call whose client has left. That money returns.
func TestLeavingDuringTheCheckCostsNoMoney(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b, c := newBilling(t), clustertest.Start(t, "a", "b", "c")
		r, holder := b.gatewayAt(c.Node(besideHolder(c))), c.Holder(acmeBudget)
		b.call(r, 1, 0, 200)
		c.Freeze(holder)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		req := r.request("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":9000`), "X-User", "ann", "X-Org", "acme", "X-Uses", "0")
		if res, err := r.client.Do(req.WithContext(ctx)); err == nil {
			_ = res.Body.Close()
			t.Fatalf("status %d from a frozen holder", res.StatusCode)
		}
		time.Sleep(100 * time.Millisecond) // of the bubble's clock
		c.Thaw(holder)
		time.Sleep(time.Minute) // of the bubble's clock, until the reservation would have expired
		b.want("the call")
		res, _ := r.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":2`), "X-User", "ann", "X-Org", "acme", "X-Uses", "0")
		if got, want := res.Header.Get("X-Ratelimit-Remaining-Usd"), money.Format(4999*money.One); got != want {
			t.Errorf("the next call leaves $%s, want $%s", got, want)
		}
	})
}
