package money

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/modeldate"
)

// maxName bounds a model name, in bytes.
const maxName = 200

const defaultName = "default"

// Prices are the prices of models. They are safe for concurrent use. A nil *Prices has none.
type Prices struct {
	byName    map[string]*Price // names are in lower case
	byPrefix  map[string]*Price // entries whose names end in *, without it
	lengths   []int             // lengths of the keys in byPrefix, the longest first
	byDefault *Price
	highest   *Price
	warnings  []string
}

// Warnings returns warnings about valid but suspicious prices, prefixed with path, line and column.
func (p *Prices) Warnings() []string {
	if p == nil {
		return nil
	}
	return slices.Clone(p.warnings)
}

// add requires a lowercase name.
func (p *Prices) add(name string, price *Price) {
	price.Name = name
	if prefix, isPattern := strings.CutSuffix(name, "*"); isPattern {
		p.byPrefix[prefix] = price
		if at, has := slices.BinarySearchFunc(p.lengths, len(prefix), func(a, b int) int { return b - a }); !has {
			p.lengths = slices.Insert(p.lengths, at, len(prefix))
		}
	} else if name == defaultName {
		p.byDefault = price
	} else {
		p.byName[name] = price
	}
	if p.highest == nil || price.costsMoreThan(p.highest) {
		p.highest = price
	}
}

// Highest returns the entry with the highest output price, or nil. The gateway charges it for an
// unpriced model that it learns of too late to reject the call.
func (p *Prices) Highest() *Price {
	if p == nil {
		return nil
	}
	return p.highest
}

// Of returns a model's price, or else the default with isNamed false, or else nil. The longest
// match wins: the full name, the name without a date suffix, or a prefix ending in *. Of ignores
// ASCII case and does not allocate.
func (p *Prices) Of(model string) (price *Price, isNamed bool) {
	if p == nil {
		return nil, false
	}
	const room = maxName + len("-2006-01-02") + 1 // a longer name can match only by its beginning
	name := appendLower(make([]byte, 0, room), model[:min(len(model), room)])
	if price = p.byName[string(name)]; price != nil {
		return price, true
	}
	matched := len(modeldate.Trim(name))
	if price = p.byName[string(name[:matched])]; price == nil {
		matched = -1
	}
	for _, n := range p.lengths {
		if matched < n && n <= len(name) {
			if longer := p.byPrefix[string(name[:n])]; longer != nil {
				return longer, true
			}
		}
	}
	if price != nil {
		return price, true
	}
	return p.byDefault, false
}

func appendLower(dst []byte, s string) []byte {
	for _, c := range []byte(s) {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}
