package billing

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/money"
)

const (
	// maxTokenSeries caps model and tier pairs per route, since clients control both.
	maxTokenSeries = 200

	// maxKindSeries caps model, tier and service tier combinations per route.
	maxKindSeries = 2 * maxTokenSeries

	// maxCountedRoutes caps routes, which accumulate across policies.
	maxCountedRoutes = 100

	// maxLabelLen is in bytes.
	maxLabelLen = 128

	// otherName labels everything beyond these limits.
	otherName = "other"
)

// Counters counts LLM usage, and calls without reported usage.
type Counters struct {
	mu     sync.Mutex
	routes map[string]*routeCounters // guarded by mu
}

type routeCounters struct {
	tokens map[counterKey]*figures.Tokens
	kinds  map[kindsKey]*money.Counts
	paths  map[string]map[unreported]uint64 // by pathPattern
}

type counterKey struct{ model, tier string }

type kindsKey struct {
	counterKey
	serviceTier string
}

// addUsage adds c to the token counters and byKind to the per-kind ones.
func (t *Counters) addUsage(route, model, tier, serviceTier string, c, byKind *money.Counts, isCall bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.countersOf(route)
	sum := r.tokensOf(counterKey{shortName(model), shortName(tier)})
	if isCall {
		sum.Calls++
	}
	sum.Input += uint64(c.InputTokens())
	sum.Cached += uint64(c[money.Cached])
	sum.Output += uint64(c.OutputTokens())
	if *byKind != (money.Counts{}) {
		r.kindsOf(kindsKey{counterKey{sum.Model, sum.Tier}, shortName(serviceTier)}).Add(byKind)
	}
}

func (t *Counters) addMoney(route, model, tier string, amount int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.countersOf(route).tokensOf(counterKey{shortName(model), shortName(tier)}).Money += uint64(amount)
}

// countersOf requires mu.
func (t *Counters) countersOf(route string) *routeCounters {
	if t.routes == nil {
		t.routes = map[string]*routeCounters{}
	}
	route = boundedKey(t.routes, maxCountedRoutes, route, otherName)
	if t.routes[route] == nil {
		t.routes[route] = &routeCounters{
			tokens: map[counterKey]*figures.Tokens{}, kinds: map[kindsKey]*money.Counts{}, paths: map[string]map[unreported]uint64{},
		}
	}
	return t.routes[route]
}

// tokensOf leaves Route unset.
func (r *routeCounters) tokensOf(k counterKey) *figures.Tokens {
	k = boundedKey(r.tokens, maxTokenSeries, k, counterKey{otherName, otherName})
	if r.tokens[k] == nil {
		r.tokens[k] = &figures.Tokens{Model: k.model, Tier: k.tier}
	}
	return r.tokens[k]
}

// kindsOf requires k's model and tier to be in r.tokens. Overflow replaces only the service tier,
// so both counters agree.
func (r *routeCounters) kindsOf(k kindsKey) *money.Counts {
	k = boundedKey(r.kinds, maxKindSeries, k, kindsKey{k.counterKey, otherName})
	if r.kinds[k] == nil {
		r.kinds[k] = new(money.Counts)
	}
	return r.kinds[k]
}

// boundedKey returns rest if adding key would exceed bound.
func boundedKey[K comparable, V any](m map[K]V, bound int, key, rest K) K {
	if len(m) < bound {
		return key
	}
	if _, ok := m[key]; ok {
		return key
	}
	return rest
}

func shortName(name string) string {
	if len(name) > maxLabelLen {
		return otherName
	}
	return strings.ToValidUTF8(name, "?") // otherwise two names could become one in metrics
}

// Tokens returns the sorted token counters.
func (t *Counters) Tokens() []figures.Tokens {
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

// Usage returns the sorted per-kind counters.
func (t *Counters) Usage() []figures.Usage {
	var all []figures.Usage
	t.mu.Lock()
	for route, r := range t.routes {
		for k, counts := range r.kinds {
			for kind := range money.Kinds {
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
