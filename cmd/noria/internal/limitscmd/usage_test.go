package limitscmd

import (
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/money"
)

// Unknown spend is shown as bounds.
func TestUnknownSpendingIsMarked(t *testing.T) {
	var out strings.Builder
	writeBuckets(&out, []callers.LimitUsage{
		{Limit: "team", Unit: "usd", Spent: money.One, Left: 24 * money.One, SpendingUnknown: true},
	}, time.Now())
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.Contains(got, "unknown, at least $1.00 $0.00 at most $24.00") {
		t.Errorf("the table is\n%s", &out)
	}
}

// Without known spend, a row has no figures, and does not claim that there is no ban.
func TestUnknownSpendIsNeverZero(t *testing.T) {
	var out strings.Builder
	writeBuckets(&out, []callers.LimitUsage{
		{Limit: "login", Amount: "5/m ban 1h", From: "policy", Left: 5, SpendingUnknown: true},
		{Limit: "rate", Amount: "5/m", From: "policy", Left: 5, SpendingUnknown: true},
		{Limit: "signup", Amount: "5/m ban 1h", From: "policy", Left: 5},
	}, time.Now())
	const want = "BANNED UNTIL STRIKES login - 5/m ban 1h policy unknown unknown unknown - unknown unknown " +
		"rate - 5/m policy unknown unknown unknown - unknown unknown signup - 5/m ban 1h policy 0 0 5 - - 0"
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.HasSuffix(got, want) {
		t.Errorf("the table is\n%s", &out)
	}
}

func TestUnknownTotalIsLowerBound(t *testing.T) {
	for want, total := range map[string]callers.ReportTotal{
		"unknown": {Unit: "usd", SpendingUnknown: true},
		"unknown, at least $1.00 spent and $0.00 reserved by 1 key": {Unit: "usd", Keys: 1, Spent: money.One, SpendingUnknown: true},
		"$0.00 spent and $0.00 reserved by 0 keys":                  {Unit: "usd"},
	} {
		if got := totalText(total); got != want {
			t.Errorf("the total is %q, want %q", got, want)
		}
	}
}
