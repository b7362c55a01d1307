package admit

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/override"
)

// overrides are the overrides and grants in force when a request is resolved. They implement policy.Overrides.
type overrides struct {
	view ledger.View
	now  int64 // in ns since the Unix epoch
}

// overridesIn returns the overrides in m at this moment, or nil if there are certainly none.
func overridesIn(m *ledger.Map) policy.Overrides {
	v := m.View()
	if v.IsEmpty() {
		return nil
	}
	return &overrides{v, time.Now().UnixNano()}
}

// Has implements policy.Overrides.
func (o *overrides) Has(l *policy.Limit) bool { return override.Has(o.view, l.Name) }

// Amount implements policy.Overrides.
func (o *overrides) Amount(l *policy.Limit, key, tier string, configured bucket.Limit) bucket.Limit {
	parts, _ := l.AppendParts(make([]keyparts.Part, 0, 10), key) // the key is one of l
	_, from := l.AmountFor(tier)
	return override.Amount(o.view, o.now, override.Bucket{
		Limit: l.Name, Parts: append(parts, keyparts.Part{Name: keyparts.Tier, Value: tier}), // a tier in the key comes first
		Configured: configured, IsOfTier: from != "", Takes: l.Unit.Takes,
	})
}
