package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/clustertest"
)

// A lostLimit is an exhausted limit whose holder and heir fail together.
type lostLimit struct {
	bucket.Request
	whileSilent, whileOnDisks string // the outcomes of a check: see outcomeOf
}

func lostLimits() []lostLimit {
	under := func(text string, r bucket.Request, whileSilent, whileOnDisks string) lostLimit {
		r.Limit, r.Cost = bucket.MustParseLimit(text), 1
		return lostLimit{r, whileSilent, whileOnDisks}
	}
	const quota = "quota 1 per month"
	return []lostLimit{
		under("quota 1", bucket.Request{}, "undecided", "undecided"),
		under(quota, bucket.Request{}, "undecided", "undecided"),
		under("sliding 1 per 1m ban 1h", bucket.Request{}, "undecided", "undecided"),
		under("1/h ban 1m", bucket.Request{}, "undecided", "undecided"),
		under(quota, bucket.Request{Durability: bucket.Async}, "undecided", "undecided"),
		under(quota, bucket.Request{OnLost: bucket.Deny}, "undecided", "undecided"),
		under(quota, bucket.Request{ColdStart: bucket.Empty}, "undecided", "undecided"),
		under(quota, bucket.Request{ColdStart: bucket.Full}, "undecided", "allowed"),
		under(quota, bucket.Request{ColdStart: bucket.Full, Durability: bucket.Async}, "allowed", "allowed"),
		under(quota, bucket.Request{Durability: bucket.Ephemeral}, "allowed", "allowed"),
		under(quota, bucket.Request{OnLost: bucket.Allow}, "allowed", "allowed"),
		under("1/d", bucket.Request{}, "allowed", "allowed"),
		under("window 1 per 1000d", bucket.Request{}, "allowed", "allowed"),
		under("sliding 1 per 1d", bucket.Request{}, "allowed", "allowed"),
	}
}

// exhaustAtPair exhausts lostLimits under keys with one holder and heir, and returns those nodes and another.
func exhaustAtPair(t *testing.T, c *clustertest.Cluster) (limits []lostLimit, pair []string, other *cluster.Node) {
	limits = lostLimits()
	for i, next := 0, 0; next < len(limits); i++ {
		key := fmt.Sprint("key", i)
		at, err := c.Node("a").Locate(key)
		must(t, err)
		if pair == nil && at.Holder != "a" && at.Heir != "a" {
			pair = []string{string(at.Holder), string(at.Heir)}
		}
		if pair != nil && string(at.Holder) == pair[0] && string(at.Heir) == pair[1] {
			limits[next].Key = key
			next++
		}
	}
	other = c.Node("a")
	expectOutcomes(t, other, "at first", limits, func(lostLimit) string { return "allowed" })
	expectOutcomes(t, other, "once exhausted", limits, func(lostLimit) string { return "denied" })
	time.Sleep(2 * time.Second) // for replication, and until cached denials expire
	return limits, pair, other
}

func outcomeOf(d bucket.Decision, err error) string {
	switch {
	case err != nil:
		return err.Error()
	case d.Undecided:
		return "undecided"
	case d.Allowed:
		return "allowed"
	}
	return "denied"
}

// expectOutcomes checks all limits concurrently. It skips those for which want returns "".
func expectOutcomes(t *testing.T, n *cluster.Node, when string, limits []lostLimit, want func(lostLimit) string) {
	t.Helper()
	var checks []*cluster.SingleCheck
	for _, l := range limits {
		checks = append(checks, &cluster.SingleCheck{Request: l.Request})
	}
	n.CheckEach(t.Context(), checks)
	for i, c := range checks {
		if got, want := outcomeOf(c.Decision, c.Err), want(limits[i]); want != "" && got != want {
			t.Errorf("%s: %s, want %s: %+v", when, got, want, limits[i].Request)
		}
	}
}

// expectUndecidedPeeks checks the first of lostLimits, which have no settings, at a cost of 0.
func expectUndecidedPeeks(t *testing.T, n *cluster.Node, limits []lostLimit) {
	t.Helper()
	peeks := slices.Clone(limits[:4])
	for i := range peeks {
		peeks[i].Cost = 0
	}
	expectOutcomes(t, n, "at a cost of 0", peeks, func(lostLimit) string { return "undecided" })
}

func unlessReopened(outcome string, reopens func(lostLimit) string) func(lostLimit) string {
	return func(l lostLimit) string {
		if reopens(l) == "allowed" {
			return ""
		}
		return outcome
	}
}

// Without disks, a quota or ban waits a minute for silent copies, and not at all for crashed ones.
func TestHardLimitsAwaitSilentCopies(t *testing.T) {
	whileSilent := func(l lostLimit) string { return l.whileSilent }
	for _, end := range []string{"resume", "stay silent", "crash"} {
		t.Run(end, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, "a", "b", "c", "d", "e")
				limits, pair, n := exhaustAtPair(t, c)
				fail := c.Freeze
				if end == "crash" {
					fail = c.Kill
				}
				fail(pair[0])
				fail(pair[1])
				time.Sleep(10 * time.Second)
				if end != "crash" {
					expectOutcomes(t, n, "while silent", limits, whileSilent)
					expectUndecidedPeeks(t, n, limits)
				}
				switch end {
				case "resume":
					c.Thaw(pair[0])
					c.Thaw(pair[1])
					c.Settle()
					time.Sleep(10 * time.Second)
					expectOutcomes(t, n, "after their return", limits, unlessReopened("denied", whileSilent))
				case "stay silent":
					time.Sleep(store.RecoveryWait)
					expectOutcomes(t, n, "after the wait", limits[:6], func(lostLimit) string { return "allowed" })
					c.Thaw(pair[0])
					c.Thaw(pair[1])
				default:
					expectOutcomes(t, n, "after the crash", limits[:6], func(lostLimit) string { return "allowed" })
				}
			})
		})
	}
}

