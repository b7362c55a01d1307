package prices

import (
	"maps"
	"slices"

	"github.com/noriahq/noria/internal/money"
)

// LiteLLM omits the search price of many models, including some of Codex's, which offers web search
// in every call. Budgets would reject those calls, so such a model gets its provider's usual price.

// A searchPrice is the price of one search, and whether a call's searches count as one.
type searchPrice struct {
	each      int64
	perPrompt bool
}

// usualSearchPrices returns each provider's most common search price.
func usualSearchPrices(all map[string]entry) map[string]searchPrice {
	type offer struct {
		provider string
		price    searchPrice
	}
	counts, usual := map[offer]int{}, map[string]searchPrice{}
	for _, name := range slices.Sorted(maps.Keys(all)) { // so that ties are stable
		m, err := convertEntry(all[name])
		if err != nil || m.tiers[""][0][money.Searches] == 0 {
			continue
		}
		o := offer{all[name].provider(), searchPrice{m.tiers[""][0][money.Searches], m.searchesPerPrompt}}
		counts[o]++
		if counts[o] > counts[offer{o.provider, usual[o.provider]}] {
			usual[o.provider] = o.price
		}
	}
	return usual
}

// assumeSearchPrice gives m, the conversion of e, the usual price if it is a chat model without one.
// It reports whether it did.
func (m *model) assumeSearchPrice(e entry, usual map[string]searchPrice) bool {
	base := m.tiers[""][0]
	_, isListed := base[money.Searches]
	price, isKnown := usual[e.provider()]
	if mode := e.text("mode"); isListed || !isKnown || mode != "chat" && mode != "responses" {
		return false
	}
	base[money.Searches], m.searchesPerPrompt = price.each, price.perPrompt
	return true
}
