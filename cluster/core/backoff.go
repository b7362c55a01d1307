package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A member that is short of processor time answers late or not at all. A retry at a fixed interval would add to its work, so
// retries slow down with their failures. Any good news ends the wait: an answer, a new view, or the return of a majority.

// maxDoublings limits the wait before a retry to Config.Retry << maxDoublings.
const maxDoublings = 4

// A backoff records how well a member has answered lately.
type backoff struct {
	failures int            // how often in a row handoffs, replicas or releases got no answer; messages under way together count once
	failedAt bucket.Instant // when the last of these failures became known
	trip     time.Duration  // how long the last answer took
}

// backOff records whether m has answered o, and sets the time at which m gets the next message from a queue.
func (m *member) backOff(now bucket.Instant, o Out, isAnswered bool, config *Config) {
	b, kind := &m.backoff, o.Msg.Kind
	switch {
	case isAnswered:
		b.trip = min(now.Sub(o.Sent), config.Call)
		if b.failures > 0 && o.Sent >= b.failedAt {
			b.failures, m.resumeAt = 0, min(m.resumeAt, b.failedAt+bucket.Instant(config.Retry))
		}
	case kind == Handoff, kind == Replicate, kind == Release:
		if b.failures == 0 || o.Sent > b.failedAt && o.Sent >= m.resumeAt {
			b.failures, b.failedAt = min(b.failures+1, maxDoublings+1), now
			m.resumeAt = now + bucket.Instant(config.Retry<<(b.failures-1))
		}
	}
}

// lateness returns how much longer than usual this node waits for a handoff that the member has promised. Another claim would make
// the member send the parcels under way again.
func (b *backoff) lateness() bucket.Instant { return bucket.Instant(maxBulk * b.trip) }

// isFailing reports whether m has lost a message, and a retry too.
func (m *member) isFailing() bool { return m.backoff.failures > 1 }

// probeChanges is how many changes a Tick takes from the store while no member confirms any.
const probeChanges = 64

// changesToTake returns how many changes this Tick takes from the store. If they would all be put back, it takes only a few.
func (n *Core) changesToTake() int {
	mayConfirm := func(m *member) bool { return m == nil || !m.isBusy() && !m.isFailing() }
	if len(n.rings.heirMembers) == 0 || slices.ContainsFunc(n.rings.heirMembers, mayConfirm) {
		return maxChanges
	}
	for p := range n.parts {
		if m := n.parts[p].formerHeir; m != nil && mayConfirm(m) {
			return maxChanges
		}
	}
	return probeChanges
}

// A stall is a series of rounds of claims without a result. The zero value has no rounds.
type stall struct {
	isOn   bool
	since  bucket.Instant // when the first of these rounds ended
	sentAt bucket.Instant // when the last round began
}

// delayClaims puts off the next round, after one that could start no orphan. The pause is at least as long as that round took,
// except after the first one: lost messages may be its only cause, and requests have already waited for their timeouts.
// A takeover may have to wait for the views of others and for a fence, so the pause grows further only after two fences.
func (s *stall) delayClaims(now bucket.Instant, c *claim, config *Config) {
	took := now.Sub(s.sentAt)
	if !s.isOn {
		s.isOn, s.since, took = true, now, 0
	}
	pause := max(took, (now.Sub(s.since)-2*config.Fence)/4)
	next := now + bucket.Instant(min(pause, config.Retry<<(maxDoublings-1)))
	c.claimAt, c.recheckAt = max(c.claimAt, next), max(c.recheckAt, next)
}
