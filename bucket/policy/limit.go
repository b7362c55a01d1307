package policy

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/httpstatus"
)

// A Unit is the thing that a limit counts.
type Unit uint8

// The units.
const (
	Requests    Unit = iota // each request costs 1
	LLMTokens               // tokens of language models, whose number is known after the answer
	Concurrency             // concurrent requests
	Bytes                   // bytes of bodies in both directions
	USD                     // dollars that models cost, in the amounts of package money
)

// String returns the name of u in policy files.
func (u Unit) String() string {
	switch u {
	case Requests:
		return "requests"
	case LLMTokens:
		return "llm_tokens"
	case Concurrency:
		return "concurrency"
	case Bytes:
		return "bytes"
	case USD:
		return "usd"
	}
	return "unknown"
}

// countsUsage reports whether u is derived from the usage that models report.
func (u Unit) countsUsage() bool { return u == LLMTokens || u == USD }

// A Limit is a limit of the policy, with its unit, its key and its amounts.
type Limit struct {
	Name string
	Unit Unit

	// RenamedFrom is the original name of a renamed limit, or "". See StoredName.
	RenamedFrom string

	// Shadow makes the limit decide and count, but never refuse.
	Shadow bool

	// Message is the operator's text for callers whom the limit rejects, or "".
	Message string

	// Thresholds are the percentages of a quota whose spending is reported: 1 to 100, ascending.
	Thresholds []int

	// Count has the response statuses that are charged. A request reserves its token first, and any other status returns it.
	// If Count is empty, every request is charged on admission. It requires the unit Requests.
	Count httpstatus.Set

	// Clear has the response statuses that reset a key's count and strikes. It requires Count, and never overlaps it.
	Clear httpstatus.Set

	// Learn names the provider's limit that a scheduler follows: "requests", "tokens", "input-tokens" or "output-tokens". It is
	// "" if the amount is fixed.
	Learn string

	// Counts is the rule by which a limit of LLMTokens counts a call.
	Counts Counting

	// OnLost, Durability and ColdStart are passed on in requests to the buckets.
	OnLost     bucket.OnLost
	Durability bucket.Durability
	ColdStart  bucket.ColdStart

	parts    []part
	single   bucket.Limit            // amount for all tiers, if tiers is nil
	tiers    map[string]bucket.Limit // amount by tier, or nil; the zero Limit means unlimited
	fallback string                  // the key in tiers whose amount applies to all other tiers
	when     *condition              // nil if the limit always applies
	weights  weightTable             // empty if those of the route apply

	monthLike string // an amount whose period may be meant as months, or ""

	scheduler *Scheduler // nil if no scheduler lists the limit
	anonymous string     // tier of callers without identity
}

// Uses reports whether l's key or condition reads the variable with the given name, such as client.ip, path or query.
func (l *Limit) Uses(variable string) bool {
	if l.when != nil {
		for _, ref := range l.when.tree.ReferenceMap() {
			if ref.Name == variable || ref.Name == fullAddress && variable == "client.ip" {
				return true
			}
		}
	}
	return slices.ContainsFunc(l.parts, func(p part) bool { return strings.HasPrefix(p.source()+".", variable+".") })
}

// KeyParts returns the parts of l's key as the policy writes them, such as client.ip or header.X-Team. It omits
// lower() and trim(), which Policy.PartOf applies to values.
func (l *Limit) KeyParts() []string {
	names := make([]string, len(l.parts))
	for i, p := range l.parts {
		names[i] = p.source()
	}
	return names
}
