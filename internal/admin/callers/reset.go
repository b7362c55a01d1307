package callers

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/noriahq/noria/bucket/keyparts"
)

const (
	// maxResets limits resets per Service.Change call, because each scans the cluster.
	maxResets = 20

	resetConcurrency = 16
)

func (p *planner) planReset(ctx context.Context, r rule, s *step) error {
	selector := s.entry.Selector
	p.resets++
	if p.resets > maxResets {
		return badRequestf("more than %d resets; split them across requests", maxResets)
	}
	if valueOf(selector, keyparts.Tier) != "" && !slices.Contains(r.partNames(), keyparts.Tier) {
		return badRequestf("the buckets of %s are not keyed by tier; reset each caller separately", r.name())
	}
	v := p.service.newClusterQuery()
	rows, err := v.allRows(ctx, selection{r, selector})
	if err != nil {
		return err
	}
	usage := "usage"
	if v.hasUnknown {
		usage = "known usage"
		s.warnings = append(s.warnings,
			"some keys have unknown spend, which a reset does not clear; repeat the reset if that spend is recovered")
	}
	if len(rows) == 0 {
		s.warnings = append(s.warnings, fmt.Sprintf("%s has no %s for %s, so nothing was reset", r.name(), usage, callersText(selector)))
		return nil
	}
	levels, err := v.measure(ctx, rows, "")
	spent, verb := int64(0), "spent "
	for _, l := range levels {
		spent += l.Spent
		if l.SpendingUnknown {
			verb = "spent at least "
		}
	}
	for _, row := range rows {
		s.keys = append(s.keys, row.Key)
	}
	s.before, s.after = verb+numberText(r.unit(), spent), "spent "+numberText(r.unit(), 0)
	if len(rows) > 1 {
		s.before += fmt.Sprintf(" in %d buckets", len(rows))
	}
	if bans := bansText(levels); bans != "" {
		s.before, s.after = s.before+bans, s.after+", not banned"
	}
	return err
}

func (s *Service) resetKeys(ctx context.Context, keys []string) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(resetConcurrency)
	var done atomic.Int64
	for _, key := range keys {
		g.Go(func() error {
			err := ctx.Err()
			if err == nil {
				if err = s.config.Node.Reset(ctx, key); err == nil {
					done.Add(1)
				}
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return incompleteError(fmt.Sprintf("only %d of %d buckets were reset, so repeat the reset; other changes were applied: %v",
			done.Load(), len(keys), err))
	}
	return nil
}
