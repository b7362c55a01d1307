package callers

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/override"
)

// A limit looks unused if its holder is silent, lacks a quorum, or has lost the partition's data.
// This file tells those cases from a limit that is unused. A role is the key part that may hold the
// searched name, such as identity.org. A namesake is a token or header caller with the same ID as an
// API key's owner.

// No member reports a partition during its handoff, so lookups that missed one are repeated.
const (
	maxAttempts = 4
	retryPause  = 250 * time.Millisecond
)

// awaitRetry pauses after the given number of attempts, and reports whether to make another. A
// failed member is no handoff, and is not awaited.
func (v *clusterQuery) awaitRetry(ctx context.Context, attempts int) (bool, error) {
	if attempts == maxAttempts || len(v.failed) > 0 {
		return false, nil
	}
	select {
	case <-time.After(retryPause):
		return true, nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// A coverage is the set of partitions that a deciding holder has searched.
type coverage struct {
	covered    []byte // a bit for each partition
	partitions int
}

func hasBit(bits []byte, p int) bool { return p >= 0 && p/8 < len(bits) && bits[p/8]&(1<<(p%8)) != 0 }

func (c *coverage) add(f *cluster.LookupResult) {
	c.partitions = max(c.partitions, f.Partitions)
	c.covered = append(c.covered, make([]byte, (c.partitions+7)/8-len(c.covered))...)
	for i := range min(len(c.covered), len(f.Searched)) {
		c.covered[i] |= f.Searched[i]
	}
}

func (c *coverage) missing() (count int) {
	for p := range c.partitions {
		if !hasBit(c.covered, p) {
			count++
		}
	}
	return count
}

func (c *coverage) isComplete() bool { return c.partitions > 0 && c.missing() == 0 }

// checkCoverage sets v.hasUnsearched and adds a note if c is incomplete.
func (v *clusterQuery) checkCoverage(c *coverage) {
	v.hasUnsearched = !c.isComplete()
	if c.partitions == 0 {
		v.notef("no member has searched its buckets, so spend and bans are unknown; try again")
	} else if v.hasUnsearched {
		v.notef(`%d of %d partitions had no deciding holder, so their spend and bans are unknown, and buckets may be missing; `+
			`check "noria status" and try again`, c.missing(), c.partitions)
	}
}

// checkUnknown sets v.hasUnknown and adds a note if spend was lost.
func (v *clusterQuery) checkUnknown(all []cluster.LookupResult) {
	unknown, partitions := 0, 1
	for _, f := range all {
		unknown, partitions = unknown+f.Unknown, max(partitions, f.Partitions)
	}
	if v.hasUnknown = unknown > 0; v.hasUnknown {
		v.notef(`spend is unknown for %.1f%% of keys, so buckets may be missing, and those marked unknown show only usage known since the loss; `+
			`start the nodes that have the data, or accept the loss with "noria state begin-anew"`,
			min(100*float64(unknown)/float64(partitions), 100))
	}
}

// mayHaveMissed reports whether the last scan may have missed a bucket under l. Rates recover from a
// data loss, but quotas and bans do not. Deny and unlimited may have replaced either.
func (v *clusterQuery) mayHaveMissed(l bucket.Limit) bool {
	return v.hasUnsearched || v.hasUnknown && (override.IsQuota(l) || l.HasBan() || l.Burst == 0)
}

// unknownLimits returns the limits that an otherwise unknown name may have used unseen.
func (n *usageSearch) unknownLimits(ctx context.Context) ([]LimitUsage, error) {
	if !n.hasUnknown && !n.hasUnsearched {
		return []LimitUsage{}, nil
	}
	var rows []row
	for _, in := range n.scope {
		for _, s := range n.named(in) {
			if role := n.roleOf(s); role != namesakePart && !isImpersonal(role) && !in.rule.excludes(n.variablesAs(role)) {
				rows = append(rows, row{selection: s})
			}
		}
	}
	all, err := n.measure(ctx, rows[:min(len(rows), maxRows)], n.query.Tier)
	return slices.DeleteFunc(all, func(u LimitUsage) bool { return !u.SpendingUnknown }), err
}

// variablesAs returns the variables of a caller whose key part role has the query's name.
func (n *usageSearch) variablesAs(role string) variables {
	known := variables{}
	if role == idPart || role == orgPart {
		known[role] = n.query.Name
	}
	if n.query.Tier != "" {
		known[keyparts.Tier] = n.query.Tier
	}
	return known
}
