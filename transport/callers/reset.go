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
	// maxResets is the maximum number of resets in one call of Service.Change. Each makes all members scan their keys.
	maxResets = 20

	// resetsAtOnce is the number of buckets that are reset side by side.
	resetsAtOnce = 16
)

// planReset completes the step of a reset.
func (p *planner) planReset(ctx context.Context, r rule, s *step) error {
	selector := s.entry.Selector
	if p.resets++; p.resets > maxResets {
		return refuse("more than %d resets, want them in several requests", maxResets)
	}
	if valueOf(selector, keyparts.Tier) != "" && !slices.Contains(r.partNames(), keyparts.Tier) {
		return refuse("the buckets of %s do not have the tier in their keys; want a reset for each caller", r.name())
	}
	v := p.service.newSurvey()
	rows, err := v.allRows(ctx, selection{r, selector})
	if err != nil {
		return err
	}
	if v.hasUnknown {
		s.warnings = append(s.warnings, "the spending of some keys is unknown, and a reset does not cover it; repeat the reset if it returns")
	}
	if len(rows) == 0 {
		s.warnings = append(s.warnings, fmt.Sprintf("nothing of %s is spent for %s, so nothing is reset", r.name(), callersText(selector)))
		return nil
	}
	levels, err := v.measure(ctx, rows, "")
	var spent int64
	for _, l := range levels {
		spent += l.Spent
	}
	for _, row := range rows {
		s.keys = append(s.keys, row.Key)
	}
	if s.before, s.after = "spent "+numberText(r.unit(), spent), "spent "+numberText(r.unit(), 0); len(rows) > 1 {
		s.before += fmt.Sprintf(" in %d buckets", len(rows))
	}
	return err
}

// resetKeys resets the buckets of keys. It goes on if ctx is canceled, because the history has the reset already.
func (s *Service) resetKeys(ctx context.Context, keys []string) error {
	g, ctx := errgroup.WithContext(context.WithoutCancel(ctx))
	g.SetLimit(resetsAtOnce)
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
		return incompleteError(fmt.Sprintf("only %d of %d buckets were reset, so repeat the reset; other changes are made: %v", done.Load(), len(keys), err))
	}
	return nil
}
