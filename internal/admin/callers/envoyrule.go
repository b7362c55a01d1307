package callers

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/descriptors"
)

// An envoyRule is a rule of Envoy's rate limit service. It has no tiers, so it has one amount (its
// configured limit). Its key parts are descriptor entries.
type envoyRule struct{ rule *descriptors.Rule }

func (r envoyRule) name() string        { return r.rule.ID() }
func (r envoyRule) storedName() string  { return r.rule.ID() }
func (r envoyRule) unit() policy.Unit   { return policy.Requests }
func (r envoyRule) isShadow() bool      { return r.rule.Shadow }
func (r envoyRule) keyPrefix() string   { return r.rule.KeyPrefix() }
func (r envoyRule) partNames() []string { return r.rule.PartNames() }
func (r envoyRule) tiers() []string     { return nil }

func (r envoyRule) split(key string) ([]keyparts.Part, bool) { return r.rule.Split(key) }

func (r envoyRule) keyOf([]keyparts.Part) (string, bool) { return "", false }

func (r envoyRule) checkAmount(bucket.Limit) error { return nil }

func (r envoyRule) excludes(variables) bool { return false }

func (r envoyRule) partOf(name, value string) (keyparts.Part, error) {
	return r.rule.PartOf(name, value)
}

func (r envoyRule) amountFor(string) (bucket.Limit, string) {
	if r.rule.Bucket == (bucket.Limit{}) && !r.rule.Unlimited {
		return bucket.Limit{Window: bucket.DenyAll}, ""
	}
	return r.rule.Bucket, ""
}
