package bucket

import (
	"errors"
	"strings"
	"time"
)

// Refill soon makes up for the eviction of a rate. An evicted quota stays wrong until its period ends. So a Store
// makes room for the two separately: see StoreConfig.MaxKeys.

const (
	// quotaWindow is the shortest Fixed window that counts as a quota. Sliding windows always count, because their users need an exact bound.
	quotaWindow = time.Hour

	// One in rateShare of MaxKeys is not available to quotas. So quotas never keep out the rates of their own callers,
	// and an eviction finds a rate among a few dozen buckets.
	rateShare = 16
)

// errQuotaRoom means that a call would add a quota, and the Store has as many as it may.
var errQuotaRoom = errors.New("no room for a new key under a quota")

// isQuota reports whether the bucket of key under l counts as a quota for eviction. Bookkeeping does not, because its
// owners notice a loss.
func isQuota(l Limit, key string) bool {
	return l.Tokens == 0 && l.Window != Concurrency && (l.Window != Fixed || l.Per >= quotaWindow) && !IsBookkeeping(key) && !isClosing(key)
}

// checkNewQuota is checkQuotaRoom for a key that may have a record in partition part. The caller has locked the shard.
func (s *Store) checkNewQuota(part int, number planNumber, key string) error {
	if err := s.capacity.checkQuotaRoom(number, key); err != nil && s.table.find(part, key) == nil {
		return err
	}
	return nil
}

// checkQuotaRoom returns errQuotaRoom if the new quotas of g do not fit. It records how their limits are used.
func (g *group) checkQuotaRoom() error {
	added := int64(0)
	for i := range g.work {
		w := &g.work[i]
		item := &g.items[w.item]
		isNewQuota := w.isNew() && isQuota(item.Request.Limit, item.Request.Key)
		if isNewQuota {
			added++
		}
		if isNewQuota || item.Request.Durability == Sync {
			g.s.plans.markUse(item.plan, item.Request.Durability)
		}
	}
	switch {
	case added > g.s.capacity.maxQuotas():
		return g.s.capacity.errNoRoom()
	case !g.s.capacity.hasQuotaRoom(added):
		return errQuotaRoom
	}
	return nil
}

// recordRefused reports the first new quota of g, for which no room could be made.
func (g *group) recordRefused() {
	for i := range g.work {
		if item := &g.items[g.work[i].item]; g.work[i].isNew() && isQuota(item.Request.Limit, item.Request.Key) {
			g.s.onQuotaRefused(g.s.plans.at(item.plan).Limit())
			return
		}
	}
}

// A planUse has a bit for each kind of request that has used a plan in this Store. A State has no durability, so a plan
// that only imports have used has no bit.
type planUse = uint32

const (
	usedSync  planUse = 1 << iota // by a request with the Durability Sync
	usedAsync                     // by another request that may have added a key
)

// markUse records that a request with the Durability d has used the plan with number i.
func (ps *plans) markUse(i planNumber, d Durability) {
	bit := usedAsync
	if d == Sync {
		bit = usedSync
	}
	if use := &ps.page(i).use[i%pagePlans]; use.Load()&bit == 0 {
		use.Or(bit)
	}
}

// mayEvictQuota reports whether a quota with spending under the plan with that number may make room for another key. A
// request can be refused instead, so it evicts only under limits that are known to need no Sync. An import loses one of
// two quotas anyway.
func (ps *plans) mayEvictQuota(number planNumber, isImport bool) bool {
	use := ps.page(number).use[number%pagePlans].Load()
	return use == usedAsync || isImport && use == 0
}

// recordDropped reports the loss of st if it is a quota with spending, and err means that it did not fit. It returns err.
func (s *Store) recordDropped(st *State, err error) error {
	if errors.Is(err, ErrFull) && st.Debt > 0 && isQuota(st.Limit, st.Key) {
		l := st.Limit
		l.Zone = strings.Clone(l.Zone)
		s.onQuotaDropped(l)
	}
	return err
}

// orIgnore returns f, or a function that does nothing if f is nil.
func orIgnore(f func(Limit)) func(Limit) {
	if f == nil {
		return func(Limit) {}
	}
	return f
}
