package store

import (
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/internal/steps"
)

// After a cold start, a failover that lost a partition's buckets, keys with ColdStart Empty are
// assumed to have spent everything. This file reverses that assumption.

// An assumedTable tracks how much of each debt a cold start (see SetCold) merely assumed, so it can
// be dropped when the lost buckets return. Each amount is a bucket that refills and expires with its
// record.
type assumedTable struct {
	table   *table
	plans   *plans
	byShard []map[shardKey]bucket.Bucket // guarded by the shard's mu
}

// DropAssumed removes assumed debt that the partition's current SetCold mark does not imply. Real
// spend stays. Call it after clearing the mark, or importing into a held partition.
func (s *Store) DropAssumed(now bucket.Instant, part int) {
	if !s.table.hasPartition(part) {
		return
	}
	i, sh := s.table.shardIndex(part), s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	assumed := &s.extras.assumed
	if assumed.byShard[i] == nil {
		return
	}
	for _, r := range sh.recordsOf(s.table.numberOf(part), s.table.width) {
		s.extras.refresh(now, i, r)
		plan := s.plans.at(r.plan())
		implied := s.newBucket(now, part, plan, bucket.Empty)
		excess := assumed.owed(now, i, r) - implied.Owed(now, plan)
		if excess <= 0 {
			continue
		}
		if plan.Slides() {
			s.extras.steps.lower(now, i, r, func(log *steps.Log) { log.Give(excess, true) })
		} else {
			r.bucket.Credit(now, plan, excess)
		}
		assumed.set(i, r, implied)
		s.refunds.recordLowered(i, r, excess)
		s.extras.refresh(now, i, r)
		s.tracker.markChanged(part, r, lowered)
		s.markModified()
	}
}

// The methods below require the shard lock.

// owed returns r's assumed debt, in units.
func (t *assumedTable) owed(now bucket.Instant, i int, r *record) int64 {
	if t.byShard[i] == nil {
		return 0
	}
	b, plan := t.byShard[i][t.table.shardKey(r)], t.plans.at(r.plan())
	return min(b.Owed(now, plan), r.bucket.Owed(now, plan))
}

func (t *assumedTable) set(i int, r *record, b bucket.Bucket) {
	if b == (bucket.Bucket{}) {
		t.drop(i, r)
		return
	}
	if t.byShard[i] == nil {
		t.byShard[i] = make(map[shardKey]bucket.Bucket)
	}
	key := t.table.shardKey(r)
	key.key = strings.Clone(key.key)
	t.byShard[i][key] = b
}

func (t *assumedTable) drop(i int, r *record) {
	if t.byShard[i] == nil {
		return
	}
	delete(t.byShard[i], t.table.shardKey(r))
	if len(t.byShard[i]) == 0 {
		t.byShard[i] = nil
	}
}

func (t *assumedTable) replace(now bucket.Instant, i int, r *record, st *State) {
	t.set(i, r, t.importAmount(now, r, st, min(st.Assumed, st.Debt)))
}

// merge updates r after st was merged into it, keeping the larger real spend. owed and assumed are
// r's values before the merge.
func (t *assumedTable) merge(now bucket.Instant, i int, r *record, st *State, owed, assumed int64) {
	if assumed == 0 && st.Assumed <= 0 {
		t.drop(i, r)
		return
	}
	plan := t.plans.at(r.plan())
	merged := r.bucket.Owed(now, plan)
	units := merged - max(owed-assumed, st.Debt-max(st.Assumed, 0))
	if plan.Slides() { // logs merge as a union, in which the assumed step may already be refunded
		units = min(assumed+merged-owed, max(assumed, st.Assumed))
	}
	if units != assumed || !plan.Slides() {
		t.set(i, r, t.importAmount(now, r, st, units))
	}
}

// importAmount converts an assumed amount from st. In a sliding window it is the oldest step (log
// entry).
func (t *assumedTable) importAmount(now bucket.Instant, r *record, st *State, units int64) bucket.Bucket {
	plan := t.plans.at(r.plan())
	if units <= 0 || !plan.Slides() {
		return plan.Arrive(now, units, st.Left)
	}
	log, err := steps.Decode(st.Steps, now, 0)
	if err != nil || log.Tokens() == 0 {
		return bucket.Bucket{}
	}
	return bucket.SlidingBucket(units, log.Oldest())
}
