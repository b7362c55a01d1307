package denials

import (
	"context"
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/wait"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/ring"
)

// Repeat denies r, whose key has the hash h, if a cached denial applies to it.
//
// If the denial has expired, Repeat may wait for PeerWait, but not beyond the deadline. One caller waits until the denial has surely
// expired, and gets the denial in the result turn. That caller asks the holder again, and passes the denial to OnAnswer, whatever
// the answer is. The other callers wait for that answer. If hasTurn is true, Repeat does not wait.
func (d *Cache) Repeat(ctx context.Context, h uint64, r *bucket.Request, end bucket.Instant, hasTurn bool) (dec bucket.Decision, isDenied bool, turn *Denial) {
	if r.Cost == 0 || r.ID != "" {
		return dec, false, nil
	}
	for e := d.Find(h, r); e != nil; e = d.Find(h, r) {
		now := d.Now()
		end = min(end, now+bucket.Instant(d.PeerWait))
		if !d.isCurrent(now, e) {
			break
		}
		if now < e.until {
			d.countRepeated(r.Key)
			return e.decisionOn(now, r), true, nil
		}
		if hasTurn || now >= end {
			break
		}
		if e.turns.Add(-1) >= 0 {
			_ = wait.Sleep(ctx, min(e.sure, end).Sub(now)) // if ctx has ended, the ask will return its error
			return dec, false, e
		}
		e.waiting.Add(1)
		if !e.awaitRenewal(ctx, end.Sub(now)) {
			break // no answer came in time, so this caller asks the holder itself
		}
		if e.next != nil && e.next.covers(r) {
			d.countRepeated(r.Key) // the holder denied it while r waited
			return e.next.decisionOn(d.Now(), r), true, nil
		}
	}
	return dec, false, nil
}

// countRepeated counts a check of key that a cached denial has denied.
func (d *Cache) countRepeated(key string) {
	if d.repeated.Add(1)%telemetry.SampleEvery == 0 {
		d.Hot.AddDenied(key)
	}
}

// decisionOn returns the denial of r at now, with the times of e adjusted.
func (e *Denial) decisionOn(now bucket.Instant, r *bucket.Request) bucket.Decision {
	dec := e.decision
	passed := max(now.Sub(e.made), 0)
	if more := r.Limit.Refill(r.Cost - e.cost); dec.RetryAfter != bucket.Never && more != bucket.Never {
		dec.RetryAfter = max(dec.RetryAfter-passed+more, 1)
	}
	if r.Limit.Queue > 0 && !dec.Banned && dec.RetryAfter < bucket.Never-e.maxDelay {
		delay := dec.RetryAfter + e.maxDelay // until the turn that r would get
		dec.RetryAfter, dec.TooLate = delay-LongestDelay(r), r.HasMaxDelay && delay > r.MaxDelay
	}
	if dec.ResetAfter != bucket.Never {
		dec.ResetAfter = max(dec.ResetAfter-passed, dec.RetryAfter)
	}
	dec.Source = bucket.FromDenial
	return dec
}

// awaitRenewal waits until the holder has answered again, or the given time has passed. It reports whether there is an
// answer.
func (e *Denial) awaitRenewal(ctx context.Context, most time.Duration) bool {
	timer := time.NewTimer(most)
	defer timer.Stop()
	select {
	case <-e.renewed:
		return true
	case <-timer.C:
	case <-ctx.Done():
	}
	return false
}

// OnAnswer records the holder's answer to an ask for key. The argument sent is when the holder was asked. The argument next is
// the new denial to cache, or nil. The argument turn is the expired denial that gave the caller its turn to ask, or nil. The
// number of tokens left determines how many of the waiting callers may ask next.
func (d *Cache) OnAnswer(h uint64, key string, sent bucket.Instant, turn, next *Denial, left int64) {
	keep := next
	if now := d.Now(); next != nil && next.until <= now && next.limit.Refill(next.cost) < now.Sub(sent) {
		keep = nil // tokens come faster than answers, so let all callers ask
	}
	if turn == nil || !turn.hasAnswer.CompareAndSwap(false, true) {
		if keep != nil {
			d.put(h, key, keep, nil, sent)
		}
		return
	}
	turn.next = next
	if next == nil && turn.cost > 0 && !turn.limit.HasBan() && left/turn.cost <= turn.waiting.Load() { // the tokens are not enough for all waiting callers, so only some may ask next
		keep = turn.withTurns(max(left/turn.cost, 1))
	}
	d.put(h, key, keep, turn, sent)
	close(turn.renewed)
}

// withTurns returns a denial that replaces e, which has expired. It lets the given number of callers ask the holder.
func (e *Denial) withTurns(turns int64) *Denial {
	f := &Denial{
		key: e.key, limit: e.limit, cost: e.cost, part: e.part, holder: e.holder, from: e.from, term: e.term, table: e.table,
		made: e.made, until: e.until, maxDelay: e.maxDelay, decision: e.decision, renewed: make(chan struct{}),
	}
	f.turns.Store(turns)
	return f
}

// RepeatAny denies reqs if a cached denial applies to one of them. The decisions on the others are then Allowed, as no holder is
// asked. If no denial applies, the caller may get the turn to ask a holder again, as in Repeat. It never takes a second
// turn, because callers with turns for several keys could wait for each other.
func (d *Cache) RepeatAny(ctx context.Context, reqs []bucket.Request, end bucket.Instant) (ds bucket.Decisions, turn *Denial) {
	v := d.View()
	for i := range reqs {
		h := ring.Hash(reqs[i].Key)
		if v == nil || d.Routes.Holds(v.Table.Partition(h)) {
			continue
		}
		dec, isDenied, mine := d.Repeat(ctx, h, &reqs[i], end, turn != nil)
		if mine != nil {
			turn = mine
		}
		if !isDenied {
			continue
		}
		d.PassTurn(turn)
		ds = make(bucket.Decisions, len(reqs))
		for k := range ds {
			ds[k].Allowed = true
		}
		ds[i] = dec
		return ds, nil
	}
	return nil, turn
}

// PassTurn ends the turn of a caller that will not ask, so that the next waiting caller can. turn may be nil.
func (d *Cache) PassTurn(turn *Denial) {
	if turn != nil {
		d.OnAnswer(ring.Hash(turn.key), turn.key, d.Now(), turn, nil, 0)
	}
}

// ReleaseTurn ends the turn of a caller that has got no decision from the holder. All waiting callers may then ask at once: one by
// one, each would wait for the same answer. turn may be nil.
func (d *Cache) ReleaseTurn(turn *Denial) {
	if turn != nil {
		d.OnAnswer(ring.Hash(turn.key), turn.key, d.Now(), turn, nil, math.MaxInt64)
	}
}
