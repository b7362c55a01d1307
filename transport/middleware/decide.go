package middleware

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/internal/degraded"
)

// A guard decides on requests by a Checker.
type guard struct {
	Config
	logged atomic.Int64 // time of the last log line, in Unix seconds
}

// A verdict is the decision on all limits of a request.
type verdict struct {
	met     []Met         // limits that are enforced
	applied []api.Applied // the same limits with their decisions
	denied  int           // index in applied of the first limit that denied, or -1
	delay   time.Duration // longest delay of the limits
}

// decide checks the given limits. It checks all enforced limits together, and if they allow the request, each shadow
// limit separately.
func (g *guard) decide(ctx context.Context, met []Met) (v verdict, err error) {
	firm := met
	if slices.ContainsFunc(met, isShadow) {
		firm = slices.DeleteFunc(slices.Clone(met), isShadow)
	}
	ds, err := g.ask(ctx, firm)
	if err != nil {
		return verdict{denied: -1}, err
	}
	v = verdict{met: firm, applied: make([]api.Applied, len(firm)), denied: ds.DeniedBy()}
	for i := range firm {
		v.applied[i] = api.Applied{Name: firm[i].Name, Limit: firm[i].Request.Limit, Decision: ds[i]}
		v.delay = max(v.delay, ds[i].Delay)
	}
	if v.denied >= 0 {
		return v, nil
	}
	if len(firm) < len(met) {
		g.countShadows(ctx, met)
	}
	return v, nil
}

func isShadow(m Met) bool { return m.Shadow }

// countShadows checks the shadow limits among the given ones, and ignores their decisions.
func (g *guard) countShadows(ctx context.Context, met []Met) {
	ctx, cancel := degraded.WithSideWait(ctx)
	defer cancel()
	for i := range met {
		if !met[i].Shadow {
			continue
		}
		if _, err := g.ask(ctx, met[i:i+1]); err != nil {
			g.log(ctx, err)
		}
	}
}

// ask charges all of the given limits, or none.
func (g *guard) ask(ctx context.Context, met []Met) (bucket.Decisions, error) {
	if len(met) == 0 {
		return nil, nil
	}
	if slices.ContainsFunc(met, exceedsBurst) {
		return g.denyExcess(ctx, met)
	}
	if one, is := g.Checker.(singleChecker); is && len(met) == 1 {
		d, err := one.Check(ctx, met[0].Request)
		return bucket.Decisions{d}, err
	}
	rs := make([]bucket.Request, len(met))
	for i := range met {
		rs[i] = met[i].Request
	}
	ds, err := g.Checker.CheckAll(ctx, rs)
	if err == nil && len(ds) != len(rs) {
		err = fmt.Errorf("%w: %d on %d requests", errAnswer, len(ds), len(rs))
	}
	return ds, err
}

// exceedsBurst reports whether m's cost exceeds the burst of its limit.
func exceedsBurst(m Met) bool {
	return m.Request.Cost > m.Request.Limit.Burst && m.Request.Limit.Window != bucket.DenyAll // DenyAll denies by itself
}

// denyExcess decides on a request whose cost exceeds the burst of one of its limits. The request is denied permanently,
// and nothing is taken.
func (g *guard) denyExcess(ctx context.Context, met []Met) (bucket.Decisions, error) {
	peeks := slices.Clone(met)
	for i := range peeks {
		peeks[i].Request.Cost, peeks[i].Request.ID = 0, ""
	}
	ds, err := g.ask(ctx, peeks)
	if err != nil {
		return nil, err
	}
	for i := range met {
		if exceedsBurst(met[i]) {
			degraded.DenyForever(&ds[i])
		}
	}
	return ds, nil
}

// awaitTurn waits until a request's turn.
func (g *guard) awaitTurn(ctx context.Context, delay time.Duration) error {
	if delay <= 0 {
		return nil
	}
	if end, ok := ctx.Deadline(); delay > g.MaxHold || ok && time.Until(end) < delay {
		return fmt.Errorf("%w: in %v", ErrQueue, delay)
	}
	t := time.NewTimer(delay)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// log logs the reason why a request was not decided on, at most once a second.
func (g *guard) log(ctx context.Context, err error) {
	if now := time.Now().Unix(); ctx.Err() == nil && g.logged.Swap(now) != now {
		g.Log.WarnContext(ctx, "request not decided", "err", err)
	}
}
