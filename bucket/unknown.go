package bucket

import (
	"maps"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A partition is unknown while it lacks spending that may still return from a disk or from behind a network cut. Its quotas go on
// from whatever is known, in a new branch, and Restore adds what returns. The Loss is stored in records like those of branches.

// unknownRetry is the RetryAfter of a request that is refused because its spending is unknown.
const unknownRetry = 10 * time.Second

// A Loss is the caller's version of the buckets that an unknown partition lacks. The numbers must be less than MaxQuota, and Term
// at least 1. If two copies of the partition are merged, the larger one of each number counts.
type Loss struct{ Term, Round uint64 }

// SetUnknown marks partition part as cold and unknown. Requests for quotas and windows with the ColdStart Empty are then refused as
// Undecided, until the window of the loss ends or SetKnown is called. Unlike in a partition that is only cold, they leave no debt.
// The error is ErrFull if there is no room.
func (s *Store) SetUnknown(now Instant, part int, loss Loss) error {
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
	for _, key := range [...]string{lossTermKey, lossRoundKey} {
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

// LossIn returns the Loss in the exported states of an unknown partition. It returns the zero Loss if they have none.
func LossIn(states []State) (loss Loss) { return decodeMetadata(states...).loss }

// UnknownPartitions returns the unknown partitions that s decides on, in ascending order.
func (s *Store) UnknownPartitions() []int {
	s.cold.mu.Lock()
	parts := slices.Sorted(maps.Keys(s.cold.since))
	s.cold.mu.Unlock()
	return slices.DeleteFunc(parts, func(part int) bool {
		_, is := s.Unknown(part)
		return !is || !s.Held(part)
	})
}

// The caller of each method below has locked the shard.

// mayBeUnknown is a quick test before refuseUnknown.
func (s *Store) mayBeUnknown(r *Request) bool { return r.ColdStart == Empty && s.cold.some.Load() }

// refuseUnknown reports whether r, under p, has to be refused because its spending is unknown. If so, it sets *d.
func (s *Store) refuseUnknown(now Instant, part int, p *limit.Plan, r *Request, d *Decision) bool {
	if !s.mayBeUnknown(r) || r.Cost == 0 || !hasPeriod(p) {
		return false
	}
	since, cold := s.cold.get(part)
	if !cold || p.EmptyAt(now, since) == (limit.Bucket{}) || s.lossOf(part).Term == 0 {
		return false
	}
	*d = Decision{Degraded: true, Undecided: true, Source: FromDegraded, RetryAfter: unknownRetry}
	return true
}
