package gateway

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/figures"
	"github.com/noriahq/noria/internal/gateway/thresholds"
	"github.com/noriahq/noria/internal/gateway/webhook"
)

const thresholdFlushTimeout = 2 * time.Second

// watchThresholds creates g.services.Thresholds and subscribes it to policy changes.
func (g *Gateway) watchThresholds() error {
	c := &g.config
	g.services.Thresholds = thresholds.New(c.Node, webhook.New(c.Dial, c.Logger), c.Logger)
	return c.Rules.Attach(func(v *admit.Version) (use func(), _ error) {
		for _, l := range v.Policy.Limits {
			if len(l.Thresholds) > 0 && c.Node == nil {
				return nil, fmt.Errorf("%w: limit %s has thresholds, but Node is nil; set it to a cluster member",
					ErrConfig, l.Name)
			}
		}
		if to := v.Policy.Webhook; to != nil {
			if err := webhook.Check(to); err != nil {
				return nil, fmt.Errorf("%w: webhook.secret: %w", ErrConfig, err)
			}
		}
		return func() { g.services.Thresholds.Use(v) }, nil
	})
}

// markThresholds schedules a threshold check for the limits of a finished exchange.
func (x *exchange) markThresholds() {
	v := x.shared.Verdict()
	if v.Unknown != nil { // failed credentials spend nobody's quota
		return
	}
	for i := range v.Limits {
		l := &v.Limits[i]
		// Applied omits shadow limits. A degraded decision does not describe the budget.
		isRejected := i < len(v.Applied) && !v.Applied[i].Decision.Allowed && !v.Applied[i].Decision.Degraded
		x.gateway.services.Thresholds.Mark(&l.Request, x.shared.Caller(), isRejected)
	}
}

// flushThresholds reports pending thresholds, leaving half of ctx's time for the rest of the shutdown.
func (g *Gateway) flushThresholds(ctx context.Context) {
	wait := thresholdFlushTimeout
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	g.services.Thresholds.Flush(ctx)
}

// Thresholds returns this gateway's threshold and webhook counters.
func (g *Gateway) Thresholds() figures.Thresholds { return g.services.Thresholds.Stats() }
