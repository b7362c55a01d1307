package policy

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/httpstatus"
)

// A Unit is what a limit counts.
type Unit uint8

// The units.
const (
	Requests    Unit = iota // each request costs 1
	LLMTokens               // LLM tokens, known only after the response
	Concurrency             // concurrent requests
	Bytes                   // request and response body bytes
	USD                     // model cost, in the units of package money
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

// A Limit is a named rule with a unit, a key and per-tier amounts, such as 100/s.
type Limit struct {
	Name string
	Unit Unit

	// RenamedFrom is the original name of a renamed limit, or "". See StoredName.
	RenamedFrom string

	// Shadow is a dry run: the limit counts but never rejects.
	Shadow bool

	// Message is optional text added to rejections.
	Message string

	// Thresholds are the quota percentages that trigger notifications: 1 to 100, ascending.
	Thresholds []int

	// Count lists the response statuses that are charged; others refund the reserved token. If
	// empty, every request is charged on admission. It requires the unit Requests.
	Count httpstatus.Set

	// Clear has the response statuses that reset a key's count and ban history. It requires Count,
	// and never overlaps it.
	Clear httpstatus.Set

	// Learn names the provider's limit that a scheduler reads from rate limit headers: "requests",
	// "tokens", "input-tokens" or "output-tokens". It is "" if the amount is fixed.
	Learn string

	// Counts is the rule by which a limit of LLMTokens counts a call.
	Counts Counting

	// OnLost (the fallback while the holder is unreachable), Durability and ColdStart (the state of
	// a lost bucket) are passed to the buckets. If unset, the last two have the defaults of bucket.Request.
	OnLost     bucket.OnLost
	Durability bucket.Durability
	ColdStart  bucket.ColdStart

	parts    []part
	single   bucket.Limit            // amount for all tiers, if tiers is nil
	tiers    map[string]bucket.Limit // amount by tier, or nil; the zero Limit means unlimited
	fallback string                  // the entry of tiers for unlisted tiers
	when     *condition              // nil if the limit always applies
	weights  weightTable             // empty if those of the route apply

	scheduler     *Scheduler // nil if no scheduler lists the limit
	isPerUpstream bool       // upstreams list the limit, instead of the scheduler itself
	anonymous     string     // tier of anonymous callers
}

// Uses reports whether l's key or condition reads variable, such as client.ip or query. A path
// parameter also counts as segment.
func (l *Limit) Uses(variable string) bool {
	return l.when != nil && l.when.reads(variable) || slices.ContainsFunc(l.parts, func(p part) bool {
		return strings.HasPrefix(p.source()+".", variable+".") || p.attr == partParam && variable == "segment"
	})
}

// KeyParts returns the parts of l's key as the policy writes them, such as client.ip or header.X-Team. It omits
// lower(), trim() and nfkc(), which Policy.PartOf applies to values.
func (l *Limit) KeyParts() []string {
	names := make([]string, len(l.parts))
	for i, p := range l.parts {
		names[i] = p.source()
	}
	return names
}
