package callers

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/internal/override"
)

const (
	// maxNearest is the number of buckets that an Overview shows of one limit. It measures twice as many, because a scan ranks them
	// under the amounts that they last had.
	maxNearest = 5

	// nearestFor is how long all overviews share one scan. Their figures are always fresh, but the choice of buckets may be that old.
	nearestFor = 2 * time.Second
)

// nearest is the last scan for the buckets that are nearest to their limits.
type nearest struct {
	turn chan struct{} // has an element while a call uses the other fields

	at    time.Time
	rows  []row
	notes []string
}

// Overview returns all limits with their traffic in the whole fleet, and the buckets that are nearest to them. Errors wrap
// cluster.ErrNotReady, or are ctx's.
func (s *Service) Overview(ctx context.Context) (Overview, error) {
	if err := s.checkLoaded(); err != nil {
		return Overview{}, err
	}
	v, rules := s.newSurvey(), s.rules()
	tallies, err := v.askAll(ctx, cluster.Lookup{Tallies: true})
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

// shareUsed returns the share of u's amount that is spent or reserved, or 0 if the amount is deny or unlimited. A ban exceeds
// every share.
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
func (v *survey) overviewOf(r rule) LimitOverview {
	l := LimitOverview{
		Limit: r.name(), Unit: r.unit().String(), Shadow: r.isShadow(), Key: append([]string{}, r.partNames()...), Amounts: map[string]string{},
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

// find returns the emptiest buckets of the given rules, from a scan that is at most nearestFor old. It adds the scan's notes to v.
func (n *nearest) find(ctx context.Context, v *survey, rules []rule) ([]row, error) {
	select {
	case n.turn <- struct{}{}:
		defer func() { <-n.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if time.Since(n.at) < nearestFor {
		v.notes = append(v.notes, n.notes...)
		return n.rows, nil
	}
	selections := make([]selection, len(rules))
	for i, r := range rules {
		selections[i].rule = r
	}
	before := len(v.notes)
	h, err := v.scan(ctx, selections, cluster.Lookup{Most: 2 * maxNearest})
	if err != nil {
		return nil, err
	}
	n.at, n.rows, n.notes = time.Now(), h.rows, slices.Clone(v.notes[before:])
	return n.rows, nil
}
