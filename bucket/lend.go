package bucket

import (
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A Lending is a borrower's request for a lease, and its report on the current one. The borrower sends it to the
// holder of the key. Store.Lend fills in the answer.
type Lending struct {
	// To names the borrower.
	To string

	// Serial is larger than in any earlier Lending of the same borrower, so that late and repeated Lendings have no
	// effect.
	Serial uint64

	// Rest is how many of its lent tokens the borrower still has. Back is how many it returns and will not spend. The
	// borrower has spent all others. Both are 0 or more.
	Rest, Back int64

	// For is how long the borrower wants to spend its tokens, by its own clock, starting when it sent the Lending. It
	// is more than 0. Lend sets it to the permitted time, which is a second at most. That time is longer than For if an
	// earlier Lending asked for more.
	For time.Duration

	// Part has no effect.
	//
	// Deprecated: Limit.MaxLent bounds all leases of a key.
	Part int64

	// Grace has no effect.
	//
	// Deprecated: No lease lasts long enough to need it.
	Grace time.Duration

	// Lend sets Held to the number of tokens that the borrower may now spend: Rest plus the new tokens. It sets Next to
	// the number of tokens that are set aside for the borrower. The borrower gets these with its next Lending, if
	// Store.Lent was called by then.
	Held, Next int64
}

// Lend lends tokens of r's bucket to a borrower. It records what the borrower has spent, lends the tokens that were set
// aside for it, and sets new ones aside, up to one and a half times r.Cost. No borrower gets more than its max-min fair
// share (Bertsekas and Gallager, Data Networks, 6.5.2). The holder's own callers count as one more borrower, which
// wants all tokens. Tokens leave the bucket when they are set aside, so that they can be replicated before the borrower
// spends them: see Lent.
//
// All loans of a key together are at most r.Limit.MaxLent. The tokens of leases that were lost count as loans until the
// bucket has been full, so that losses do not add up. So the bucket never lacks more than the refill of one second,
// compared with a bucket that lends nothing.
//
// A Cost of 0 ends the lease. Because clocks differ, the lease lasts a little longer than ln.For on this node's clock.
// Tokens that were not returned by then count as spent. A Lending that arrives late has no effect, and its Held is -1.
// The returned Decision has the bucket's level afterwards.
//
// If the key has come under another limit, Held and Next are 0. The borrower must not spend its tokens any more, and may
// return them with its next Lending.
//
// Lend lends nothing under limits that are not Lendable. It sets at least 16 tokens aside at a time, so it sets none
// aside if the bucket is nearly empty. It returns the errors of Take.
func (s *Store) Lend(now Instant, part int, r *Request, ln *Lending) (d Decision, err error) {
	if !s.table.hasPartition(part) {
		return d, ErrMoved
	}
	number, err := s.plans.hold(r.Limit)
	if err != nil {
		return d, err
	}
	defer s.plans.release(number)
	if err := limit.CheckBesidesLimit(r); err != nil {
		return d, err
	}
	err = s.retryWithRoom(now, func() (done bool, err error) { return s.tryLend(now, part, number, r, ln, &d) })
	return d, err
}

// tryLend is Lend for a valid request under the plan with that number. done is false if there is no room for a new key.
func (s *Store) tryLend(now Instant, part int, number planNumber, r *Request, ln *Lending, d *Decision) (done bool, err error) {
	sh, now, err := s.lockHeld(now, part)
	if err != nil {
		return false, err
	}
	defer sh.mu.Unlock()
	tag, i := s.table.tagFor(part, r.Key), s.table.shardIndex(part)
	if sh.find(tag, r.Key) == nil {
		isShared := s.capacity.limitKeys > 0 && s.capacity.keysOf(s.capacity.familyOf(number, r.Key)) >= s.capacity.limitKeys // shared buckets lend nothing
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
	end := r.Cost == 0 || rec.plan() != number || !r.Limit.Lendable() || s.extras.isBanned(i, rec) // if the key is under another limit, Lend does not change that
	mayLend := !end && s.extras.hasLeaseRoom()
	if x := s.extras.find(i, rec); x != nil && !plan.Slides() || mayLend {
		x = s.extras.open(i, rec)
		isRecalled := r.Cost > 0 && ln.Rest > 0 // the borrower does not know of the end yet, and may still return its tokens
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

// Lent records that the tokens set aside for ln have been replicated, or that there is no replica. ln is a Lending of
// key in partition part. The borrower gets the tokens with its next Lending.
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

// Loans are the tokens that a Store has lent, see Store.Lend.
type Loans struct {
	Keys   int   // number of keys with leases
	Nodes  int   // leases: one for each node and key
	Tokens int64 // lent or set aside; the buckets do not have these tokens meanwhile
}

// Loans returns the loans of s at now. It locks each shard for a few microseconds, so it is for statistics, and too
// slow to call for each check.
func (s *Store) Loans(now Instant) (all Loans) { return s.extras.loans(now) }
