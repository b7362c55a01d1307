package store

import (
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A partition is unknown while it lacks spend that may still be recovered from disk or after a
// network partition. Its quotas continue from the known spend, and Restore adds the rest (see
// branch.go). The Loss is stored in internal records.

const unknownRetryAfter = 10 * time.Second

// A Loss is the caller's version of the missing buckets: a Term, and a Round that orders versions
// within it. Both numbers must be below MaxQuota, and Term at least 1. Each merges by maximum.
type Loss struct{ Term, Round uint64 }

// SetUnknown marks a partition as cold (its buckets are lost: see SetCold) and unknown. Quota and
// window requests with ColdStart Empty, and requests with AwaitsCopies, are rejected as Undecided
// (the key may be within its limit) until the lost state would have expired or SetKnown is called:
// see Recovery. Unlike in a merely cold partition, they leave the bucket unchanged. It may return
// ErrFull.
func (s *Store) SetUnknown(now bucket.Instant, part int, loss Loss) error {
	s.SetCold(part, now, true)
	return s.Replace(now, part, encodeLoss(loss))
}

// SetKnown removes the marks of SetUnknown and SetCold. The buckets of partition part stay as they are.
func (s *Store) SetKnown(part int) {
	if !s.table.hasPartition(part) {
		return
	}
	s.SetCold(part, 0, false)
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, key := range [...]string{lossTermKey, lossRoundKey, outdatedKey} {
		if r := s.table.find(part, key); r != nil {
			s.resetRecord(part, r)
		}
	}
}

// Unknown returns the argument of SetUnknown, and reports whether partition part is unknown.
func (s *Store) Unknown(part int) (loss Loss, is bool) {
	if !s.table.hasPartition(part) || !s.cold.has(part) {
		return loss, false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	loss = s.lossOf(part)
	return loss, loss.Term > 0
}

// LossIn returns the Loss in exported states, or the zero Loss.
func LossIn(states []State) (loss Loss) { return decodeMetadata(states...).loss }

// UnknownPartitions returns the unknown partitions that s decides on, in ascending order. It omits
// those whose loss has been accepted (written off): see Recovery.
func (s *Store) UnknownPartitions() []int {
	s.cold.mu.Lock()
	parts := slices.Sorted(maps.Keys(s.cold.since))
	s.cold.mu.Unlock()
	return slices.DeleteFunc(parts, func(part int) bool { return !lacksSpend(s, part) || !s.Held(part) })
}

// lacksSpend reports whether a partition is unknown, and not written off.
func lacksSpend(s *Store, part int) bool {
	since, isCold := s.cold.get(part)
	if !isCold {
		return false
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	return s.cold.lacksSpend(s, part, since)
}

// The methods below require the shard lock.

// lossOf returns the Loss from SetUnknown, or zero.
func (s *Store) lossOf(part int) Loss {
	number := func(key string) uint64 {
		if r := s.table.find(part, key); r != nil {
			return uint64(r.bucket.Debt())
		}
		return 0
	}
	return Loss{Term: number(lossTermKey), Round: number(lossRoundKey)}
}

func (s *Store) mayBeUnknown(r *bucket.Request) bool {
	return s.cold.hasAny.Load() && (r.ColdStart == bucket.Empty || r.AwaitsCopies || s.cold.mayAwait(r))
}

// rejectUnknown sets *d and returns true if r's spend is unknown.
func (s *Store) rejectUnknown(now bucket.Instant, part int, p *bucket.Plan, r *bucket.Request, d *bucket.Decision) bool {
	if !r.AwaitsCopies && (r.ColdStart != bucket.Empty || !hasPeriod(p)) {
		return false
	}
	since, cold := s.cold.get(part)
	if !cold || !isStillMissed(now, since, p) || !s.cold.lacksSpend(s, part, since) {
		return false
	}
	if r.AwaitsCopies && s.cold.recovery.Load().WritesOff { // without disks, the wait ends after RecoveryWait
		return false
	}
	*d = bucket.Decision{Degraded: true, Undecided: true, Source: bucket.FromDegraded, RetryAfter: unknownRetryAfter}
	return true
}

// isStillMissed reports whether a quota, window or ban that was lost at since could still deny a request.
func isStillMissed(now, since bucket.Instant, p *bucket.Plan) bool {
	ban := p.Limit().Ban
	return now.Sub(since) < ban.Max || (hasPeriod(p) || ban.Max > 0) && p.EmptyAt(now, since) != bucket.Bucket{}
}
