package policy

import (
	"bytes"
	"errors"
	"net/url"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// Route returns a request's route, or nil. An exact host wins, then the longest wildcard domain,
// then routes for all hosts. Ties go to the path, from left to right: a literal segment beats a
// parameter, which beats a path that has ended. Then a listed method wins. A route for GET also
// takes HEAD, unless an equally specific route lists HEAD.
//
// A port in host and the case of method are ignored. path must be decoded; Route cleans it.
func (p *Policy) Route(host, method, path string) *Route {
	return p.Match(host, method, &url.URL{Path: path}, false)
}

// Meet matches a request against the limits of r and of a.Others, and appends the applicable ones
// and their bucket keys to m, each bucket once. If m is reused, only other readings, conditions, and
// key values that need decoding or cleaning allocate.
//
// A condition that fails to evaluate counts as true: m is complete, and the error contains no
// request data. See LogLevel. Limits that cannot read a body field are omitted; see Met.BodyError.
func (r *Route) Meet(a *Attributes, m *Met) error { return r.collectLimits(a, m, false) }

// MeetEarly is Meet before the body is read. It omits limits that use a body field, the model, or
// an MCP tool or method.
func (r *Route) MeetEarly(a *Attributes, m *Met) error { return r.collectLimits(a, m, true) }

func (r *Route) collectLimits(a *Attributes, m *Met, early bool) (evalErr error) {
	first := m.Len()
	for q := range r.requests(a) {
		if err := r.collectReading(q, m, first, early); err != nil {
			evalErr = errors.Join(evalErr, err)
		}
	}
	return evalErr
}

// collectReading appends the limits of one reading. Those of earlier readings begin at index first.
func (r *Route) collectReading(q request, m *Met, first int, early bool) (evalErr error) {
	mayRepeat := m.Len() > first
	for _, l := range q.route.Limits {
		q.tier = tierOf(q.Caller, l.anonymous)
		amount, granted := l.amountFor(q.tier)
		if early && l.readsBody() || l.Shadow && !r.canCharge(l, q.route) {
			continue
		}
		q.effectiveTier, q.invalid = granted, nil
		configured := amount
		amount = m.amountOf(l, &q, configured)
		if amount == (bucket.Limit{}) || !l.appliesTo(q.Message, amount) {
			continue
		}
		seen := q
		if l.when != nil {
			is, err := l.when.evalSpellings(&seen)
			if invalid, ok := errors.AsType[*BodyError](err); ok {
				seen.invalid = invalid
			} else if err != nil {
				evalErr = errors.Join(evalErr, err)
			} else if !is {
				continue
			}
		}
		isRespelled := seen.Attributes != q.Attributes
		if isRespelled { // the key may have changed
			if amount = m.amountOf(l, &seen, configured); amount == (bucket.Limit{}) {
				continue
			}
		}
		keys := l.appendKey(m.keys, &seen)
		if seen.invalid == nil && (!mayRepeat || !m.repeats(first, l, &seen, keys)) {
			m.keys = keys
			m.matched = append(m.matched, matchedLimit{
				limit: l, route: q.route, bucket: amount, end: len(keys),
				isOverridden: amount != configured, isRespelled: isRespelled,
			})
		} else if !l.Shadow && m.invalid == nil {
			m.invalid = seen.invalid
		}
	}
	return evalErr
}

// amountOf returns l's amount for q, after any override.
func (m *Met) amountOf(l *Limit, q *request, configured bucket.Limit) bucket.Limit {
	if m.Overrides == nil || !m.Overrides.Has(l) {
		return configured
	}
	begin := len(m.keys)
	keys := l.appendKey(m.keys, q)
	m.keys = keys[:begin]
	return m.Overrides.Amount(l, string(keys[begin:]), q.tier, configured)
}

func (l *Limit) readsBody() bool {
	return l.usesAttribute(partBody) || l.usesAttribute(partModel) || l.usesAttribute(mcpTool) || l.usesAttribute(mcpMethod)
}

// A request has the values for keys and conditions.
type request struct {
	*Attributes
	route         *Route
	isAsSent      bool // it is one of Attributes.Others, and not respelled
	tier          string
	effectiveTier string // the entry of Limit.tiers that applies to tier

	invalid *BodyError // why the current limit cannot read the body, or nil
}

func tierOf(c *Caller, anonymous string) string {
	if c == nil || c.Anonymous && c.Tier == "" {
		return anonymous
	}
	return c.Tier
}

// amountFor returns a tier's amount and the matching entry of l.tiers. The zero Limit means unlimited.
func (l *Limit) amountFor(tier string) (amount bucket.Limit, granted string) {
	if l.tiers == nil {
		return l.single, ""
	}
	if amount, ok := l.tiers[tier]; ok {
		return amount, tier
	}
	return l.tiers[l.fallback], l.fallback
}

func (l *Limit) appendKey(dst []byte, q *request) []byte {
	dst = l.appendName(dst)
	for _, p := range l.parts {
		dst = p.appendTo(dst, q)
	}
	return dst
}

// Met lists the limits that a request matched, with their bucket keys. The zero value is empty, and
// reuse avoids allocations. It is not safe for concurrent use.
type Met struct {
	// Overrides, if non-nil, replace the configured amounts. Reset clears the field.
	Overrides Overrides

	matched []matchedLimit
	keys    []byte // concatenated

	invalid *BodyError
}

// BodyError returns why the body requires a rejection, or nil. Shadow limits cause none.
func (m *Met) BodyError() *BodyError { return m.invalid }

// Overrides replace the amounts of limits for some buckets.
type Overrides interface {
	// Has reports whether Amount may replace any amount of l.
	Has(l *Limit) bool

	// Amount returns l's amount for key and tier, given the policy's configured amount. The zero
	// Limit means unlimited.
	Amount(l *Limit, key, tier string, configured bucket.Limit) bucket.Limit
}

type matchedLimit struct {
	limit  *Limit
	route  *Route
	bucket bucket.Limit
	end    int // end of its key in keys

	isOverridden bool
	isRespelled  bool
}

// repeats reports whether a limit from index first on has the bucket of l, whose key was appended to
// m.keys to give keys. On one route, the bucket of a respelled path also counts for the path as sent.
func (m *Met) repeats(first int, l *Limit, q *request, keys []byte) bool {
	begin := 0
	for i, one := range m.matched {
		if i >= first && one.limit == l &&
			(q.isAsSent && one.route == q.route || bytes.Equal(m.keys[begin:one.end], keys[len(m.keys):])) {
			return true
		}
		begin = one.end
	}
	return false
}

// Reset empties m but keeps its memory.
func (m *Met) Reset() {
	clear(m.matched)
	*m = Met{matched: m.matched[:0], keys: m.keys[:0]}
}

// Len returns the number of limits.
func (m *Met) Len() int { return len(m.matched) }

// Limit returns the i-th limit.
func (m *Met) Limit(i int) *Limit { return m.matched[i].limit }

// Bucket returns the amount of the i-th limit for the caller.
func (m *Met) Bucket(i int) bucket.Limit { return m.matched[i].bucket }

// IsOverridden reports whether the i-th amount differs from the policy's.
func (m *Met) IsOverridden(i int) bool { return m.matched[i].isOverridden }

// IsRespelled reports whether the i-th limit's condition holds only for another spelling of the
// request. The response must then not clear it: see Route.MayClear.
func (m *Met) IsRespelled(i int) bool { return m.matched[i].isRespelled }

// NeedsIdentity reports whether a deny-all limit matched by tier or identity, so that
// authenticating may help.
func (m *Met) NeedsIdentity() bool {
	for i := range m.matched {
		l := m.matched[i].limit
		if m.matched[i].bucket.Window == bucket.DenyAll && !m.matched[i].isOverridden && !l.Shadow && l.dependsOnIdentity() {
			return true
		}
	}
	return false
}

func (l *Limit) dependsOnIdentity() bool {
	return l.tiers != nil || l.when != nil && strings.Contains(l.when.text, "identity.")
}

// Keys appends the keys to dst in limit order, with one allocation. They pass bucket.CheckKey and
// stay valid when m is reused.
func (m *Met) Keys(dst []string) []string {
	all, begin := string(m.keys), 0
	for _, one := range m.matched {
		dst = append(dst, all[begin:one.end])
		begin = one.end
	}
	return dst
}

// LimitOf returns the stored limit name in a key from Met.Keys, as a substring. It returns "" for
// other keys and for names long enough to be hashed.
func LimitOf(key string) string {
	if mark, name, _, ok := keyparts.Cut(key); ok && (mark == markValue || mark == keyparts.MarkMoney) {
		return name
	}
	return ""
}
