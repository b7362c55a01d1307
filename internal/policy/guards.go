package policy

import (
	"slices"

	"cel.dev/cel-go/common/types"
)

// A route's guards are what can reject a request on it: its need for credentials, its limits, and the checks of its kind.

// Enforces reports whether a request that r serves can also be held to the guards of other. That is
// impossible if those need a scheduler, or content, that r does not have or read.
func (r *Route) Enforces(other *Route) bool {
	if other.Kind != HTTP && (other.Kind != r.Kind || other.MCP != r.MCP || !other.LLM.restrictsLike(&r.LLM)) {
		return false
	}
	return !slices.ContainsFunc(other.Limits, func(l *Limit) bool { return !l.Shadow && !r.canCharge(l, other) })
}

// restrictsLike reports whether l and other reject the same calls, and reserve alike for the rest.
func (l *LLM) restrictsLike(other *LLM) bool {
	return l.Calls == other.Calls && slices.Equal(l.AllowPaths, other.AllowPaths) && l.UnknownPaths == other.UnknownPaths &&
		l.Unmetered == other.Unmetered && l.Reserve == other.Reserve
}

// canCharge reports whether a request that r serves can be charged to l, a limit of the route owner.
func (r *Route) canCharge(l *Limit, owner *Route) bool {
	switch {
	case owner == r:
		return true
	case l.scheduler != nil || l.Unit.countsUsage() || l.readsBody() && r.Kind != HTTP:
		return slices.Contains(r.Limits, l)
	}
	return true
}

// Covers reports whether every request that satisfies the guards of g also satisfies those of
// other, in the same buckets, whatever its caller, headers and body. The two are routings of one
// request with different paths, and a has its Host, Method and Query.
func (g Routing) Covers(other Routing, a Attributes) bool {
	have := g.pathGuards(a)
	if other.deniesAnonymous() && !g.deniesAnonymous() {
		return false
	}
	for need := range other.pathGuards(a) {
		if always := (pathGuard{limit: need.limit, key: need.key}); !have[need] && !have[always] {
			return false
		}
	}
	return true
}

func (g Routing) deniesAnonymous() bool {
	for reading := range g.All() {
		if reading.Route.DenyAnonymous {
			return true
		}
	}
	return false
}

// A pathGuard is an enforced limit that may apply, with what a reading contributes to it.
type pathGuard struct {
	limit *Limit
	key   string // the parts of its key that differ between readings

	isConditional bool
	condition     Reading // set if the condition depends on both the reading and what is unknown
}

// readingVariables are the variables and key parts that differ between the readings of a request.
func readingVariables() []string { return []string{"path", "segment", "param", "route", "method"} }

func (g Routing) pathGuards(a Attributes) map[pathGuard]bool {
	guards, varying := map[pathGuard]bool{}, readingVariables()
	for reading := range g.All() {
		q := reading.apply(a)
		for _, l := range q.route.Limits {
			applies := l.evalKnown(&q, append(readingVariables(), "host", "query"))
			if l.Shadow || applies == types.False {
				continue
			}
			parts := slices.DeleteFunc(slices.Clone(l.parts), func(p part) bool { return !isAmong(p.source(), varying) })
			guard := pathGuard{limit: l, key: string(q.appendParts(nil, parts)), isConditional: applies != types.True}
			if guard.isConditional && slices.ContainsFunc(varying, l.when.reads) {
				guard.condition = reading
			}
			guards[guard] = true
		}
	}
	return guards
}