// A quota or ban waits for copies on disks until one returns or an operator gives them up.
func TestHardLimitsAwaitCopiesOnDisks(t *testing.T) {
	whileOnDisks := func(l lostLimit) string { return l.whileOnDisks }
	for _, end := range []string{"restart", "begin anew", "expire"} {
		t.Run(end, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startBudgetCluster(t, "a", "b", "c", "d", "e")
				limits, pair, n := exhaustAtPair(t, f.Cluster)
				if end == "expire" {
					limits[2].Limit, limits[3].Limit = limit(t, "sliding 1 per 1m ban 80s"), limit(t, "1/80s ban 1m")
				}
				if reason := n.ExplainUnknown(); reason != "" {
					t.Errorf("a healthy cluster explains %q", reason)
				}
				f.kill(pair...)
				time.Sleep(store.RecoveryWait + 10*time.Second)
				expectOutcomes(t, n, "while on disks", limits, whileOnDisks)
				expectUndecidedPeeks(t, n, limits)
				reopened := limits[7] // its bucket has only the spend since the loss
				if d, err := n.Peek(t.Context(), reopened.Key, reopened.Limit); outcomeOf(d, err) != "undecided" {
					t.Errorf("Peek of a key that cold_start full has reopened = %+v, %v", d, err)
				}
				reason := n.ExplainUnknown()
				if !strings.Contains(reason, min(pair[0], pair[1])+", "+max(pair[0], pair[1])) || !strings.Contains(reason, "begin-anew") {
					t.Errorf("the reason is %q, want %v and the command", reason, pair)
				}
				switch end {
				case "restart":
					f.Launch(pair[1])
					time.Sleep(15 * time.Second)
					expectOutcomes(t, n, "after a restart", limits, unlessReopened("denied", whileOnDisks))
				case "begin anew":
					forgetMissing(t, n)
					if reason := n.ExplainUnknown(); !strings.Contains(reason, "begin-anew") || strings.Contains(reason, "missing") {
						t.Errorf("after Forget, the reason is %q, want only the command", reason)
					}
					_, err := n.BeginAnew(t.Context())
					must(t, err)
					expectOutcomes(t, n, "after BeginAnew", limits, unlessReopened("allowed", whileOnDisks))
				default:
					time.Sleep(15 * time.Second)
					expectOutcomes(t, n, "after any ban has ended", limits[2:4], func(lostLimit) string { return "allowed" })
				}
			})
		})
	}
}

// A node without a quorum does not report a quota or a ban as exceeded.
func TestHardLimitsAreUndecidedWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startBudgetCluster(t, "a", "b", "c")
		f.kill("b", "c")
		time.Sleep(10 * time.Second)
		limits := lostLimits()[:6]
		for i := range limits {
			limits[i].Key = fmt.Sprint(i)
		}
		expectOutcomes(t, f.Node("a"), "without a quorum", limits, func(l lostLimit) string {
			return map[bucket.OnLost]string{bucket.Share: "undecided", bucket.Deny: "denied"}[l.OnLost]
		})
		expectUndecidedPeeks(t, f.Node("a"), limits)
		if reason := f.Node("a").ExplainUnknown(); !strings.Contains(reason, "b, c") || !strings.Contains(reason, "members forget") {
			t.Errorf("the reason is %q, want b, c and the command", reason)
		}
	})
}

// Every operation on a hard limit is replicated before it returns.
func TestHardLimitsSurviveHolderCrash(t *testing.T) {
	ctx := context.Background()
	type operation func(*cluster.Node, bucket.Request) error
	ignoring := func(_ any, err error) error { return err }
	for name, c := range map[string]struct {
		do   operation
		left int64
	}{
		"Check": {func(n *cluster.Node, r bucket.Request) error { return ignoring(n.Check(ctx, r)) }, 3},
		"CheckAll": {func(n *cluster.Node, r bucket.Request) error {
			return ignoring(n.CheckAll(ctx, []bucket.Request{r}))
		}, 3},
		"CheckEach": {func(n *cluster.Node, r bucket.Request) error {
			return checkEach(ctx, n, []bucket.Request{r})[0].Err
		}, 3},
		"Charge":   {func(n *cluster.Node, r bucket.Request) error { return n.Charge(ctx, r) }, 3},
		"Drain":    {func(n *cluster.Node, r bucket.Request) error { return ignoring(n.Drain(ctx, r)) }, 3},
		"GiveBack": {func(n *cluster.Node, r bucket.Request) error { return ignoring(n.GiveBack(ctx, r)) }, 7},
		"Block":    {func(n *cluster.Node, r bucket.Request) error { return n.Block(ctx, r, time.Hour) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := clustertest.Start(t, "a", "b", "c")
				r := bucket.Request{Key: nodes.KeyAt("b", "k"), Limit: limit(t, "quota 10"), Cost: 2}
				nodes.Spend(r.Key, r.Limit, 5)
				time.Sleep(time.Second)
				must(t, c.do(nodes.Node("b"), r))
				nodes.Kill("b")
				time.Sleep(5 * time.Second)
				if d, err := nodes.Node("a").Peek(t.Context(), r.Key, r.Limit); err != nil || d.Degraded || d.Remaining != c.left {
					t.Errorf("Peek = %+v, %v; want %d left", d, err, c.left)
				}
			})
		})
	}
}
