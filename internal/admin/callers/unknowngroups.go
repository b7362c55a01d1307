package callers

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/policy/strict"
)

// keyOwners returns the caller of each valid API key, in the key file or the ledger (the replicated
// settings).
func (v *clusterQuery) keyOwners() iter.Seq[*policy.Caller] {
	return func(yield func(*policy.Caller) bool) {
		for k := range (apikey.Set{Ledger: v.view, File: v.version.Callers.KeyFile()}).From(apikey.Ref{}) {
			if k.IsValid(v.now) && !yield(k.Owner) {
				return
			}
		}
	}
}

// findInKeys reports whether a valid API key has value as the named organization or attribute part.
// If not, it returns other values as suggestions.
func (v *clusterQuery) findInKeys(name, value string) (others []string, ok bool) {
	const maxOthers = 10_000
	attribute, isAttribute := strings.CutPrefix(name, attributesPart)
	if name != orgPart && !isAttribute {
		return nil, false
	}
	seen := map[string]bool{}
	for c := range v.keyOwners() {
		has := c.Org
		if isAttribute {
			has = c.Attributes[attribute]
		}
		if has == value {
			return nil, true
		}
		if has != "" && len(seen) < maxOthers {
			seen[has] = true
		}
	}
	return slices.Sorted(maps.Keys(seen)), false
}

// warnUnknownGroups warns about unknown groups in c.For, such as organizations. It scans the
// cluster, so it skips bulk changes. planner.amounts warns about IDs.
func (p *planner) warnUnknownGroups(ctx context.Context, c *Change, r rule, s *step) {
	if p.isBulk || !isPolicyRule(r) {
		return
	}
	v, effect := p.service.newClusterQuery(), "The change applies once such a caller appears"
	if c.Action == Adjust {
		effect = "The adjustment counts in reports until you reverse it"
	}
	for _, name := range slices.Sorted(maps.Keys(c.For)) {
		part, err := selectingPart(r, name, c.For[name])
		if err != nil || isID(part) || part.Name == addressPart || isImpersonal(strings.TrimSuffix(part.Name, hashSuffix)) {
			continue
		}
		others, ok := v.findInKeys(name, c.For[name])
		if !ok && !v.mayBeInUse(ctx, p.rules, name, c.For[name]) {
			s.warnings = append(s.warnings, fmt.Sprintf("no API key, bucket or rejection matches %s. %s; check the spelling%s",
				keyparts.Join([]keyparts.Part{part}), effect, strict.DidYouMean(c.For[name], others, "%s")))
		}
	}
}

// mayBeInUse reports whether a bucket or rejection has the part, or the search was inconclusive.
func (v *clusterQuery) mayBeInUse(ctx context.Context, rules []rule, name, value string) bool {
	var all []selection
	for _, r := range rules {
		if s, err := selectionOf(r, map[string]string{name: value}); err == nil {
			all = append(all, s)
		}
	}
	l := cluster.Lookup{MaxKeys: maxBuckets}
	l.RefusedAt, _ = patternsOf(all)
	h, err := v.scan(ctx, all, l)
	return err != nil || len(h.rows)+len(h.truncated)+len(recentRejections(h.rejections, all)) > 0
}
