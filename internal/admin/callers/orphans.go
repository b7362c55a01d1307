package callers

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/override"
	"github.com/noriahq/noria/internal/policy"
)

// An Orphan is a limit of an earlier policy whose stored state the active policy does not use.
type Orphan struct {
	Limit     string
	Buckets   int  // with quota spend
	Overrides int  // including grants
	IsPartial bool // part of the cluster could not be searched, so there may be more buckets
}

// Orphans returns the limits of before that lost spend, overrides or grants (additions to a quota)
// because the active policy removed them or changed their key or unit. Quotas require a
// cluster-wide scan, bounded by ctx.
func (s *Service) Orphans(ctx context.Context, before *policy.Policy) (all []Orphan) {
	v, successors := s.newClusterQuery(), map[string]*policy.Limit{}
	for _, l := range v.version.Policy.Limits {
		successors[l.KeyPrefix()] = l
	}
	rules := s.rules()
	for _, l := range before.Limits {
		next := successors[l.KeyPrefix()]
		if next != nil && next.Unit == l.Unit && slices.Equal(next.KeyParts(), l.KeyParts()) {
			continue
		}
		r, o := policyRule{before, l}, Orphan{Limit: l.Name}
		for stored := range v.view.Scan(override.Prefix(l.StoredName())) {
			if e, ok := override.Decode(stored); ok && stored.InForce(v.now.UnixNano()) && v.ineffectiveReason(rules, &e) != "" {
				o.Overrides++
			}
		}
		if hasQuota(r) || l.Unit == policy.USD {
			h, err := v.scan(ctx, []selection{{rule: r}}, cluster.Lookup{MaxKeys: 1})
			o.Buckets, o.IsPartial = max(len(h.rows), h.truncated[l.Name]), err != nil || v.hasUnsearched
		}
		if o.Buckets+o.Overrides > 0 || o.IsPartial {
			all = append(all, o)
		}
	}
	return all
}

// WarnOrphans logs the limits in before whose spend or overrides the active policy ignores.
func (s *Service) WarnOrphans(ctx context.Context, log *slog.Logger, before *policy.Policy) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for _, o := range s.Orphans(ctx, before) {
		log.Warn("the new policy orphans a limit's spend or overrides; to keep them, restore its key and unit, and set renamed_from if it was renamed",
			"limit", o.Limit, "bucket_count", o.Buckets, "override_count", o.Overrides, "partial", o.IsPartial)
	}
}
