package gateway_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/money"
)

// A check is undecided if the limiter cannot tell whether it fits, for example because the holder
// is stalled (frozen). Its response must not show a level: a remaining budget.

const acmeBudget = "4$team4:acme"

func nonHolder(c *clustertest.Cluster) string {
	return c.Names()[slices.IndexFunc(c.Names(), func(n string) bool { return n != c.Holder(acmeBudget) })]
}

// wantUndecided expects a $3,000 call to get a 503 that does not look like a spent budget.
func (b *thresholdFixture) wantUndecided(r *fixture) {
	b.t.Helper()
	res, body := r.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":6000`), "X-User", "ann", "X-Org", "acme", "X-Uses", "0")
	h := res.Header
	if res.StatusCode != http.StatusServiceUnavailable || !strings.Contains(body, "may be within the budget") ||
		strings.Contains(body, "insufficient_quota") ||
		h.Get("X-Should-Retry") == "false" || h.Get("X-Ratelimit-Remaining-Usd")+h.Get("X-Ratelimit-Remaining") != "" {
		b.t.Errorf("status %d, %v, %s; want a 503 without a level", res.StatusCode, h, body)
	}
}

// An undecidedLimiter never reaches a decision, as when the spend is unknown.
type undecidedLimiter struct{ capability.Limiter }

func (u undecidedLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	ds, err := u.CheckAll(ctx, []bucket.Request{r})
	return ds[0], err
}

func (undecidedLimiter) CheckAll(_ context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	return slices.Repeat(bucket.Decisions{{Degraded: true, Undecided: true, RetryAfter: 10 * time.Second}}, len(rs)), nil
}

func TestUndecidedBudgetIsNotSpent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, n := newThresholdFixture(t), startCluster(t, "a").Node("a")
		b.call(b.gatewayAt(n), 3000, 3000, 200)
		b.wantWebhooks("60 %")
		b.wantUndecided(newFixtureAt(t, n, "{}", hosts{"billing.internal": b}, func(c *gateway.Config) {
			c.Policy, c.Limiter, c.Node = b.policy, undecidedLimiter{n}, n
		}))
		b.wantWebhooks("an undecided call")
	})
}

// A lateLimiter reserves tokens, but its responses and refunds time out.
type lateLimiter struct{ capability.Limiter }

func (u lateLimiter) Check(ctx context.Context, r bucket.Request) (bucket.Decision, error) {
	ds, err := u.CheckAll(ctx, []bucket.Request{r})
	return ds[0], err
}

func (u lateLimiter) CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error) {
	_, _ = u.Limiter.CheckAll(ctx, rs)
	return undecidedLimiter{}.CheckAll(ctx, rs)
}

func TestUndecidedReservationIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, n := newThresholdFixture(t), startCluster(t, "a").Node("a")
		b.wantUndecided(newFixtureAt(t, n, "{}", hosts{"billing.internal": b}, func(c *gateway.Config) {
			c.Policy, c.Limiter, c.Node = b.policy, lateLimiter{n}, n
		}))
		if n.Status().Reservations == 0 {
			t.Fatal("the holder has reserved nothing")
		}
		time.Sleep(time.Minute)
		b.call(b.gatewayAt(n), 4000, 0, 200)
	})
}

func TestBudgetWithoutJournalIsNotSpent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := t.TempDir()
		dir := clustertest.OpenState(t, path, "a")
		b := newThresholdFixture(t)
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
		b.wantWebhooks("the failure")
		b.call(r, 4000, 0, 200)
	})
}

func TestDisconnectDuringCheckIsRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, c := newThresholdFixture(t), startCluster(t, "a", "b", "c")
		r, holder := b.gatewayAt(c.Node(nonHolder(c))), c.Holder(acmeBudget)
		b.call(r, 1, 0, 200)
		c.Freeze(holder)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		req := r.request("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":9000`),
			"X-User", "ann", "X-Org", "acme", "X-Uses", "0")
		if res, err := r.client.Do(req.WithContext(ctx)); err == nil {
			_ = res.Body.Close()
			t.Fatalf("status %d from a frozen holder", res.StatusCode)
		}
		time.Sleep(100 * time.Millisecond)
		c.Thaw(holder)
		time.Sleep(time.Minute) // until the reservation would have expired
		b.wantWebhooks("the call")
		res, _ := r.do("POST", "/v1/chat/completions", chatWith("m", `,"max_tokens":2`), "X-User", "ann", "X-Org", "acme", "X-Uses", "0")
		if got, want := res.Header.Get("X-Ratelimit-Remaining-Usd"), money.Format(4999*money.One); got != want {
			t.Errorf("the next call leaves $%s, want $%s", got, want)
		}
	})
}
