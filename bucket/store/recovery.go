package store

import (
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A partition is unknown if some of its spend is missing (see unknown.go). Those buckets may be on
// a node that is only slow. This file decides which requests wait for them, and when they are given
// up as lost (written off).

// RecoveryWait is how long after a loss strict requests wait for buckets that may return. A strict
// request is Sync, or has AwaitsCopies or OnLost Deny.
const RecoveryWait = time.Minute

// errAwaited makes the caller retry, and apply OnLost meanwhile.
var errAwaited = fmt.Errorf("%w: its buckets are on nodes that may return", ErrMoved)

// A Recovery is the policy for the missing buckets of unknown partitions. With the zero value, no
// request waits and nothing is written off.
type Recovery struct {
	// MayReturn means that buckets lost at or after Since may be on silent nodes. Strict requests for
	// their partitions get an error that wraps ErrMoved, for at most RecoveryWait.
	MayReturn bool
	Since     bucket.Instant

	// WritesOff means that other lost buckets cannot return. Their partitions then behave as merely
	// cold, where keys restart full or empty by their ColdStart, unless they include an outdated
	// copy: see MarkOutdated.
	WritesOff bool
}

func (r *Recovery) mayReturn(lostAt bucket.Instant) bool { return r.MayReturn && lostAt >= r.Since }

// SetRecovery replaces the Recovery of s. It is safe for concurrent use, and cheap.
func SetRecovery(s *Store, r Recovery) {
	if *s.cold.recovery.Load() != r {
		s.cold.recovery.Store(new(r))
	}
}

// MarkOutdated returns the states of a copy that is older than a lost one, with a mark if it has
// quotas or fixed windows. These would exempt their keys from a cold start, so a partition with the
// mark is not written off. SetKnown removes it.
func MarkOutdated(states []State) []State {
	if !slices.ContainsFunc(states, func(st State) bool { return st.Debt > 0 && hasAccount(&st) }) {
		return states
	}
	return append(states, numberState(outdatedKey, 1))
}

func isStrict(r *bucket.Request) bool {
	return r.Durability == bucket.Sync || r.AwaitsCopies || r.OnLost == bucket.Deny
}

// mayAwait is a lock-free filter for awaits.
func (c *coldMarks) mayAwait(r *bucket.Request) bool {
	return c.recovery.Load().MayReturn && isStrict(r)
}

// The methods below require the shard lock.

// awaits reports whether r must wait for the partition's missing buckets.
func (c *coldMarks) awaits(now bucket.Instant, s *Store, part int, r *bucket.Request) bool {
	if !c.hasAny.Load() || !c.mayAwait(r) {
		return false
	}
	since, isCold := c.get(part)
	return isCold && now.Sub(since) < RecoveryWait && c.recovery.Load().mayReturn(since) && s.lossOf(part).Term > 0
}

// lacksSpend reports whether a partition that is cold since the given time is unknown, and not
// written off.
func (c *coldMarks) lacksSpend(s *Store, part int, since bucket.Instant) bool {
	return c.staysUnknown(s, part) || c.recovery.Load().mayReturn(since) && s.lossOf(part).Term > 0
}

// staysUnknown reports whether a partition is unknown, and cannot be written off. Only then may a
// quota with ColdStart Empty start from its known spend, because a write-off empties no existing bucket.
func (c *coldMarks) staysUnknown(s *Store, part int) bool {
	if s.lossOf(part).Term == 0 {
		return false
	}
	mark := s.table.find(part, outdatedKey)
	return !c.recovery.Load().WritesOff || mark != nil && mark.bucket != bucket.Bucket{}
}
