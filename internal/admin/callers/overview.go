package callers

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/override"
)

const (
	// maxNearest is the number of buckets shown per limit. Twice as many are measured, because
	// scans rank them by their last limit.
	maxNearest = 5

	// nearestTTL is how long the choice of buckets is cached. Their usage is always fresh.
	nearestTTL = 2 * time.Second
)

// nearestCache holds the last scan for buckets nearest to their limits.
type nearestCache struct {
	sem chan struct{} // guards the other fields

	at    time.Time
	rows  []row
	notes []string
}

// Overview returns each limit's cluster-wide traffic and emptiest buckets. Errors wrap
// cluster.ErrNotReady, or are ctx's.
func (s *Service) Overview(ctx context.Context) (Overview, error) {
	if err := s.checkLoaded(); err != nil {
		return Overview{}, err
	}
	v, rules := s.newClusterQuery(), s.rules()
	tallies, err := v.lookupAll(ctx, cluster.Lookup{Tallies: true})
	if err != nil {
		return Overview{}, err
	}
	rows, err := s.nearest.find(ctx, v, rules)
	if err != nil {
		return Overview{}, err
	}
	buckets, err := v.measure(ctx, rows, "")
	if err != nil {
		return Overview{}, err
	}
	slices.SortStableFunc(buckets, func(a, b LimitUsage) int { return cmp.Compare(b.shareUsed(), a.shareUsed()) })
	o := Overview{Limits: make([]LimitOverview, len(rules)), Notes: v.notes}
	for i, r := range rules {
		l := v.overviewOf(r)
		for _, f := range tallies {
			l.Requests, l.Refusals = l.Requests+f.Tallies[l.Limit].Requests, l.Refusals+f.Tallies[l.Limit].Refusals
		}
		for _, b := range buckets {
			if b.Limit == l.Limit && b.shareUsed() > 0 && len(l.Nearest) < maxNearest {
				l.Nearest = append(l.Nearest, b)
			}
		}
		o.Limits[i] = l
	}
	return o, nil
}

// shareUsed returns the fraction spent or reserved: 0 for deny or unlimited, +Inf if banned.
func (u *LimitUsage) shareUsed() float64 {
	if u.BannedUntil != nil {
		return math.Inf(1)
	}
	if u.Size == 0 {
		return 0
	}
	return float64(u.Spent+u.Reserved) / float64(u.Size)
}

// overviewOf describes r without its traffic and its buckets.
func (v *clusterQuery) overviewOf(r rule) LimitOverview {
	l := LimitOverview{
		Limit: r.name(), Unit: r.unit().String(), Shadow: r.isShadow(), Key: append([]string{}, r.partNames()...),
		Amounts:   map[string]string{},
		Overrides: override.Count(v.view, v.now.UnixNano(), r.storedName()), Nearest: []LimitUsage{},
	}
	tiers := r.tiers()
	if len(tiers) == 0 {
		tiers = []string{""}
	}
	for _, tier := range tiers {
		amount, _ := r.amountFor(tier)
		l.Amounts[tier] = amountText(r.unit(), amount)
	}
	return l
}

// find returns the emptiest buckets of rules, and adds the scan's notes to v.
func (n *nearestCache) find(ctx context.Context, v *clusterQuery, rules []rule) ([]row, error) {
	select {
	case n.sem <- struct{}{}:
		defer func() { <-n.sem }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if time.Since(n.at) < nearestTTL {
		v.notes = append(v.notes, n.notes...)
		return n.rows, nil
	}
	selections := make([]selection, len(rules))
	for i, r := range rules {
		selections[i].rule = r
	}
	before := len(v.notes)
	h, err := v.scan(ctx, selections, cluster.Lookup{MaxKeys: 2 * maxNearest})
	if err != nil {
		return nil, err
	}
	n.at, n.rows, n.notes = time.Now(), h.rows, slices.Clone(v.notes[before:])
	return n.rows, nil
}
