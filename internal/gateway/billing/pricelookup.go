package billing

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// A priceLookup finds price file entries by the model names in requests and responses. A group is a
// name in the policy's models section.
type priceLookup struct {
	prices *money.Prices // as of the request's arrival
	policy *policy.Policy
}

// direct returns the entry matching model itself, or nil.
func (l priceLookup) direct(model string) *money.Price {
	if price, isNamed := l.prices.Of(policy.BareModelName(model)); isNamed {
		return price
	}
	return nil
}

func (l priceLookup) directOrGroup(model string) *money.Price {
	if price := l.direct(model); price != nil {
		return price
	}
	if price, isNamed := l.prices.Of(l.policy.ModelName(model)); isNamed {
		return price
	}
	return nil
}

// find tries the responding model, the requested one, their groups and the default. It may return nil.
func (l priceLookup) find(requested, responded string) *money.Price {
	if price := l.direct(responded); price != nil {
		if exact := l.direct(requested); exact != nil && isMoreSpecific(requested, responded, price.Name) {
			return exact
		}
		return price
	}
	if price := l.directOrGroup(requested); price != nil {
		return price
	}
	price, _ := l.prices.Of(l.policy.ModelName(responded))
	return price
}

// findOwn is find for an account's own name. Its entry comes before the response's, which names only
// the underlying model.
func (l priceLookup) findOwn(own, responded string) *money.Price {
	if price := l.direct(own); price != nil && !strings.HasPrefix(responded, own) {
		return price
	}
	return l.find(own, responded)
}

// charged falls back to the highest price, so usage that could not be rejected in advance is never free.
func (l priceLookup) charged(requested, responded string) *money.Price {
	return cmp.Or(l.find(requested, responded), l.prices.Highest())
}

// isMoreSpecific reports whether requested names the same model more precisely than the response's
// entry. For example, Bedrock reports us.anthropic.claude-x-v1:0, which has a regional price, as
// claude-x.
func isMoreSpecific(requested, responded, entry string) bool {
	if strings.HasPrefix(responded, requested) {
		return len(entry) <= len(requested)
	}
	before, after, has := strings.Cut(requested, responded)
	if !has {
		before, after, has = strings.Cut(requested, entry)
	}
	isVersion := slices.ContainsFunc([]string{"-202", "-v1:", "-v2:", "@", ":"}, func(mark string) bool {
		return strings.HasPrefix(after, mark)
	})
	return has && (before == "" || strings.TrimRight(before, "./:") != before) && (after == "" || after == "-v1" || isVersion)
}

// requested yields q's models in group, which must contain at least one.
func (l priceLookup) requested(q *llm.Request, group string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if (len(q.Models) == 0 || l.policy.ModelName(q.Model) == group) && !yield(q.Model) {
			return
		}
		for _, model := range q.Models {
			if l.policy.ModelName(model) == group && !yield(model) {
				return
			}
		}
	}
}

func (l priceLookup) firstRequested(q *llm.Request, group string) string {
	for model := range l.requested(q, group) {
		return model
	}
	return group
}
