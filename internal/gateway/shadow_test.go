package gateway_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func newShadowFixture(t *testing.T, unit, amount string) *thresholdFixture {
	t.Helper()
	return newThresholdFixture(t, "unit: usd,", "shadow: true, unit: "+unit+",", "quota 5000 per month", amount)
}

// spent waits for settlements, and returns the report's total.
func (b *thresholdFixture) spent(period string) int64 {
	b.t.Helper()
	time.Sleep(5 * time.Second)
	r, err := b.service.Report(b.t.Context(), callers.ReportQuery{Limit: "team", Period: period})
	if err != nil || r.Total.Reserved != 0 {
		b.t.Fatalf("the report has %+v, %v", r.Total, err)
	}
	return r.Total.Spent
}

// A shadow quota reports the same spend whether or not it is exceeded.
func TestShadowQuotaCountsAllSpend(t *testing.T) {
	for _, unit := range []string{"usd", "llm_tokens", "bytes", "requests", "requests, count: [200]"} {
		var spent [2]int64
		for i, amount := range []string{"quota 1000000 per month", "quota 1 per month"} {
			synctest.Test(t, func(t *testing.T) {
				b := newShadowFixture(t, unit, amount)
				r := b.gatewayAt(startCluster(t, "a").Node("a"))
				for range 15 {
					b.call(r, 50, 20, 200)
					b.call(r, 50, 0.5, 200)
				}
				spent[i] = b.spent(callers.PeriodCurrent)
			})
		}
		if spent[0] == 0 || spent[1] != spent[0] {
			t.Errorf("%s: spent %d, want %d", unit, spent[1], spent[0])
		}
	}
}

func TestShadowSpendSurvivesStallAndFailover(t *testing.T) {
	testtier.Slow(t)
	for unit, cost := range map[string]int64{"requests": 1, "usd": 2e9} {
		for _, nodes := range [][2]string{{"a", "b"}, {"b", "c"}, {"c", "a"}} { // one of them is the holder
			t.Run(fmt.Sprint(unit, nodes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					b, c := newShadowFixture(t, unit, "quota 2 per month"), startCluster(t, "a", "b", "c")
					r := b.gatewayAt(c.Node(nodes[0]))
					c.Freeze(nodes[1])
					b.call(r, 2, 2, 200)
					c.Thaw(nodes[1])
					for i := range 39 {
						if i == 30 {
							time.Sleep(5 * time.Second)
							c.Freeze(nodes[1])
						}
						b.call(r, 2, 2, 200)
					}
					time.Sleep(30 * time.Second)
					if got := b.spent(callers.PeriodCurrent); got != 40*cost {
						t.Errorf("spent %d, want %d", got, 40*cost)
					}
				})
			})
		}
	}
}

func TestShadowThresholdsFollowSpend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(24*time.Hour - 2*time.Minute) // the bubble starts at midnight
		b := newShadowFixture(t, "usd", "quota 10 per day")
		r := b.gatewayAt(startCluster(t, "a").Node("a"))
		b.call(r, 6, 6, 200)
		b.call(r, 9, 1, 200)
		b.wantWebhooks("a call that would have been rejected")
		b.call(r, 9, 4, 200)
		b.wantWebhooks("the budget is spent", "80%: 11.00 of 10.00", "100%: 11.00 of 10.00")
		b.call(r, 500, 489, 200)
		b.wantWebhooks("further spend")
		time.Sleep(2 * time.Minute)
		b.call(r, 1, 1, 200)
		b.wantWebhooks("the next period begins")
		if before, now := b.spent(callers.PeriodPrevious), b.spent(callers.PeriodCurrent); before != 500e9 || now != 1e9 {
			t.Errorf("spent %d and then %d nanodollars, want $500 and $1", before, now)
		}
	})
}
