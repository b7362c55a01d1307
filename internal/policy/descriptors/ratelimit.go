package descriptors

import (
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy/strict"
)

// rateLimit ignores an empty rate_limit, which generators emit for parent descriptors.
func (d *decoder) rateLimit(n *strict.Node, one *draft) {
	if n.Kind == strict.Empty {
		return
	}
	one.limited = true
	r := &one.rule
	before := len(d.errs)
	d.readFields(n, "rate_limit", map[string]func(*strict.Node){
		"unit":              func(n *strict.Node) { d.unit(n, r) },
		"requests_per_unit": func(n *strict.Node) { d.requests(n, r) },
		"unlimited":         func(n *strict.Node) { readOptional(d, n, "unlimited", &r.Unlimited, parseBool) },
		"name":              func(n *strict.Node) { readOptional(d, n, "name", &r.Name, anyText) },
		"replaces":          func(n *strict.Node) { d.replaces(n, r) },
	})
	switch {
	case len(d.errs) > before:
	case r.Unlimited && r.Unit != NoUnit:
		d.failf(fieldOf(n, "unit"), "unit and unlimited are mutually exclusive: set only one")
	case !r.Unlimited && r.Unit == NoUnit:
		d.failf(n, "rate_limit has no unit: expected second, minute, hour, day, week, month or year, or unlimited: true")
	case !r.Unlimited && fieldOf(n, "requests_per_unit") == nil:
		d.failf(n, "rate_limit has no requests_per_unit: expected an integer, or 0 to block all requests")
	case r.Name != "" && slices.Contains(r.Replaces, r.Name):
		d.failf(fieldOf(n, "replaces"), "%q replaces itself", strict.Clip(r.Name))
	}
	if r.Unlimited {
		r.Limit = Limit{} // Envoy's ratelimit service accepts requests_per_unit with unlimited, and ignores it
	}
}

func (d *decoder) requests(n *strict.Node, r *Rule) {
	var all int64
	readValue(d, n, "requests_per_unit", &all, parseRequests)
	r.Requests = uint32(min(all, MaxRequests))
	if all > MaxRequests {
		r.Large = all
	}
}

// unit treats "" and UNKNOWN, which generators emit, as no unit.
func (d *decoder) unit(n *strict.Node, r *Rule) {
	if n.Kind != strict.Scalar || n.Text != "" && !strings.EqualFold(n.Text, "unknown") {
		readOptional(d, n, "unit", &r.Unit, parseUnit)
	}
}

func (d *decoder) replaces(n *strict.Node, r *Rule) {
	for _, item := range d.itemsOf(n, "replaces") {
		name := ""
		d.readFields(item, "replaces", map[string]func(*strict.Node){
			"name": func(n *strict.Node) { readValue(d, n, "name", &name, strict.Text) },
		})
		if fieldOf(item, "name") == nil && (item.Kind == strict.Mapping || item.Kind == strict.Empty) {
			d.failf(item, "replaces has an entry without a limit name")
		}
		r.Replaces = append(r.Replaces, name)
	}
}

func parseUnit(s string) (Unit, error) {
	words := units()[1:]
	word, err := strict.Choice(words...)(s)
	if err != nil {
		return NoUnit, err
	}
	return Unit(slices.Index(words, word) + 1), nil
}

func parseRequests(s string) (int64, error) {
	n, err := strict.Whole[int64](0, maxLarge)(s)
	if err != nil {
		return 0, fmt.Errorf("%w; use unlimited: true to allow all requests", err)
	}
	return n, nil
}
