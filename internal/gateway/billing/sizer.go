package billing

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
)

// A strict call is one whose worst-case cost the gateway bounds. Part of its prompt may be Hidden:
// stored at the provider, or in a document of unknown token count. It then reserves a full context
// window or is serialized, running one at a time per caller. A level is what a limit has left, and
// the ticket is the call's handle in the route's scheduler.

const (
	// maxCostRatio caps a call's maximum cost relative to its reservation under reserve: estimate.
	// The holder admits a call only if spend plus reservations fit, so overshoot is at most
	// maxCostRatio-1 times the open reservations, however stale the gateways' data.
	maxCostRatio = 16

	// In the last 1/nearlySpentDivisor of a budget, calls reserve their maximum cost and add no overshoot.
	nearlySpentDivisor = 10

	// contextWindow bounds a prompt of unknown size, in tokens. Few models accept more.
	contextWindow = 1 << 20

	peekTimeout = time.Second // after it, assume little is left
)

// A sizer sizes one call's reservations by what its limits have left.
type sizer struct {
	mc *modelCall

	plainOutput    int64    // the call's stated or default maximum
	reservesWindow bool     // assume a prompt of contextWindow
	nearlySpent    []string // budget keys

	rests map[string]int64 // by key, the token quotas of which the call reserves all that is left
}

// isBounded reports whether l reserves by maximum cost. Under reserve: estimate, only budgets do.
func (s *sizer) isBounded(l *verdict.Limit) bool {
	return l.Unit == verdict.Money || l.Unit.IsUsage() && !l.Scheduled && !s.mc.route.reservesLikely
}

// estimates reports whether the call may reserve its likely cost. Background work is charged its maximum in advance.
func (s *sizer) estimates() bool {
	mc := s.mc
	return mc.route.reservesLikely && mc.strict.isOn && mc.request.Answers() > 0 && !mc.request.Background
}

// maxCost returns the highest cost of c under l, honoring reservesWindow.
func (s *sizer) maxCost(l *verdict.Limit, c money.Counts) (cost int64, isFree bool) {
	if !s.reservesWindow || l.Shadow || !s.isBounded(l) {
		return s.mc.pricer.maxCost(l, &c)
	}
	pr, q := s.mc.pricer, s.mc.request
	q.Prompt = max(q.Prompt, contextWindow) // selects long-prompt prices
	pr.request, c[money.Input] = &q, q.Prompt
	return pr.maxCost(l, &c)
}

// cost returns the amount to reserve under l, a token limit or budget.
func (s *sizer) cost(l *verdict.Limit) (cost int64, isFree bool) {
	mc := s.mc
	if l.Scheduled {
		return providerCount{mc}.requested(l)
	}
	if s.mayTakeRest(l) {
		return s.quotaCost(l)
	}
	c, burst := mc.reservedUsage(), l.Request.Limit.Burst
	if mc.strict.isOn && !s.isBounded(l) {
		c[money.Output] = min(c[money.Output], s.plainOutput)
	}
	if most := mc.shared.Route.LLM.ReserveAtMost; most > 0 && l.Unit != verdict.Money {
		c[money.Output] = min(c[money.Output], most)
	}
	most, isFree := s.maxCost(l, c)
	switch {
	case mc.request.Endpoint == llm.Unknown && !mc.request.IsBatch() && most > burst:
		// The body may be no prompt at all. The whole burst would rarely be available.
		c[money.Input] = 0
		if mc.strict.isOn {
			cost, _ = mc.pricer.maxCost(l, &c)
		}
		return max(cost, burst/2), isFree
	case l.Unit != verdict.Money || !s.estimates():
		return most, isFree
	}
	cost, _ = mc.pricer.maxCost(l, new(mc.estimator.likelyUsage(c)))
	cost = min(max(cost, (most-1)/maxCostRatio+1), most)
	if slices.Contains(s.nearlySpent, l.Request.Key) {
		cost = max(cost, min(most, burst)) // more would be rejected as never admissible, although the next period admits the call
	}
	return cost, isFree
}

// plan sizes the call for its first check, peeking at the limits only if needed.
func (s *sizer) plan(ctx context.Context) {
	mc := s.mc
	if s.estimates() {
		mc.estimator.load(ctx)
	} else if !mc.hasUnknownPrompt() {
		mc.setSerialized(ctx, mc.strict.isUnbounded)
		return
	}
	limits := slices.DeleteFunc(slices.Clone(mc.shared.Verdict().Limits), func(l verdict.Limit) bool {
		return l.Shadow || !s.isBounded(&l)
	})
	brief, cancel := context.WithTimeout(ctx, peekTimeout)
	defer cancel()
	levels, err := verdict.Peek(brief, mc.plugin.services.Limiter, limits)
	if err != nil {
		levels = make(bucket.Decisions, len(limits))
	}
	for i := range limits {
		if isNearlySpent(&limits[i], &levels[i]) {
			s.nearlySpent = append(s.nearlySpent, limits[i].Request.Key)
		}
	}
	s.fitPrompt(ctx, limits, levels)
}

// replan resizes a denied call, and reports whether to check again.
func (s *sizer) replan(ctx context.Context) bool {
	mc, v := s.mc, s.mc.shared.Verdict()
	if !s.estimates() && mc.request.Hidden.Name == "" || !mc.strict.isOn || v.Ticket.IsRejected() {
		return false
	}
	before, levels := slices.Clone(v.Limits), make(bucket.Decisions, len(v.Applied))
	for i := range levels {
		if levels[i] = v.Applied[i].Decision; levels[i].Allowed {
			continue
		}
		if levels[i].Degraded || levels[i].Banned {
			return false
		}
		if l := &before[i]; !isNearlySpent(l, &levels[i]) {
			s.nearlySpent = slices.DeleteFunc(s.nearlySpent, func(key string) bool { return key == l.Request.Key })
		}
	}
	mc.addStoredPrompt(ctx) // an earlier call may have shown the prompt's size
	s.fitPrompt(ctx, before[:len(levels)], levels)
	mc.setCosts()
	return !slices.EqualFunc(before, v.Limits, func(a, b verdict.Limit) bool { return a.Request.Cost == b.Request.Cost })
}

// isNearlySpent counts reservations as spend unless d, a denial, itemizes them.
func isNearlySpent(l *verdict.Limit, d *bucket.Decision) bool {
	return d.Remaining+d.Reserved <= l.Request.Limit.Burst/nearlySpentDivisor
}

// fitPrompt reserves contextWindow for a prompt of unknown size if it fits all limits, and
// otherwise serializes the call.
func (s *sizer) fitPrompt(ctx context.Context, limits []verdict.Limit, levels bucket.Decisions) {
	mc := s.mc
	s.reservesWindow = mc.hasUnknownPrompt() && !mc.request.IsBatch() && mc.request.Endpoint != llm.Unknown // these may have many prompts
	for i := range limits {
		if l := &limits[i]; s.reservesWindow && s.isBounded(l) {
			cost, _ := s.cost(l)
			s.reservesWindow = cost <= levels[i].Remaining
		}
	}
	mc.setSerialized(ctx, mc.strict.isUnbounded || mc.hasUnknownPrompt() && !s.reservesWindow)
}
