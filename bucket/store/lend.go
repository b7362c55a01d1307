package store

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Lending is a borrower's lease request and usage report to the key's holder. Store.Lend fills in
// the response.
type Lending struct {
	// Borrower names the borrower.
	Borrower string

	// Serial increases per borrower, so stale and duplicate Lendings have no effect.
	Serial uint64

	// Kept is the tokens that the borrower keeps, and Returned those it gives back, both 0 or more.
	// It has spent the rest of its lease.
	Kept, Returned int64

	// For is the requested, positive duration, from sending, on the borrower's clock. Lend sets it
	// to the granted one: at most a second, but longer than requested if an earlier Lending
	// requested more.
	For time.Duration

	// Lend sets Leased to the spendable tokens (Kept plus new ones), and SetAside to those that
	// await replication. The borrower gets the latter with its first Lending after Store.Lent.
	Leased, SetAside int64
}

// Lend leases tokens of r's bucket. It records the borrower's spend, grants the tokens set aside
// for it, and sets new ones aside: at least 16 or none, up to 1.5 times r.Cost. These leave the
// bucket immediately, so they can be replicated before use: see Lent. Shares are max-min fair
// (Bertsekas and Gallager, Data Networks, 6.5.2), with local callers as one more borrower of
// unbounded demand.
//
// A key's leases total at most r.Limit.MaxLent. Leases that expired unreturned count until the
// bucket has been full, so leasing never costs more than one second of refill.
//
// A Cost of 0 ends the lease. Otherwise it lasts slightly longer than ln.For, for clock drift, and
// unreturned tokens then count as spent. A stale Lending has no effect and gets Leased -1. If the
// key's limit has changed, Leased and SetAside are 0: the borrower must stop spending, and may return its
// tokens next time.
//
// Only Lendable limits grant leases. Lend returns the resulting level and the errors of Take.
func (s *Store) Lend(now bucket.Instant, part int, r *bucket.Request, ln *Lending) (d bucket.Decision, err error) {
	if !s.table.hasPartition(part) {
		return d, ErrMoved
	}
	number, err := s.plans.acquire(r.Limit)
	if err != nil {
		return d, err
	}
	defer s.plans.release(number)
	if err := bucket.CheckBesidesLimit(r); err != nil {
		return d, err
	}
	err = s.retryWithRoom(now, func() (done bool, err error) { return s.tryLend(now, part, number, r, ln, &d) })
	return d, err
}

// tryLend is one attempt of Lend. It marks the record's debt as lowered, so that the replica
// accepts returned tokens. done is false if a new key does not fit.
func (s *Store) tryLend(now bucket.Instant, part int, number planNumber, r *bucket.Request, ln *Lending, d *bucket.Decision) (done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return false, err
	}
	defer sh.mu.Unlock()
	if s.cold.awaits(now, s, part, r) {
		return false, errAwaited
	}
	tag, i := s.table.tagFor(part, r.Key), s.table.shardIndex(part)
	if sh.find(tag, r.Key) == nil {
		// Keys beyond Config.LimitKeys share a bucket, which grants no leases.
		isShared := s.capacity.limitKeys > 0 && s.capacity.keysOf(s.capacity.limitIDOf(number, r.Key)) >= s.capacity.limitKeys
		if r.Cost == 0 || !r.Limit.Lendable() || isShared {
			return true, nil
		}
	}
	rec := s.findOrAddRecord(now, part, tag, number, r)
	if rec == nil {
		return false, nil
	}
	s.extras.refresh(now, i, rec)
	plan := s.plans.at(rec.plan())
	end := r.Cost == 0 || rec.plan() != number || !r.Limit.Lendable() || s.extras.isBanned(i, rec) // Lend never changes a key's limit
	mayLend := !end && s.extras.hasLeaseRoom()
	if x := s.extras.find(i, rec); x != nil && !plan.Slides() || mayLend {
		x = s.extras.ensure(i, rec)
		isRecalled := r.Cost > 0 && ln.Kept > 0 // the borrower does not know of the end yet, and may still return its tokens
		if !x.leases.settle(now, plan, &rec.bucket, ln, end && !isRecalled) {
			return true, nil
		}
		if !end {
			x.leases.extend(now, plan, &rec.bucket, ln, r.Cost)
		}
		s.tracker.markChanged(part, rec, lowered)
		s.extras.refresh(now, i, rec)
	}
	*d = s.extras.level(now, i, rec)
	return true, nil
}

// Lent records that the tokens set aside for ln are replicated, or that there is no replica. The
// next Lending grants them.
func (s *Store) Lent(part int, key string, ln *Lending) {
	if !s.table.hasPartition(part) {
		return
	}
	sh := s.table.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := s.table.find(part, key)
	if r == nil {
		return
	}
	if x := s.extras.find(s.table.shardIndex(part), r); x != nil {
		x.leases.markReplicated(ln)
	}
}

// Loans are a Store's lease statistics.
type Loans struct {
	Keys   int   // number of keys with leases
	Nodes  int   // leases: one for each node and key
	Tokens int64 // leased or set aside
}

// Loans returns lease statistics. It locks each shard for a few microseconds, so do not call it per check.
func (s *Store) Loans(now bucket.Instant) (all Loans) { return s.extras.leaseStats(now) }
