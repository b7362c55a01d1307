package callers

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// A bucket's usage depends on its limit, and so on its caller's tier, which this file looks up
// first. A row is one bucket. A namesake is a token or header caller with the same ID as an API
// key's owner, and does not inherit that owner's tier.

// measure returns the usage of rows under their effective limits. A row is unknown unless a deciding
// holder has vouched for it, by its level or by a scan. tier, if set, applies to rows without a
// caller ID.
func (v *clusterQuery) measure(ctx context.Context, rows []row, tier string) ([]LimitUsage, error) {
	if err := v.learnTiers(ctx, rows); err != nil {
		return nil, err
	}
	usages, keys := make([]LimitUsage, len(rows)), make([]string, len(rows))
	var asked []row
	for i, r := range rows {
		amount, u := describe(v.view, v.now, r.rule, r.parts, v.tierOf(r, tier))
		isOpen := r.Key != "" || v.mayHaveMissed(amount)
		usages[i] = withLevel(u, store.Level{Left: u.Size, Unknown: isOpen})
		if isOpen && amount.Burst > 0 { // deny and unlimited count nothing, so the last limit shows what was spent
			r.Limit = amount
			if r.Key == "" {
				r.Key, _ = r.rule.keyOf(r.parts) // "" if the row stands for several buckets
			}
		}
		if r.Key != "" {
			keys[i], asked = r.Key, append(asked, r)
		}
	}
	levels, err := v.readLevels(ctx, asked)
	for i, key := range keys {
		if level, ok := levels[key]; ok {
			usages[i] = withLevel(usages[i], level)
		}
	}
	return usages, err
}

// readLevels returns the levels of rows by key, without those that no holder reports. It asks all
// members for a row whose holder is unknown or has changed.
func (v *clusterQuery) readLevels(ctx context.Context, rows []row) (map[string]store.Level, error) {
	levels := map[string]store.Level{}
	for attempts := 1; ; attempts++ {
		all, err := v.lookup(ctx, func(m ring.Member) (l *cluster.Lookup) {
			for _, r := range rows {
				if r.holder == m || r.holder == "" || attempts > 1 {
					l = cmp.Or(l, new(cluster.Lookup))
					l.Levels = append(l.Levels, r.Match)
				}
			}
			return l
		})
		for _, f := range all {
			maps.Copy(levels, f.Levels)
		}
		rows = slices.DeleteFunc(rows, func(r row) bool { _, ok := levels[r.Key]; return ok })
		if err != nil || len(rows) == 0 || v.hasUnsearched { // the scan has waited, and left a note
			return levels, err
		}
		if isDue, err := v.awaitRetry(ctx, attempts); !isDue {
			v.notef("the spend of %d buckets is unknown, because their holder just changed or stopped responding; try again", len(rows))
			return levels, err
		}
	}
}

func withLevel(u LimitUsage, l store.Level) LimitUsage {
	u.Spent, u.Reserved, u.Left, u.SpendingUnknown = l.Spent, l.Reserved, min(l.Left, u.Size), l.Unknown
	if u.Size > 0 && l.Full > 0 && l.Full != bucket.Never {
		u.Resets = new(time.Now().Add(l.Full).Round(time.Second))
	}
	u.setPenalty(l.Penalty, time.Now())
	return u
}

// idOf returns the part that has a caller's ID or its hash.
func idOf(parts []keyparts.Part) (_ keyparts.Part, ok bool) {
	i := slices.IndexFunc(parts, isID)
	if i < 0 {
		return keyparts.Part{}, false
	}
	return parts[i], true
}

func isID(p keyparts.Part) bool { return keyparts.IsID(p.Name) }

// learnTiers adds the callers in rows to v.tiers. It tries API keys, then recent requests, then the
// bucket's last limit.
func (v *clusterQuery) learnTiers(ctx context.Context, rows []row) error {
	var unknown []telemetry.Who
	for _, r := range rows {
		id, ok := idOf(r.parts)
		if _, isKnown := v.tiers[id]; !ok || isKnown || strings.HasSuffix(id.Name, hashSuffix) {
			continue
		}
		who := telemetry.Who{ID: id.Value, Namesake: id.Name == namesakePart}
		if c, ok := v.version.Callers.CallerByID(who.ID); ok && !who.Namesake {
			v.tiers[id] = c.Tier
		} else if !slices.Contains(unknown, who) {
			unknown = append(unknown, who)
		}
	}
	seen, err := v.lastSeen(ctx, unknown)
	for who, c := range seen {
		v.tiers[idPartOf(who)] = c.Tier
	}
	for _, r := range rows {
		id, ok := idOf(r.parts)
		if _, isKnown := v.tiers[id]; !ok || isKnown || r.Key == "" {
			continue
		}
		for _, tier := range r.rule.tiers() {
			if amount, _ := r.rule.amountFor(tier); amount == r.Limit {
				v.tiers[id] = tier
			}
		}
	}
	return err
}

// lastSeen returns each caller's latest request that any member remembers.
func (v *clusterQuery) lastSeen(ctx context.Context, callers []telemetry.Who) (map[telemetry.Who]telemetry.Caller, error) {
	if len(callers) == 0 {
		return nil, nil
	}
	all, err := v.lookupAll(ctx, cluster.Lookup{Callers: callers})
	last := map[telemetry.Who]telemetry.Caller{}
	for _, f := range all {
		for _, c := range f.Callers {
			if c.At.After(last[c.Who].At) {
				last[c.Who] = c
			}
		}
	}
	return last, err
}

// tierOf returns the tier that applies to r, or "" if r's parts determine it.
func (v *clusterQuery) tierOf(r row, queriedTier string) string {
	tier := queriedTier
	if id, ok := idOf(r.parts); ok {
		tier = v.tiers[id]
	} else if slices.Contains(r.rule.partNames(), idPart) && valueOf(r.parts, addressPart) != "" { // the address stands in for the ID
		tier = v.version.Policy.Identities.AnonymousTier
	}
	if own := valueOf(r.parts, keyparts.Tier); own != "" && !slices.Contains(tierValues(r.rule, tier), own) {
		return ""
	}
	return tier
}
