package order

import (
	"math"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// An upstream may allow less than the configured limit. The Scheduler learns that from responses:
// rate limit headers give the real Amount, and a rejection without them cuts the rate by a
// fraction, Cut. Turns, the permissions for calls to proceed, are numbered, so that responses to
// older calls neither undo nor repeat an adjustment.

const (
	decrease = 0.7  // of the rate, after a rejection without headers
	maxCut   = 0.75 // so a quarter of the rate always remains

	// The rate grows by increase every third of its period, within these bounds. That undoes maxCut
	// within two minutes.
	increase                           = 1.03
	minIncreaseEvery, maxIncreaseEvery = time.Second, 2500 * time.Millisecond
)

// Observe reports the upstream's response to a call. If the call is unknown, a rejection for all
// tenants pauses the unnamed account.
func (s *Scheduler) Observe(now bucket.Instant, id ID, f Feedback) {
	c := s.onEvent(now, id)
	if c == nil || !c.hasTurn() {
		if !f.Rejected || f.Scope != AllTenants {
			return
		}
		c = &call{chosen: &option{}}
	}
	if f.Scope == OnlyLevels {
		s.followLevels(now, c, f.Levels)
		return
	}
	c.rejected = f.Rejected || f.Failed
	defer s.pauses.endProbe(c)
	switch {
	case f.Scope == OwnCall, f.Rejected && !f.Failed && c.exceedsLimit(f.Levels):
		return
	case !c.rejected:
		s.pauses.onSuccess(now, c)
		c.tenant.countSuccess(now)
	default:
		s.keepUntil = after(now, retention)
		pausesAll := s.pauses.onRejection(now, c, f, s.sequence)
		hasHeaders := slices.ContainsFunc(f.Levels, func(l Level) bool { return l.hasLimit() || l.hasRemaining() })
		if !f.Failed && !hasHeaders && (pausesAll || s.queue.isDominant(now, c.tenant)) {
			s.cutLimits(now, c, f.Cause)
		}
	}
	s.followLevels(now, c, f.Levels)
}

// exceedsLimit reports whether c alone exceeds a known or reported limit of its upstream.
func (c *call) exceedsLimit(levels []Level) bool {
	return c.isOversized(c.chosen) || c.chosen.Name != "" && slices.ContainsFunc(c.chosen.Demands, func(i int) bool {
		return i < len(levels) && levels[i].hasLimit() && c.parts[i].expected > levels[i].Limit
	})
}

func (s *Scheduler) cutLimits(now bucket.Instant, c *call, cause string) {
	for _, i := range c.chosen.Demands {
		if b := c.parts[i].limitState; learns(&c.Demands[i]) {
			before := b.learner.Learned
			b.learner.slowDown(now, c.turn, s.sequence)
			s.reportLimit(b, before, cause+" without rate limit headers")
		}
	}
}

func (s *Scheduler) followLevels(now bucket.Instant, c *call, levels []Level) {
	for _, i := range c.chosen.Demands {
		d, p := &c.Demands[i], &c.parts[i]
		l := &p.limitState.learner
		before := l.Learned
		if !learns(d) || i >= len(levels) || !l.read(now, c.turn, levels[i]) {
			continue
		}
		s.reportLimit(p.limitState, before, "rate limit headers")
		if gap := l.correct(d.Limit, p, levels[i]); gap > 0 {
			r := c.request(i)
			r.Cost, r.Served = gap, true
			s.effects.Charges = append(s.effects.Charges, r)
			p.limitState.reading.pending += float64(gap)
		}
	}
}

func (s *Scheduler) relaxLimit(now bucket.Instant, b *limitState) {
	before := b.learner.Learned
	b.learner.relax(now, b.latest.Limit.Per)
	s.reportLimit(b, before, "no recent sign of a lower limit")
}

// reportLimit adds a Change if b's limit has fallen, or is back at its configured value.
func (s *Scheduler) reportLimit(b *limitState, before Learned, cause string) {
	if before == b.learner.Learned {
		return
	}
	old, current := before.apply(b.latest.Limit), b.limit(&b.latest)
	change := Change{Kind: LimitLowered, Name: b.latest.Name, Cause: cause, Limit: current}
	switch {
	case old == current, b.reported == current:
		return
	case current == b.latest.Limit:
		change.Kind = LimitRestored
	case before.Cut > b.learner.Cut || !current.IsStricter(old):
		return
	}
	b.reported = current
	s.effects.Changes = append(s.effects.Changes, change)
}

func learns(d *Demand) bool {
	return d.Learn && d.Limit.Window != bucket.Concurrency && d.Limit.Burst > 0
}

func (l Level) hasLimit() bool { return l.HasLimit && l.Limit > 0 }
func (l Level) hasRemaining() bool {
	return l.HasRemaining && l.Remaining >= 0 && (!l.HasLimit || l.Limit != 0)
}

// A learner follows one limit of the upstream.
type learner struct {
	Learned
	informed   bool // by feedback or a predecessor, so what nodes remember is older
	hasHeaders bool
	readAt     bucket.Instant // of the latest headers
	cutAt      bucket.Instant // of the latest change of Cut
	newest     uint64         // the latest turn whose headers were read
	covered    uint64         // the last turn that was under way at the latest cut
	charged    int64          // the sum of all corrections; only differences matter, so it may wrap
}

// inherit adopts what an earlier Scheduler has learned.
func (l *learner) inherit(now bucket.Instant, from Learned) {
	if !l.informed && from != (Learned{}) && from.Amount >= 0 && from.Cut >= 0 {
		from.Cut = min(from.Cut, maxCut)
		l.Learned, l.informed, l.readAt, l.cutAt = from, true, now, now
	}
}

// slowDown lowers the rate, once for all calls under way. An upstream that usually sends headers
// rejected for another reason.
func (l *learner) slowDown(now bucket.Instant, turn, lastTurn uint64) {
	if turn > l.covered && !l.hasHeaders {
		l.Cut, l.cutAt, l.covered, l.informed = min(1-decrease*(1-l.Cut), maxCut), now, lastTurn, true
	}
}

// relax moves back toward the configured limit. It needs no responses, because a limit that is too low prevents them.
func (l *learner) relax(now bucket.Instant, period time.Duration) {
	if now.Sub(l.readAt) >= retention {
		l.Amount, l.hasHeaders = 0, false
	}
	every := min(max(period/3, minIncreaseEvery), maxIncreaseEvery)
	for l.Cut > 0 && now.Sub(l.cutAt) >= every {
		l.Cut, l.cutAt = max(1-increase*(1-l.Cut), 0), after(l.cutAt, every)
	}
}

// read takes the amount from the headers of a turn, and reports whether they are the newest.
func (l *learner) read(now bucket.Instant, turn uint64, theirs Level) bool {
	if turn <= l.newest || !theirs.hasLimit() && !theirs.hasRemaining() {
		return false
	}
	l.newest, l.readAt, l.hasHeaders, l.informed = turn, now, true, true
	if theirs.hasLimit() {
		l.Learned = Learned{Amount: theirs.Limit}
	}
	return true
}

// correct returns the tokens to charge so that the bucket is no fuller than the upstream's.
func (l *learner) correct(configured bucket.Limit, p *demandState, theirs Level) int64 {
	if !p.hasLeft || !theirs.hasRemaining() {
		return 0
	}
	current := l.apply(configured)
	ours := max(p.left+current.Burst-p.limit.Burst, 0)
	// A burst below the amount is a safety margin. More than one burst of it would stall calls for
	// which there is ample room.
	var margin int64
	if theirs.hasLimit() {
		margin = min(max(current.Tokens-current.Burst, 0), current.Burst)
	}
	gap := max(max(ours+margin-theirs.Remaining, 0)-(l.charged-p.charged), 0)
	l.charged += gap
	return gap
}

// apply returns the configured limit, lowered to the learned amount and rate.
func (l Learned) apply(configured bucket.Limit) bucket.Limit {
	scale := func(n int64, by float64) int64 { return min(max(int64(math.Round(float64(n)*by)), 1), n) }
	lower := configured
	if amount, _, _ := configured.Supply(); l.Amount > 0 && l.Amount < amount {
		lower.Tokens, lower.Burst = min(lower.Tokens, l.Amount), scale(lower.Burst, float64(l.Amount)/float64(amount))
	}
	if keep := 1 - l.Cut; keep < 1 && (lower.Tokens > 0 || lower.Window == bucket.Fixed || lower.Window == bucket.Sliding) {
		lower.Burst = scale(lower.Burst, keep) // or the rest of the burst would cause cut after cut
		if float64(lower.Tokens)*keep >= 10 {
			lower.Tokens = scale(lower.Tokens, keep)
		} else if lower.Tokens > 0 { // whole tokens are too coarse
			lower.Per = max(duration(float64(lower.Per)/keep).Round(time.Millisecond), lower.Per)
		}
	}
	if lower == configured || lower.Validate() != nil {
		return configured
	}
	return lower
}
