package policy

import (
	"errors"
	"net/url"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
)

// Route returns the route of a request, or nil. A route for the exact host takes precedence over a route for a domain,
// and a longer domain over a shorter one. A route for all hosts comes last. After the host, the longest path wins, and
// then a route that lists the method.
//
// host may have a port, which is ignored. path is the decoded path of a URL. Route cleans it before the comparison.
func (p *Policy) Route(host, method, path string) *Route {
	return p.Match(host, method, &url.URL{Path: path}, false)
}

// Meet appends to m the limits that apply to a request on r with the attributes a, and the keys of their buckets. It
// allocates nothing for limits without conditions if m is reused, except to decode or clean a value for a key.
//
// A condition that cannot be evaluated counts as true. In this case Meet returns an error, and m is still complete. The
// error has no text from the request. LogLevel returns the level at which to log it. A limit that cannot read a field
// of the body is left out, and m.BodyError tells whether to reject the request.
func (r *Route) Meet(a *Attributes, m *Met) error { return r.collectLimits(a, m, false) }

// MeetEarly is Meet for a request whose body was not read. It leaves out the limits that depend on the body: those
// whose key or condition uses a body field, the model, or the tool or method of MCP.
func (r *Route) MeetEarly(a *Attributes, m *Met) error { return r.collectLimits(a, m, true) }

// collectLimits implements Meet, and MeetEarly if early is set.
func (r *Route) collectLimits(a *Attributes, m *Met, early bool) error {
	var undecided error
	q := request{Attributes: a, route: r}
	for _, l := range r.Limits {
		q.tier = tierOf(a.Caller, l.anonymous)
		amount, granted := l.amountFor(q.tier)
		if early && l.readsBody() {
			continue
		}
		q.granted, q.invalid = granted, nil
		configured := amount
		if m.Overrides != nil && m.Overrides.Has(l) {
			begin := len(m.keys)
			m.keys = l.appendKey(m.keys, &q)
			amount = m.Overrides.Amount(l, string(m.keys[begin:]), q.tier, configured)
			m.keys = m.keys[:begin]
		}
		if amount == (bucket.Limit{}) || !l.appliesTo(a.Message, amount) {
			continue
		}
		if l.when != nil {
			is, err := l.when.holdsFor(q)
			if invalid, ok := errors.AsType[*BodyError](err); ok {
				q.invalid = invalid
			} else if err != nil {
				undecided = errors.Join(undecided, err)
			} else if !is {
				continue
			}
		}
		keys := l.appendKey(m.keys, &q)
		if q.invalid == nil {
			m.keys = keys
			m.met = append(m.met, metLimit{limit: l, bucket: amount, end: len(keys), isOverridden: amount != configured})
		} else if !l.Shadow && m.invalid == nil {
			m.invalid = q.invalid
		}
	}
	return undecided
}

// readsBody reports whether l's key or condition depends on the request's body.
func (l *Limit) readsBody() bool {
	return l.usesAttribute(partBody) || l.usesAttribute(partModel) || l.usesAttribute(mcpTool) || l.usesAttribute(mcpMethod)
}

// A request has the values for keys and conditions.
type request struct {
	*Attributes
	route   *Route
	tier    string // tier of the caller
	granted string // the key in Limit.tiers whose amount applies to tier

	invalid *BodyError // why the current limit cannot read the body, or nil
}

// tierOf returns the tier of c. For a caller without identity, it returns the argument anonymous.
func tierOf(c *Caller, anonymous string) string {
	if c == nil || c.Anonymous && c.Tier == "" {
		return anonymous
	}
	return c.Tier
}

// amountFor returns the amount of l for a tier, and the key in l.tiers where it was found. The zero Limit means that l does
// not apply.
func (l *Limit) amountFor(tier string) (amount bucket.Limit, granted string) {
	if l.tiers == nil {
		return l.single, ""
	}
	if amount, ok := l.tiers[tier]; ok {
		return amount, tier
	}
	return l.tiers[l.fallback], l.fallback
}

// appendKey appends the key of l for q, which consists of the limit's name and its parts.
func (l *Limit) appendKey(dst []byte, q *request) []byte {
	dst = l.appendName(dst)
	for _, p := range l.parts {
		dst = p.appendTo(dst, q)
	}
	return dst
}

// Met is the list of limits that apply to a request, with the keys of their buckets. The zero value is empty. A Met
// that is reused allocates nothing. It is not safe for concurrent use.
type Met struct {
	// Overrides replace amounts of the policy for the limits that Meet adds, unless they are nil. Reset sets them to nil.
	Overrides Overrides

	met  []metLimit
	keys []byte // all keys, one after the other

	invalid *BodyError
}

// BodyError returns the reason why the request has to be rejected for its body, or nil. Shadow limits cause none.
func (m *Met) BodyError() *BodyError { return m.invalid }

// Overrides replace the amounts of limits for some buckets.
type Overrides interface {
	// Has reports whether Amount may replace any amount of l.
	Has(l *Limit) bool

	// Amount returns the amount of l for the bucket of key and a caller of the given tier. The argument configured is the amount
	// in the policy. The zero Limit means unlimited.
	Amount(l *Limit, key, tier string, configured bucket.Limit) bucket.Limit
}

// metLimit is one limit in the list.
type metLimit struct {
	limit  *Limit
	bucket bucket.Limit
	end    int // end of its key in keys

	isOverridden bool // the amount is not that of the policy
}

// Reset empties m but keeps its memory.
func (m *Met) Reset() {
	clear(m.met)
	*m = Met{met: m.met[:0], keys: m.keys[:0]}
}

// Len returns the number of limits.
func (m *Met) Len() int { return len(m.met) }

// Limit returns the i-th limit.
func (m *Met) Limit(i int) *Limit { return m.met[i].limit }

// Bucket returns the amount of the i-th limit for the caller.
func (m *Met) Bucket(i int) bucket.Limit { return m.met[i].bucket }

// IsOverridden reports whether the amount of the i-th limit differs from that in the policy.
func (m *Met) IsOverridden(i int) bool { return m.met[i].isOverridden }

// NeedsIdentity reports whether a limit denies everything because of the caller's tier, or because of a condition
// on its identity. In this case credentials may help an anonymous caller.
func (m *Met) NeedsIdentity() bool {
	for i := range m.met {
		l := m.met[i].limit
		if m.met[i].bucket.Window == bucket.DenyAll && !m.met[i].isOverridden && !l.Shadow && (l.tiers != nil || l.when != nil && strings.Contains(l.when.text, "identity.")) {
			return true
		}
	}
	return false
}

// Keys appends the keys to dst, in the order of the limits. They are valid for bucket.CheckKey, and stay valid when m
// is reused. They share one string, which is the only allocation.
func (m *Met) Keys(dst []string) []string {
	all, begin := string(m.keys), 0
	for _, one := range m.met {
		dst = append(dst, all[begin:one.end])
		begin = one.end
	}
	return dst
}

// LimitOf returns the stored name of the limit to which key belongs. key is one of Met.Keys. The result is "" if key belongs
// to no limit, or if the limit's name is so long that keys contain its hash. The result is a substring of key.
func LimitOf(key string) string {
	if mark, name, _, ok := keyparts.Cut(key); ok && (mark == markValue || mark == keyparts.MarkMoney) {
		return name
	}
	return ""
}
