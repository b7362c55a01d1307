package descriptors

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// A draft is a descriptor that is being read.
type draft struct {
	step
	rule     Rule
	limited  bool // has a rate_limit
	detailed bool // detailed_metric
	key      *strict.Node
	value    *strict.Node
	limit    *strict.Node
	below    *strict.Node
	share    *strict.Node
}

// readLevel reads the descriptor list n into l, whose path is above.
func (d *decoder) readLevel(n *strict.Node, l *level, above []step) {
	for _, item := range d.itemsOf(n, "descriptors") {
		one := d.readDescriptor(item)
		if one.step.key == "" {
			continue
		}
		made := &node{}
		one.part, one.from, one.to = partName(above, one.step.key), l, made
		path := append(slices.Clip(above), one.step)
		if one.limited {
			made.rule = d.newRule(&one, path)
		}
		if one.below != nil {
			if len(one.below.Items) > 0 {
				made.below = &level{}
				d.readLevel(one.below, made.below, path)
			} else {
				d.itemsOf(one.below, "descriptors")
			}
		}
		before := l.add(one.step, made)
		if len(above) == 0 {
			d.domain.files[made] = d.file
		}
		switch file := d.domain.files[before]; {
		case before == nil:
		case file != "" && file != d.file:
			d.failf(one.key, "descriptor %s is also defined in %s: keep it and its nested descriptors in one file",
				strict.Clip(one.step.text()), file)
		default:
			d.failf(one.key, "descriptor %s is defined twice", strict.Clip(one.step.text()))
		}
	}
}

// text returns s for errors.
func (s step) text() string {
	if s.value == "" {
		return s.key
	}
	return s.key + " with the value " + s.value
}

// add maps s to n and returns the previous node, if any.
func (l *level) add(s step, n *node) (before *node) {
	switch {
	case s.value == "":
		if l.bare == nil {
			l.bare = map[string]*node{}
		}
		before, l.bare[s.key] = l.bare[s.key], n
	case hasWildcard(s.value):
		if i := slices.IndexFunc(l.globs, func(g glob) bool { return g.key == s.key && g.pattern == s.value }); i >= 0 {
			before = l.globs[i].to
		}
		l.globs = append(l.globs, glob{key: s.key, pattern: s.value, to: n})
	default:
		if l.exact == nil {
			l.exact = map[Entry]*node{}
		}
		e := Entry{s.key, s.value}
		before, l.exact[e] = l.exact[e], n
	}
	return before
}

// readDescriptor reads one descriptor, without those below it.
func (d *decoder) readDescriptor(n *strict.Node) draft {
	var one draft
	if n.Kind == strict.Empty {
		d.failf(n, "a descriptor is empty, expected a mapping with a key")
		return one
	}
	keep := func(to **strict.Node, then func(*strict.Node)) func(*strict.Node) {
		return func(n *strict.Node) { *to = n; then(n) }
	}
	yes := func(name string, to *bool) func(*strict.Node) {
		return func(n *strict.Node) { readOptional(d, n, name, to, parseBool) }
	}
	d.readFields(n, "a descriptor", map[string]func(*strict.Node){
		"key":             keep(&one.key, func(n *strict.Node) { readValue(d, n, "key", &one.step.key, strict.Text) }),
		"value":           keep(&one.value, func(n *strict.Node) { readOptional(d, n, "value", &one.step.value, anyText) }),
		"rate_limit":      keep(&one.limit, func(n *strict.Node) { d.rateLimit(n, &one) }),
		"descriptors":     keep(&one.below, func(*strict.Node) {}),
		"shadow_mode":     yes("shadow_mode", &one.rule.Shadow),
		"quota_mode":      yes("quota_mode", &one.rule.Quota),
		"detailed_metric": yes("detailed_metric", &one.detailed),
		"value_to_metric": yes("value_to_metric", &one.inMetric),
		"share_threshold": keep(&one.share, yes("share_threshold", &one.shared)),
		"metadata":        func(n *strict.Node) { one.rule.Metadata = d.metadata(n) },
	})
	if n.Kind == strict.Mapping && one.key == nil {
		d.failf(n, "a descriptor has no key")
	}
	if one.shared && !hasWildcard(one.step.value) {
		d.failf(one.share, "share_threshold requires a value with a * wildcard")
		one.shared = false
	}
	return one
}

// parseBool accepts YAML 1.1 booleans.
func parseBool(s string) (bool, error) {
	switch strings.ToLower(s) {
	case "y", "yes", "on":
		return true, nil
	case "n", "no", "off":
		return false, nil
	}
	return strict.YesNo(s)
}

func anyText(s string) (string, error) { return s, nil }

func (d *decoder) newRule(one *draft, path []step) *Rule {
	r := &one.rule
	r.domain, r.path = d.domain.Name, slices.Clone(path)
	if one.detailed {
		for i := range r.path {
			r.path[i].inMetric = true
		}
	}
	r.metric = r.buildMetric(nil)
	for _, s := range r.path {
		r.varies = r.varies || s.inMetric && !s.shared && (s.value == "" || hasWildcard(s.value))
	}
	d.rules = append(d.rules, r)
	if !r.Unlimited && r.Unit != NoUnit {
		var err error
		if r.Bucket, err = r.Limit.Bucket(d.domain.Algorithm); err != nil {
			d.failf(one.limit, "rate_limit: %w", err)
		}
	}
	return r
}
