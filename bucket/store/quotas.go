package store

import (
	"errors"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// Refill soon makes up for an evicted rate bucket, but an evicted quota stays wrong until its
// period ends. So they are evicted separately: see Config.MaxKeys.

const (
	// quotaWindow is the shortest Fixed window that counts as a quota. Sliding windows always
	// count, because their users need an exact bound.
	quotaWindow = time.Hour

	// 1/rateShare of MaxKeys is closed to quotas, so they never crowd out rate buckets and an
	// eviction sample finds one.
	rateShare = 16

	// A limit whose quotas cannot be evicted gets no new keys once it has keysPerFree times the
	// remaining room, so that a flood under some limits always leaves room for the others.
	keysPerFree = 15
)

var errQuotaRoom = errors.New("no room for a new key under a quota")

// isQuota reports whether a bucket is evicted as a quota.
func isQuota(l bucket.Limit, key string) bool {
	return l.Tokens == 0 && l.Window != bucket.Concurrency && (l.Window != bucket.Fixed || l.Per >= quotaWindow) &&
		kindOf(key).rules().evict == evictByLimit
}

// checkNewQuota is checkQuotaRoom for a key that may exist. It requires the shard lock.
func (s *Store) checkNewQuota(part int, number planNumber, key string) error {
	if err := s.capacity.checkQuotaRoom(number, key); err != nil && s.table.find(part, key) == nil {
		return err
	}
	return nil
}

// checkQuotaRoom also records the durability with which tx uses its limits.
func (tx *txn) checkQuotaRoom() error {
	added, isOverShare := int64(0), false
	for i := range tx.work {
		w := &tx.work[i]
		item := &tx.items[w.item]
		isNewQuota := w.isNew() && isQuota(item.Request.Limit, item.Request.Key)
		if isNewQuota {
			added++
			isOverShare = isOverShare || tx.s.capacity.isOverShare(item.plan, item.Request)
		}
		if isNewQuota || item.Request.Durability == bucket.Sync {
			tx.s.plans.markUse(item.plan, item.Request.Durability)
		}
	}
	switch {
	case added > tx.s.capacity.maxQuotas():
		return tx.s.capacity.errNoRoom()
	case !tx.s.capacity.hasQuotaRoom(added):
		tx.hasAskedForRoom = true
		return errQuotaRoom
	case isOverShare && !tx.hasAskedForRoom: // it may still take the place of an evictable quota
		tx.hasAskedForRoom = true
		return errQuotaRoom
	}
	return nil
}

func (tx *txn) reportRejectedQuota() {
	for i := range tx.work {
		if item := &tx.items[tx.work[i].item]; tx.work[i].isNew() && isQuota(item.Request.Limit, item.Request.Key) {
			tx.s.onQuotaRejected(tx.s.plans.at(item.plan).Limit())
			return
		}
	}
}

// A planUse is a bit set of the durabilities that have used a plan. Imports carry no durability and
// set none.
type planUse = uint32

const (
	usedSync  planUse = 1 << iota
	usedAsync         // by another request that may have added a key
)

func (ps *plans) markUse(i planNumber, d bucket.Durability) {
	bit := usedAsync
	if d == bucket.Sync {
		bit = usedSync
	}
	if use := &ps.page(i).use[i%plansPerPage]; use.Load()&bit == 0 {
		use.Or(bit)
	}
}

// mayEvictQuota reports whether a quota with spend is evictable. A request can be rejected instead,
// so it evicts only under limits known not to be Sync. An import loses one of two quotas anyway.
func (ps *plans) mayEvictQuota(number planNumber, isImport bool) bool {
	use := ps.page(number).use[number%plansPerPage].Load()
	return use == usedAsync || isImport && use == 0
}

// recordDropped reports a quota with spend that did not fit, and returns err.
func (s *Store) recordDropped(st *State, err error) error {
	if errors.Is(err, bucket.ErrFull) && st.Debt > 0 && isQuota(st.Limit, st.Key) {
		l := st.Limit
		l.Zone = strings.Clone(l.Zone)
		s.onQuotaDropped(l)
	}
	return err
}

func orNoop(f func(bucket.Limit)) func(bucket.Limit) {
	if f == nil {
		return func(bucket.Limit) {}
	}
	return f
}
