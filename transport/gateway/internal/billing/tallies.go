package billing

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/metrics/figures"
)

const (
	// maxTallies is the maximum number of pairs of model and tier that are counted separately on one route. A client
	// may send any text for both.
	maxTallies = 200

	// maxKindTallies is the number of combinations of model, tier and service tier on one route after which new ones are
	// counted under the service tier otherName.
	maxKindTallies = 2 * maxTallies

	// maxTalliedRoutes is the maximum number of routes that are counted separately. Each new policy may bring other routes.
	maxTalliedRoutes = 100

	// longestTallied is the length, in bytes, of the longest name of a model, tier or path that is counted separately.
	longestTallied = 128

	// otherName is the name under which everything else is counted.
	otherName = "other"
)

// Tallies count the usage of all calls, and the calls whose usage the gateway did not see.
type Tallies struct {
	mu     sync.Mutex
	routes map[string]*routeTallies // guarded by mu
}

// routeTallies are the counters of one route.
type routeTallies struct {
	tokens map[tallyKey]*figures.Tokens
	kinds  map[kindsKey]*usage.Counts
	paths  map[string]map[unreported]uint64 // by the result of pathPattern
}

// tallyKey is the key of a route's Tokens.
type tallyKey struct{ model, tier string }

// kindsKey is the key of a route's usage by kind.
type kindsKey struct {
	tallyKey
	serviceTier string
}

// addUsage adds c to the counters of tokens, and byKind to those of kinds. It also counts a call if isCall is true.
func (t *Tallies) addUsage(route, model, tier, serviceTier string, c, byKind *usage.Counts, isCall bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.talliesOf(route)
	sum := r.tokensOf(tallyKey{shortName(model), shortName(tier)})
	if isCall {
		sum.Calls++
	}
	sum.Input += uint64(c.InputTokens())
	sum.Cached += uint64(c[usage.Cached])
	sum.Output += uint64(c.OutputTokens())
	if *byKind != (usage.Counts{}) {
		r.kindsOf(kindsKey{tallyKey{sum.Model, sum.Tier}, shortName(serviceTier)}).Add(byKind)
	}
}

// addMoney adds an amount to the counter of money.
func (t *Tallies) addMoney(route, model, tier string, amount int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.talliesOf(route).tokensOf(tallyKey{shortName(model), shortName(tier)}).Money += uint64(amount)
}

// talliesOf returns the counters of route. The caller holds mu.
func (t *Tallies) talliesOf(route string) *routeTallies {
	if t.routes == nil {
		t.routes = map[string]*routeTallies{}
	}
	route = keyWithin(t.routes, maxTalliedRoutes, route, otherName)
	if t.routes[route] == nil {
		t.routes[route] = &routeTallies{
			tokens: map[tallyKey]*figures.Tokens{}, kinds: map[kindsKey]*usage.Counts{}, paths: map[string]map[unreported]uint64{},
		}
	}
	return t.routes[route]
}

// tokensOf returns the counter of tokens for k. Its Route is not set.
func (r *routeTallies) tokensOf(k tallyKey) *figures.Tokens {
	k = keyWithin(r.tokens, maxTallies, k, tallyKey{otherName, otherName})
	if r.tokens[k] == nil {
		r.tokens[k] = &figures.Tokens{Model: k.model, Tier: k.tier}
	}
	return r.tokens[k]
}

// kindsOf returns the counter of usage by kind for k, whose model and tier are a key of r.tokens. Beyond the bound only the
// service tier is replaced, so that both counters agree on each model and tier.
func (r *routeTallies) kindsOf(k kindsKey) *usage.Counts {
	k = keyWithin(r.kinds, maxKindTallies, k, kindsKey{k.tallyKey, otherName})
	if r.kinds[k] == nil {
		r.kinds[k] = new(usage.Counts)
	}
	return r.kinds[k]
}

// keyWithin returns key if m has it or has fewer than bound entries. Otherwise it returns rest.
func keyWithin[K comparable, V any](m map[K]V, bound int, key, rest K) K {
	if len(m) < bound {
		return key
	}
	if _, ok := m[key]; ok {
		return key
	}
	return rest
}

// shortName returns name, or otherName if it is too long.
func shortName(name string) string {
	if len(name) > longestTallied {
		return otherName
	}
	return strings.ToValidUTF8(name, "?") // otherwise two names could become one in metrics
}

// Tokens returns the sorted counters of tokens.
func (t *Tallies) Tokens() []figures.Tokens {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []figures.Tokens
	for route, r := range t.routes {
		for _, sum := range r.tokens {
			one := *sum
			one.Route = route
			all = append(all, one)
		}
	}
	slices.SortFunc(all, func(a, b figures.Tokens) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Model, b.Model), cmp.Compare(a.Tier, b.Tier))
	})
	return all
}

// Usage returns the sorted counters of usage by kind.
func (t *Tallies) Usage() []figures.Usage {
	var all []figures.Usage
	t.mu.Lock()
	for route, r := range t.routes {
		for k, counts := range r.kinds {
			for kind := range usage.Kinds {
				if n := counts[kind]; n > 0 {
					all = append(all, figures.Usage{
						Route: route, Model: k.model, Tier: k.tier, ServiceTier: k.serviceTier, Kind: kind.String(), Amount: uint64(n),
					})
				}
			}
		}
	}
	t.mu.Unlock()
	slices.SortFunc(all, func(a, b figures.Usage) int {
		return cmp.Or(cmp.Compare(a.Route, b.Route), cmp.Compare(a.Model, b.Model), cmp.Compare(a.Tier, b.Tier),
			cmp.Compare(a.ServiceTier, b.ServiceTier), cmp.Compare(a.Kind, b.Kind))
	})
	return all
}
