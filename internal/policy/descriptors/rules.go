package descriptors

import (
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// Rules are the limits of all domains. They are immutable, and safe for concurrent use.
type Rules struct {
	domains map[string]*Domain
	all     []*Rule
	parts   []Part
	skipped []error
}

// A Part describes the content of one file.
type Part struct {
	File   string
	Domain string
	Limits int
}

// Domain returns the domain with this name, or nil if there is none. Nil Rules have no domains.
func (r *Rules) Domain(name string) *Domain {
	if r == nil {
		return nil
	}
	return r.domains[name]
}

// Domains returns the sorted names of all domains. Nil Rules have none.
func (r *Rules) Domains() []string {
	if r == nil {
		return nil
	}
	return slices.Sorted(maps.Keys(r.domains))
}

// Count returns the number of domains, and of their limits together.
func (r *Rules) Count() (domains, limits int) { return len(r.domains), len(r.all) }

// Parts returns the content of the files, in their order.
func (r *Rules) Parts() []Part { return r.parts }

// LeftOut returns an *Error wrapping ErrForeign for each skipped Optional file.
func (r *Rules) LeftOut() []error { return r.skipped }

// A Domain is an independent namespace of limits.
type Domain struct {
	Name      string
	Algorithm Algorithm
	algorithm string // as in a file; "" for none
	top       *level
	files     map[*node]string // file of each descriptor in top
}

// An Algorithm determines how requests are counted.
type Algorithm uint8

// The algorithms.
const (
	TokenBucket Algorithm = iota // a bucket with requests_per_unit tokens that refills steadily; the default
	FixedWindow                  // windows aligned to the Unix epoch, as in Envoy's ratelimit service
)

// An Entry is one key-value pair of a request's descriptor.
type Entry struct{ Key, Value string }

// A Rule is a limit of a domain.
type Rule struct {
	Limit
	Name      string         // other rules can replace it by this name; "" for none
	Replaces  []string       // names of rules to ignore when this one also matches
	Unlimited bool           // always OK; Limit is the zero value
	Shadow    bool           // decides and counts, but never denies
	Quota     bool           // denies only if all quotas of a request are used up
	Metadata  map[string]any // for dynamic metadata: string, float64, bool, nil, []any and map[string]any; nil for none
	Bucket    bucket.Limit   // for Limit; the zero value if it allows nothing or is unlimited

	id     string
	domain string
	path   []step // one for each entry
	metric string // metric label, unless varies is set
	varies bool   // the label contains values of entries
}

// A step is one descriptor on the path to a Rule.
type step struct {
	key, value string // as in the file; an empty value matches any
	shared     bool   // all matching values share a bucket
	inMetric   bool   // the label in metrics contains the value of the entry
	part       string // name of its part in keys
	from       *level // the list that has the descriptor
	to         *node  // the descriptor in that list
}

// A level is a list of descriptors.
type level struct {
	exact map[Entry]*node
	globs []glob // in the order of the file
	bare  map[string]*node
}

// A glob is a descriptor whose value contains a *.
type glob struct {
	key, pattern string
	to           *node
}

// A node is a descriptor of the file.
type node struct {
	rule  *Rule  // nil for none
	below *level // nil for none
}

// child returns the node for e, or nil if there is none.
func (l *level) child(e Entry) *node {
	if n := l.exact[e]; n != nil {
		return n
	}
	for i := range l.globs {
		if g := &l.globs[i]; g.key == e.Key && matchesPattern(g.pattern, e.Value) {
			return g.to
		}
	}
	return l.bare[e.Key]
}

// Match returns the rule for entries, or nil if there is none.
func (d *Domain) Match(entries []Entry) *Rule {
	at := d.top
	for i, e := range entries {
		if at == nil {
			return nil
		}
		n := at.child(e)
		if n == nil {
			return nil
		}
		if i == len(entries)-1 {
			return n.rule
		}
		at = n.below
	}
	return nil
}

const wildcard = "*"

// matchesPattern matches * wildcards in O(len(pattern) * len(s)) time.
func matchesPattern(pattern, s string) bool {
	head, rest, found := strings.Cut(pattern, wildcard)
	if !found {
		return pattern == s
	}
	s, ok := strings.CutPrefix(s, head)
	if !ok {
		return false
	}
	for {
		part, more, found := strings.Cut(rest, wildcard)
		if !found {
			return strings.HasSuffix(s, part)
		}
		at := strings.Index(s, part) // the first place leaves the most text for the other parts
		if at < 0 {
			return false
		}
		s, rest = s[at+len(part):], more
	}
}
