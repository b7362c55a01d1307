package gateway

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/metrics/figures"
)

const (
	// maxTallies is the maximum number of pairs of model and tier that are counted separately on one route. A client
	// may send any text for both.
	maxTallies = 200

	// maxTalliedRoutes is the maximum number of routes that are counted separately. Each new policy may bring other routes.
	maxTalliedRoutes = 100

	// longestTallied is the length, in bytes, of the longest name of a model or tier that is counted separately.
	longestTallied = 128

	// otherName is the name under which everything else is counted.
	otherName = "other"
)

// Tokens counts calls to language models and their tokens, for one combination of route, model and tier. Model and Tier are
// "" if a call has none. They are "other" for names of more than 128 bytes, and after the first 200 pairs of a route. Route
// is "other" after the first 100 routes.
type Tokens = figures.Tokens

// tokenTallies count the tokens of all calls.
type tokenTallies struct {
	mu       sync.Mutex
	counters map[string]map[tallyKey]*Tokens // by route; guarded by mu
}

// tallyKey is the key of a route's Tokens.
type tallyKey struct{ model, tier string }

// add counts a call with the usage u.
func (t *tokenTallies) add(route, model, tier string, u llm.Usage) {
	t.mu.Lock()
	defer t.mu.Unlock()
	sum := t.counterOf(route, tallyKey{shortName(model), shortName(tier)})
	sum.Calls++
	sum.Input += uint64(max(u.Input, 0))
	sum.Cached += uint64(max(u.Cached, 0))
	sum.Output += uint64(max(u.Output, 0))
}

// counterOf returns the counter for calls on route with k. The caller holds mu.
func (t *tokenTallies) counterOf(route string, k tallyKey) *Tokens {
	if t.counters == nil {
		t.counters = map[string]map[tallyKey]*Tokens{}
	}
	all := t.counters[route]
	if all == nil {
		if len(t.counters) >= maxTalliedRoutes && route != otherName {
			return t.counterOf(otherName, k)
		}
		all = map[tallyKey]*Tokens{}
		t.counters[route] = all
	}
	sum := all[k]
	if sum == nil {
		if rest := (tallyKey{otherName, otherName}); len(all) >= maxTallies && k != rest {
			return t.counterOf(route, rest)
		}
		sum = &Tokens{Route: route, Model: k.model, Tier: k.tier}
		all[k] = sum
	}
	return sum
}

// shortName returns name, or otherName if it is too long.
func shortName(name string) string {
	if len(name) > longestTallied {
		return otherName
	}
	return strings.ToValidUTF8(name, "?") // otherwise two names could become one in metrics
}

// Tokens returns the counts of all calls to language models since New, sorted by route, model and tier.
func (g *Gateway) Tokens() []Tokens {
	g.tokens.mu.Lock()
	defer g.tokens.mu.Unlock()
	var all []Tokens
	for _, sums := range g.tokens.counters {
		for _, sum := range sums {
			all = append(all, *sum)
		}
	}
	slices.SortFunc(all, func(a, b Tokens) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Model, b.Model), cmp.Compare(a.Tier, b.Tier))
	})
	return all
}
