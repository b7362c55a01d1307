package policy

import (
	"slices"
	"strings"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"

	"github.com/noriahq/noria/bucket"
)

// A CORS preflight announces a request, and has its address, host, URL and method. It lacks the
// request's credentials, headers and body, so limits that depend on those cannot be decided yet.

// MeetPreflight appends to m the limits that can deny the request that a preflight announces,
// whoever sends it from that address: those whose amount is deny, and those with a bucket for the
// address, which may be banned. a has the announced method.
func (r *Route) MeetPreflight(a *Attributes, m *Met) {
	first := m.Len()
	for q := range r.requests(a) {
		for _, l := range q.route.Limits {
			if l.Shadow || l.Unit.countsUsage() || !q.route.appliesToAllUpstreams(l) || l.evalKnown(&q, announced()) != types.True ||
				l.usesAttribute(mcpTool) || l.when.usesAttribute(mcpMethodName) {
				continue
			}
			keys := l.appendKey(m.keys, &q)
			if amount, ok := l.preflightAmount(string(keys[len(m.keys):]), m.Overrides); ok && !m.repeats(first, l, &q, keys) {
				m.keys = keys
				m.matched = append(m.matched, matchedLimit{limit: l, route: q.route, bucket: amount, end: len(keys)})
			}
		}
	}
}

// MayRequireIdentity reports whether a limit of r may deny the request that a preflight announces
// unless it has credentials.
func (r *Route) MayRequireIdentity(a *Attributes) bool {
	for q := range r.requests(a) {
		for _, l := range q.route.Limits {
			amount, _ := l.amountFor(l.anonymous)
			if amount.Window == bucket.DenyAll && !l.Shadow && l.dependsOnIdentity() && l.evalKnown(&q, announced()) != types.False {
				return true
			}
		}
	}
	return false
}

// preflightAmount returns deny if that is l's amount at key for every tier. For an address's bucket
// that no tier is exempt from, it returns any other amount.
func (l *Limit) preflightAmount(key string, overrides Overrides) (amount bucket.Limit, ok bool) {
	isOverridden := overrides != nil && overrides.Has(l)
	hasKnownKey := !slices.ContainsFunc(l.parts, func(p part) bool { return p.attr != partConstant && !isAmong(p.source(), announced()) })
	if isOverridden && !hasKnownKey {
		return amount, false // the announced request may have another key, with its own amount
	}
	for _, tier := range append(l.Tiers(), l.anonymous, defaultTier) {
		own, _ := l.amountFor(tier)
		if isOverridden {
			own = overrides.Amount(l, key, tier, own)
		}
		if own == (bucket.Limit{}) {
			return own, false
		}
		if !ok || own.Window != bucket.DenyAll {
			amount, ok = own, true
		}
	}
	return amount, amount.Window == bucket.DenyAll || hasKnownKey && l.Unit == Requests && slices.Contains(l.KeyParts(), "client.ip")
}

// announced returns the variables and key parts that a preflight has.
func announced() []string {
	return []string{"client", fullAddress, "host", "method", "path", "segment", "param", "query", "route"}
}

// evalKnown returns the value of l's condition, or an error if it depends on other variables than the known ones.
func (l *Limit) evalKnown(q *request, known []string) ref.Val {
	if l.when == nil {
		return types.True
	}
	got, _, _ := l.when.program.Eval(knownVariables{q, known}) // an error is neither true nor false
	if other := l.when.respell(*q); got != types.True && other.Attributes != q.Attributes {
		if second, _, _ := l.when.program.Eval(knownVariables{&other, known}); second != types.False {
			return second
		}
	}
	return got
}

// knownVariables hide all other variables of a request.
type knownVariables struct {
	*request
	known []string
}

// ResolveName implements cel.Activation.
func (v knownVariables) ResolveName(name string) (any, bool) {
	if !isAmong(name, v.known) {
		return nil, false
	}
	return v.request.ResolveName(name)
}

// isAmong reports whether the name of a variable or key part, up to its first dot, is in variables.
func isAmong(name string, variables []string) bool {
	variable, _, _ := strings.Cut(name, ".")
	return slices.Contains(variables, variable)
}
