package policy

import (
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
)

// USD limits count nanodollars and default to sync durability.
func TestUSDLimits(t *testing.T) {
	p := parseFragment(t, string(testdata(t, "money.yaml")), nil)
	user, team := p.Limits[0], p.Limits[1]
	if user.Durability != bucket.Sync || team.Durability != bucket.Async {
		t.Errorf("durabilities are %v and %v, want sync and async", user.Durability, team.Durability)
	}
	if free, _ := user.amountFor("free"); free.Burst != money.One/4 {
		t.Errorf("tier free has %v", free)
	}
	if got := USD.FormatAmount(team.single); got != "quota 5000.00 per month in Europe/Berlin" {
		t.Errorf("team has %s", got)
	}
	if l := p.Routes[0].LLM; l.Reserve != "slices" || l.Slice != 256 || p.Prices.File != "prices.yaml" {
		t.Errorf("llm is %+v, prices are %+v", l, p.Prices)
	}
}
