package core

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Retries back off so that they do not add load to a CPU-starved member. A response, a new view or
// a regained quorum ends the wait.

// maxDoublings caps the backoff at Config.Retry << maxDoublings.
const maxDoublings = 4

// A backoff is the retry state for one member.
type backoff struct {
	failures int            // consecutive lost Handoff, Replicate or Release messages; concurrent ones count once
	failedAt bucket.Instant // when the last failure was detected
	rtt      time.Duration  // of the last response
}

// backOff records the outcome of o, and sets when m's queues may resume.
func (m *member) backOff(now bucket.Instant, o Envelope, isAnswered bool, config *Config) {
	b, kind := &m.backoff, o.Msg.Kind
	switch {
	case isAnswered:
		b.rtt = min(now.Sub(o.Sent), config.GatewayHeartbeat)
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

// extraWait extends the wait for a handoff that the member has agreed to, because claiming again
// would resend in-flight data. It allows one round trip for each of the maxBulk messages that may
// be in flight.
func (b *backoff) extraWait() bucket.Instant { return bucket.Instant(maxBulk * b.rtt) }

// isFailing reports whether both a message and its retry were lost.
func (m *member) isFailing() bool { return m.backoff.failures > 1 }

// probeChanges limits a Tick's changes while no member is acknowledging, since they would only be requeued.
const probeChanges = 64

// changesToTake returns the most changes that this Tick may take for replication.
func (n *Core) changesToTake() int {
	mayConfirm := func(m *member) bool { return m == nil || !m.isBusy() && !m.isFailing() }
	if n.Journal != nil { // it needs every change, whatever the heirs do
		return maxChanges
	}
	if len(n.rings.heirMembers) == 0 || slices.ContainsFunc(n.rings.heirMembers, mayConfirm) {
		return maxChanges
	}
	for p := range n.parts {
		// The former heir acknowledges changes until the new one has a full replica.
		if m := n.parts[p].replication.get().formerHeir; m != nil && mayConfirm(m) {
			return maxChanges
		}
	}
	return probeChanges
}

// A claimBackoff tracks consecutive inconclusive claim rounds, in which this node requests its
// partitions from all members.
type claimBackoff struct {
	isActive bool
	since    bucket.Instant // end of the first round
	sentAt   bucket.Instant // start of the last round
}

// delayClaims postpones the next round by at least the duration of the failed one. The first
// failure is exempt, because it may be mere message loss. The delay grows only after twice
// Config.Fence, since a normal failover waits for views to converge and for fencing.
func (s *claimBackoff) delayClaims(now bucket.Instant, c *claim, config *Config) {
	took := now.Sub(s.sentAt)
	if !s.isActive {
		s.isActive, s.since, took = true, now, 0
	}
	pause := max(took, (now.Sub(s.since)-2*config.Fence)/4)
	next := now + bucket.Instant(min(pause, config.Retry<<(maxDoublings-1)))
	c.claimAt, c.recheckAt = max(c.claimAt, next), max(c.recheckAt, next)
}
