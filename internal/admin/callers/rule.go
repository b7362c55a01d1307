package callers

import (
	"fmt"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// A rule is a policy limit or an Envoy rate limit rule. Its amount is its value, such as "100/m",
// and its keys consist of named parts, such as identity.id=ann.
type rule interface {
	name() string

	// storedName is the name under which overrides are stored.
	storedName() string

	unit() policy.Unit

	// isShadow reports whether the rule counts but never rejects.
	isShadow() bool

	keyPrefix() string

	// partNames returns the key part names, without constants.
	partNames() []string

	// split returns the parts of key. ok is false if key does not belong to the rule.
	split(key string) (_ []keyparts.Part, ok bool)

	// keyOf is the inverse of split. ok is false unless parts identify one key.
	keyOf(parts []keyparts.Part) (key string, ok bool)

	// excludes reports whether the rule applies to no request with the given variables.
	excludes(known variables) bool

	// partOf returns the key part for an attribute's value.
	partOf(name, value string) (keyparts.Part, error)

	// checkAmount validates an override's amount.
	checkAmount(amount bucket.Limit) error

	// tiers returns the tiers that have amounts of their own, or nil.
	tiers() []string

	// amountFor returns a tier's configured amount and the entry of tiers that defines it. The zero
	// Limit means unlimited.
	amountFor(tier string) (amount bucket.Limit, from string)
}

func (s *Service) rules() []rule {
	p := s.config.Rules.Current().Policy
	var all []rule
	for _, l := range p.Limits {
		all = append(all, policyRule{p, l})
	}
	for _, r := range s.config.Descriptors().All() {
		all = append(all, envoyRule{r})
	}
	return all
}

func ruleNamed(all []rule, name string) (rule, error) {
	names := make([]string, len(all))
	for i, r := range all {
		if names[i] = r.name(); names[i] == name {
			return r, nil
		}
	}
	const maxListed = 10
	switch hint := strict.DidYouMean(name, names, "%s"); {
	case len(all) == 0:
		return nil, fmt.Errorf("%w: unknown limit %q: this node has no limits; use a node that has the policy",
			ErrRequest, strict.Clip(name))
	case len(all) > maxListed:
		return nil, fmt.Errorf("%w: unknown limit %q, expected one such as %s%s",
			ErrRequest, strict.Clip(name), strings.Join(names[:maxListed], ", "), hint)
	default:
		return nil, fmt.Errorf("%w: unknown limit %q, expected %s%s", ErrRequest, strict.Clip(name), strings.Join(names, " or "), hint)
	}
}

type policyRule struct {
	policy *policy.Policy
	limit  *policy.Limit
}

func (r policyRule) name() string      { return r.limit.Name }
func (r policyRule) unit() policy.Unit { return r.limit.Unit }
func (r policyRule) isShadow() bool    { return r.limit.Shadow }
func (r policyRule) keyPrefix() string { return r.limit.KeyPrefix() }
func (r policyRule) tiers() []string   { return r.limit.Tiers() }

func (r policyRule) storedName() string { return r.limit.StoredName() }

func (r policyRule) partNames() []string {
	return slices.DeleteFunc(r.limit.KeyParts(), func(name string) bool { return strings.HasPrefix(name, "const.") })
}

func (r policyRule) split(key string) ([]keyparts.Part, bool) {
	if !strings.HasPrefix(key, r.keyPrefix()) {
		return nil, false
	}
	return r.limit.AppendParts(nil, key)
}

func (r policyRule) keyOf(parts []keyparts.Part) (string, bool) { return r.limit.KeyOf(parts) }

func (r policyRule) excludes(known variables) bool { return r.limit.Excludes(known) }

func (r policyRule) partOf(name, value string) (keyparts.Part, error) {
	return r.policy.PartOf(r.limit, name, value)
}

func (r policyRule) amountFor(tier string) (bucket.Limit, string) { return r.limit.AmountFor(tier) }

func (r policyRule) checkAmount(amount bucket.Limit) error { return r.limit.CheckAmount(amount) }

// hasAmount reports whether the configured amount of any tier of r satisfies f.
func hasAmount(r rule, f func(bucket.Limit) bool) bool {
	return slices.ContainsFunc(append(r.tiers(), ""), func(tier string) bool {
		amount, _ := r.amountFor(tier)
		return f(amount)
	})
}

// isPolicyRule reports whether r is a policy limit. Only those have tiers.
func isPolicyRule(r rule) bool {
	_, is := r.(policyRule)
	return is
}
