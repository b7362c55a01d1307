package billing

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
)

// A token quota does not recover from an overshoot, so a call without a maximum reserves a long
// response. If less is left, the call may reserve the rest, but only while no other call runs. It
// leaves nothing for the next one, so only one call exceeds the quota.

// assumedMaxOutput stands in for the maximum of a call that has none and gets none, in tokens per choice.
const assumedMaxOutput = 16384

// isQuota reports whether l is a token quota whose reservations the policy leaves to the gateway.
func (s *sizer) isQuota(l *verdict.Limit) bool {
	b := &l.Request.Limit
	return s.mc.route.adaptsToQuotas && l.Unit == verdict.Tokens && plugin.IsQuota(*b) && b.Window != bucket.Fixed
}

// mayTakeRest reports whether l is a token quota, and the call's output has no maximum. Batches are
// excluded, because one batch could exceed a quota many times over.
func (s *sizer) mayTakeRest(l *verdict.Limit) bool {
	q := &s.mc.request
	return !q.Stated && q.Answers() > 0 && s.isQuota(l) && (!q.Background || !q.IsBatch())
}

// costWithOutput returns the call's cost under l, with the given output tokens per choice.
func (s *sizer) costWithOutput(l *verdict.Limit, tokens int64) (cost int64, isFree bool) {
	c := s.mc.request.Estimate()
	c[money.Output] = min(s.mc.request.Answers(), bucket.MaxQuota/assumedMaxOutput) * tokens
	return s.mc.pricer.maxCost(l, &c)
}

// leastCost returns the smallest rest of l that admits the call.
func (s *sizer) leastCost(l *verdict.Limit) int64 {
	cost, _ := s.costWithOutput(l, 1)
	return min(max(cost, 1), s.mc.shared.MaxCost(l.Unit))
}

// quotaCost is cost for a limit for which mayTakeRest holds.
func (s *sizer) quotaCost(l *verdict.Limit) (cost int64, isFree bool) {
	tokens := int64(assumedMaxOutput)
	if l.Shadow { // it is checked once, so it reports only the calls that no wait or rest would admit
		tokens = 1
	} else if most := s.mc.pricer.modelMaxOutput(); most > 0 {
		tokens = min(tokens, most)
	}
	cost, isFree = s.costWithOutput(l, tokens)
	if rest, has := s.rests[l.Request.Key]; has {
		return rest, isFree
	}
	if burst := l.Request.Limit.Burst; cost > burst {
		cost = max(burst, s.leastCost(l))
	}
	return cost, isFree
}

// quotaDenials yields the holders' denials by limits for which mayTakeRest holds.
func (s *sizer) quotaDenials(yield func(*verdict.Limit, *bucket.Decision) bool) {
	v := s.mc.shared.Verdict()
	for i := range v.Applied {
		l, d := &v.Limits[i], &v.Applied[i].Decision
		if !d.Allowed && !d.Degraded && s.mayTakeRest(l) && !yield(l, d) {
			return
		}
	}
}

// takeRests resizes a denied call to the rest of each quota under which no other call runs. It
// reports whether there is one.
func (s *sizer) takeRests() (found bool) {
	for l, d := range s.quotaDenials {
		if d.Reserved == 0 && d.Remaining >= s.leastCost(l) {
			if s.rests == nil {
				s.rests = map[string]int64{}
			}
			s.rests[l.Request.Key], l.Request.Cost, found = d.Remaining, d.Remaining, true
		}
	}
	return found
}

// dropRests restores the full reservations, because a quota may be reset or raised while a call waits.
func (s *sizer) dropRests() {
	clear(s.rests)
	s.mc.setCosts()
}

// restateDenials lowers a denied call's costs to what it could reserve once the running calls have
// ended. The decision to wait, and the rejection, then depend on whether it could run at all.
func (s *sizer) restateDenials() {
	for l, d := range s.quotaDenials {
		least := s.leastCost(l)
		if d.Remaining >= least {
			d.Reserved = max(d.Reserved, 1) // if it is 0, shorter calls have kept taking the rest first
		}
		l.Request.Cost = max(least, d.Remaining+d.Reserved)
	}
}
