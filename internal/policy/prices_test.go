package policy

import (
	"fmt"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/money"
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

// Nodes report different policies only if their reservations differ.
func TestHashShowsQuotaReservations(t *testing.T) {
	for limit, isSame := range map[string]bool{
		"unit: llm_tokens, limit: quota 9000 per day": false,
		"unit: llm_tokens, limit: 9000/m":             true,
		"limit: quota 9000 per day":                   true,
	} {
		const text = "limits: {l: {%s}}\nroutes: {r: {kind: openai, limits: [l], llm: {%s}}}"
		unset, set := parseFragment(t, fmt.Sprintf(text, limit, ""), nil), parseFragment(t, fmt.Sprintf(text, limit, "default_max_tokens: 1024"), nil)
		if (unset.Hash == set.Hash) != isSame {
			t.Errorf("%s: hashes %x and %x, expected equality to be %t", limit, unset.Hash, set.Hash, isSame)
		}
	}
}
