package e2e

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/launch"
)

var startBudgets = flag.Int("budgets", 1_000_000, "number of budgets in BenchmarkStartWithBudgets")

// wholeBudget returns a check that spends all of the i-th budget.
func wholeBudget(i int) harness.Check {
	return harness.Check{
		Key: fmt.Sprintf("team-%04d/user-%07d", i%1000, i), Limit: "quota 5000 per month", Cost: new(int64(5000)), Durability: "sync",
	}
}

// BenchmarkStartWithBudgets measures the time from process start to the first correct response,
// with a million spent budgets. After a kill, none is in a periodic snapshot.
//
//	go test ./e2e -run '^$' -bench StartWithBudgets -benchtime 1x
func BenchmarkStartWithBudgets(b *testing.B) {
	for _, end := range []string{"kill", "stop"} {
		b.Run(end, func(b *testing.B) {
			api := harness.FreeAddr(b)
			args := []string{"--state", b.TempDir(), "--state-every", "1h", "--api", api}
			n := harness.Serve(b, "a", nil, nil, args...)
			n.WaitReady()
			spendBudgets(b, n.GRPC(), *startBudgets)
			var first, all time.Duration
			for range b.N {
				if end == "kill" {
					n.Kill()
				} else if status := n.Stop(); status != 0 {
					b.Fatalf("stop: exit status %d", status)
				}
				began := time.Now()
				n = harness.Serve(b, "a", nil, nil, args...)
				n.Addr.API = api
				client := n.HTTP()
				awaitDecision(b, client, *startBudgets-1, false)
				first += time.Since(began)
				for i := 0; i < *startBudgets; i += max(1, *startBudgets/1000) {
					awaitDecision(b, client, i, false)
				}
				all += time.Since(began)
			}
			awaitDecision(b, n.HTTP(), *startBudgets, true)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(first.Seconds()/float64(b.N), "s-to-first-answer")
			b.ReportMetric(all.Seconds()/float64(b.N), "s-to-1000-more")
		})
	}
}

func spendBudgets(b *testing.B, c harness.Client, count int) {
	b.Helper()
	checks := make([]harness.Check, count)
	for i := range checks {
		checks[i] = wholeBudget(i)
	}
	for some := range slices.Chunk(checks, 1000) {
		if a, err := c.CheckAll(testContext(b), some...); err != nil || !a.Allowed || a.Source != "holder" {
			b.Fatalf("spend from %s on: allowed %v by %s, %v", some[0].Key, a.Allowed, a.Source, err)
		}
	}
}

// awaitDecision polls the i-th budget until the decision is not degraded, and verifies it.
func awaitDecision(b *testing.B, c harness.Client, i int, allowed bool) {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), harness.Hang)
	defer cancel()
	var a harness.Answer
	err := launch.Poll(ctx, 5*time.Millisecond, func() (err error) {
		if a, err = c.Check(ctx, wholeBudget(i)); err == nil && a.Source == "degraded" && !a.Allowed {
			err = fmt.Errorf("%s responds without a holder", c)
		}
		return err
	})
	if err != nil || a.Allowed != allowed {
		b.Fatalf("budget %d: %+v, %v; want allowed: %v", i, a, err, allowed)
	}
}
