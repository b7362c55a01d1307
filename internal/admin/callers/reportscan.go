package callers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"unique"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

// reportBatch is the approximate batch size in keys, divided among members because their batches
// arrive together.
const (
	reportBatch    = 1 << 14
	minReportBatch = 1 << 9
)

// A keyCollector merges listings. It takes each partition from the first member that scanned it, so
// handoffs cause no duplicates.
type keyCollector struct {
	coverage
	keys int
}

// addKeys returns the keys in those partitions of f that were not yet covered.
func (c *keyCollector) addKeys(f *cluster.LookupResult) (fresh []*reportRow) {
	seen := make(map[string]bool, len(f.Listed)) // a key that has both tokens and slots is listed twice
	for i := range f.Listed {
		if k := &f.Listed[i]; hasBit(f.Searched, k.Partition) && !hasBit(c.covered, k.Partition) && !seen[k.Key] {
			seen[k.Key] = true
			fresh = append(fresh, &reportRow{Key: k.Key, Limit: unique.Make(k.Limit), Level: k.Level, Ends: k.Ends})
		}
	}
	c.add(f)
	c.keys += len(fresh)
	return fresh
}

// collect visits each candidate key once, in batches, and returns the count. It notes any gaps.
func (r *reporter) collect(ctx context.Context, visit func([]batchRow) error) (keys int, _ error) {
	var c keyCollector
	for scans := 1; ; scans++ {
		failures, err := r.scanAll(ctx, &c, visit)
		if err != nil || c.isComplete() { // members that failed hold no keys
			return c.keys, err
		}
		if isDue, err := r.awaitRetry(ctx, scans); !isDue {
			for _, f := range failures {
				r.gapf("keys from member %s are missing: %v", f.Node, f.Err)
			}
			r.gapf(`%d of %d partitions were not listed, so keys may be missing from the rows and the total; check "noria status" and try again`,
				c.missing(), c.partitions)
			return c.keys, err
		}
	}
}

// scanAll lists the partitions that c lacks, and returns the failed members' results.
func (r *reporter) scanAll(ctx context.Context, c *keyCollector, visit func([]batchRow) error) (failures []cluster.LookupResult, _ error) {
	isDone := map[ring.Member]bool{}
	for batch, hasMore := minReportBatch, true; hasMore; {
		l := cluster.Listing{Pattern: r.pattern(), Previous: r.query.Period == PeriodPrevious, Batch: batch, Skip: slices.Clone(c.covered)}
		// Lookup has its own timeout. An abandoned listing would occupy its member's scan queue until
		// it expires.
		all, err := r.node.Lookup(context.WithoutCancel(ctx), func(m ring.Member) *cluster.Lookup {
			if isDone[m] {
				return nil
			}
			return &cluster.Lookup{List: &l}
		})
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		if !r.hasUnknown {
			r.checkUnknown(all)
			r.hasGaps = r.hasGaps || r.hasUnknown
		}
		batch, hasMore = max(reportBatch/max(len(all), 1), minReportBatch), false
		for i := range all {
			f := &all[i]
			if f.Err != nil {
				r.failed[f.Node], failures = true, append(failures, *f)
			}
			isDone[f.Node], hasMore = !f.HasMore, hasMore || f.HasMore
			if err := r.visitFindings(c, f, visit); err != nil {
				return nil, err
			}
		}
	}
	return failures, nil
}

func (r *reporter) visitFindings(c *keyCollector, f *cluster.LookupResult, visit func([]batchRow) error) error {
	fresh := c.addKeys(f)
	if f.TooMany || c.keys > cluster.MaxListed {
		return fmt.Errorf("%w: limit %s has more than %d keys, too many to list; select some by a key part, with for",
			ErrRequest, r.rule.name(), cluster.MaxListed)
	}
	rows := make([]batchRow, len(fresh))
	for i, k := range fresh {
		rows[i] = r.split(k)
		rows[i].holder = f.Node
	}
	return visit(rows)
}
