package verdict

import (
	"context"
	"errors"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// checkShadows charges each shadow limit of an admitted request. A rate is a dry run, which takes
// only what it would have admitted. A quota is also a record of spend, so it takes every cost.
func (v *Verdict) checkShadows(ctx context.Context, c capability.Checker, shadows []Limit) {
	if len(shadows) == 0 {
		return
	}
	brief, cancel := problem.WithShadowTimeout(ctx)
	defer cancel()
	for i := range shadows {
		l := &shadows[i]
		checked := [...]Limit{*l}
		r := &checked[0].Request
		overdraws := recordsSpend(&r.Limit)
		if overdraws && r.ID == "" {
			r.ID = store.NewCostID() // so that a check that times out, and its overdraft, count once
		}
		ds, err := chargeAll(brief, c, checked[:], bucket.Never)
		switch {
		case err != nil:
			v.Ignored = err
		case ds[0].Undecided: // the check timed out
		case ds[0].Allowed:
			l.Charged, l.Degraded = true, ds[0].Degraded
			continue
		case l.CountsByStatus() && !ds[0].Banned && ds[0].MayReturn(l.Request.Cost): // the request would have waited
		default:
			v.Shadowed = append(v.Shadowed, l.Name)
			if l.CountsByStatus() && ds[0].Banned { // its status must not clear the key
				continue
			}
		}
		if overdraws && ctx.Err() == nil {
			v.overdraw(brief, c, l, *r, err != nil || ds[0].Degraded)
		}
	}
}

// recordsSpend reports whether l is a quota or a fixed window.
func recordsSpend(l *bucket.Limit) bool {
	return l.Tokens == 0 && l.Burst > 0 && l.Window != bucket.Sliding && l.Window != bucket.Concurrency
}

// overdraw charges or reserves r's cost under l unconditionally. The request is then settled or
// refunded as if l had admitted it. If ctx ends, the charge is delivered in the background.
func (v *Verdict) overdraw(ctx context.Context, charger capability.Checker, l *Limit, r bucket.Request, isDegraded bool) {
	r.Served = true
	if r.Reserve > 0 {
		r.Cost = min(r.Cost, r.Limit.Burst) // the largest valid reservation; the settlement takes the rest
	}
	if err := charger.Charge(ctx, r); err != nil {
		if !errors.Is(err, errors.ErrUnsupported) { // the middleware has warned of that
			v.Ignored = err
		}
		return
	}
	l.Charged, l.Degraded = true, isDegraded || ctx.Err() != nil
}
