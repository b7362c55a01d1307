package bucket

import (
	"cmp"
	"slices"
	"strings"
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
	if !s.hasPartition(part) {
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
	tag, i := s.tagFor(part, r.Key), part>>s.width
	if sh.find(tag, r.Key) == nil {
		isShared := s.limitKeys > 0 && s.keysOf(s.familyOf(number, r.Key)) >= s.limitKeys // shared buckets lend nothing
		if r.Cost == 0 || !r.Limit.Lendable() || isShared {
			return true, nil
		}
	}
	rec := s.findOrAddRecord(now, part, tag, number, r)
	if rec == nil {
		return false, nil
	}
	s.refresh(now, i, rec)
	plan := s.plans.at(rec.plan())
	end := r.Cost == 0 || rec.plan() != number || !r.Limit.Lendable() // if the key is under another limit, Lend does not change that
	mayLend := !end && s.extraKeys.Load()-s.waivers.Load() < leasedKeysMost
	if x := s.extrasOf(i, rec); x != nil || mayLend {
		x = s.addExtras(i, rec)
		isRecalled := r.Cost > 0 && ln.Rest > 0 // the borrower does not know of the end yet, and may still return its tokens
		if !x.settleLease(now, plan, &rec.bucket, ln, end && !isRecalled) {
			return true, nil
		}
		if !end {
			x.extendLease(now, plan, &rec.bucket, ln, r.Cost)
		}
		s.markChanged(part, rec, lowered)
		s.refresh(now, i, rec)
	}
	rec.bucket.TakeInto(now, plan, 0, d)
	return true, nil
}

// Lent records that the tokens set aside for ln have been replicated, or that there is no replica. ln is a Lending of
// key in partition part. The borrower gets the tokens with its next Lending.
func (s *Store) Lent(part int, key string, ln *Lending) {
	if !s.hasPartition(part) {
		return
	}
	sh := s.shardOf(part)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	r := s.find(part, key)
	if r == nil {
		return
	}
	if x := s.extrasOf(part>>s.width, r); x != nil {
		if k := x.findLease(ln.To); k >= 0 && x.leases[k].aside <= ln.Serial { // a replica that knows a later Lending knows this one too
			x.leases[k].isKnown = true
		}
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
func (s *Store) Loans(now Instant) (all Loans) {
	if s.extraKeys.Load() == 0 {
		return all
	}
	for i := range s.shards {
		s.addShardLoans(now, i, &all)
	}
	return all
}

// addShardLoans adds the loans of shard i to all.
func (s *Store) addShardLoans(now Instant, i int, all *Loans) {
	sh := &s.shards[i]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, x := range s.extras[i] {
		nodes := 0
		for k := range x.leases {
			if l := &x.leases[k]; l.until > now && l.all() > 0 {
				nodes++
				all.Tokens += l.all()
			}
		}
		if nodes > 0 {
			all.Keys++
			all.Nodes += nodes
		}
	}
}

const (
	leaseTokensLeast = 16      // the fewest tokens that are set aside at a time
	leasedKeysMost   = 1 << 16 // the most keys with leases
	leasesMost       = 1 << 10 // the most leases of one key

	// leaseTimeMost is the longest time for which a borrower may spend its tokens.
	leaseTimeMost = time.Second

	// importedLeaseMost is the longest time for which an imported lease lasts. Holders of older releases lend for 8 s.
	importedLeaseMost = 30 * time.Second

	// leaseGrace is how long a lease may outlast the deadline at its replica, because the holder may have extended it.
	leaseGrace = 250 * time.Millisecond
)

// A lease has tokens that were taken from the bucket and that a borrower may spend until a deadline. Until then, the
// bucket owes at least as many, so its level and its loans together never exceed the burst.
type lease struct {
	to     string // the borrower, "" for all leases that were imported with the bucket
	serial uint64 // of the borrower's last Lending
	want   int64  // tokens that the borrower last wanted to have
	tokens int64  // tokens that the borrower may spend
	until  Instant

	// Tokens are set aside first. The borrower may spend them only after they have been replicated.
	next    int64  // tokens that are set aside
	aside   uint64 // serial of the Lending that set them aside
	isKnown bool   // whether the tokens that are set aside have been replicated
}

// all returns the number of tokens that the bucket has given to l.
func (l *lease) all() int64 { return l.tokens + l.next }

// findLease returns the index of the lease of borrower to, -1 if it has none.
func (x *extras) findLease(to string) int {
	return slices.IndexFunc(x.leases, func(l lease) bool { return l.to == to })
}

// addLease adds l.
func (x *extras) addLease(l lease) {
	x.leases, x.lent = append(x.leases, l), x.lent+l.all()
	x.sortLeases()
}

// removeLease removes the lease at index k.
func (x *extras) removeLease(k int) {
	x.lent -= x.leases[k].all()
	x.leases = slices.Delete(x.leases, k, k+1)
}

func (x *extras) sortLeases() {
	slices.SortStableFunc(x.leases, func(a, b lease) int { return cmp.Compare(a.until, b.until) })
}

// endLeases removes the leases that have ended at now. It keeps the debt of b at or above the lent tokens for the whole
// time up to now. The tokens of such leases are lost: the borrower may not have spent them.
func (x *extras) endLeases(now Instant, p *limit.Plan, b *limit.Bucket) {
	for len(x.leases) > 0 && x.leases[0].until <= now {
		b.OweAtLeast(x.leases[0].until, p, x.lent)
		x.lost += x.leases[0].all()
		x.removeLease(0)
	}
	b.OweAtLeast(now, p, x.lent)
	if x.lost == 0 {
		return
	}
	x.lost = min(x.lost, p.Limit().MaxLent(), max(p.Tokens(b.Owed(now, p))-x.lent, 0)) // refill has replaced the others
}

// loseLeases ends all leases. Their tokens count as spent.
func (x *extras) loseLeases() { x.leases, x.lent, x.lost = nil, 0, x.lost+x.lent }

// awaitLoans lowers d.RetryAfter if borrowers may return enough tokens before their leases end. d is the denial of a
// request for cost tokens of r, in shard i.
func (s *Store) awaitLoans(now Instant, i int, r *record, cost int64, d *Decision) {
	x := s.extrasOf(i, r)
	if x == nil {
		return
	}
	lent, end := int64(0), now
	for k := range x.leases {
		if l := &x.leases[k]; l.to != "" { // tokens that were imported with the bucket are never returned
			lent, end = lent+l.all(), max(end, l.until)
		}
	}
	if lent > 0 && d.Remaining+lent >= cost {
		d.RetryAfter = min(d.RetryAfter, max(end.Sub(now), 1))
	}
}

// settleLease records the tokens that the borrower has spent or returned according to ln. If the argument end is true,
// it ends the lease. It returns false if ln is late. The debt of b must include all lent tokens.
func (x *extras) settleLease(now Instant, p *limit.Plan, b *limit.Bucket, ln *Lending, end bool) bool {
	ln.Held, ln.Next = 0, 0
	k := x.findLease(ln.To)
	if k < 0 {
		return true
	}
	l := &x.leases[k]
	if l.serial >= ln.Serial {
		ln.Held = -1
		return false
	}
	back := min(max(ln.Back, 0), l.tokens)
	x.lent -= l.tokens
	l.tokens, l.serial = min(max(ln.Rest, 0), l.tokens-back), ln.Serial
	x.lent += l.tokens
	if end {
		back += l.next // the borrower does not have these yet
		x.removeLease(k)
	}
	b.Shift(now, p, -p.Units(back))
	return true
}

// extendLease lends the tokens that were set aside for the borrower of ln. Then it sets new tokens aside, up to one and
// a half times the argument want.
func (x *extras) extendLease(now Instant, p *limit.Plan, b *limit.Bucket, ln *Lending, want int64) {
	lasts := min(ln.For, leaseTimeMost)
	k := x.findLease(ln.To)
	if k < 0 {
		if len(x.leases) >= leasesMost {
			return
		}
		k, x.leases = len(x.leases), append(x.leases, lease{to: strings.Clone(ln.To), serial: ln.Serial})
	}
	level := p.Level(b.Owed(now, p))
	l := &x.leases[k]
	l.want, l.until = want+want/2, max(l.until, now+Instant(lasts+lasts/8))
	if l.isKnown {
		l.tokens, l.next, l.isKnown = l.all(), 0, false
	}
	most := p.Limit().MaxLent() - x.lost
	share := min(x.fairShare(level+x.lent, 1, l.want), x.fairShare(most, 0, l.want))
	if more := min(share-l.all(), level, most-x.lent); more >= leaseTokensLeast && l.next == 0 {
		l.next, l.aside = more, ln.Serial
		x.lent += more
		b.Shift(now, p, p.Units(more))
	}
	ln.Held, ln.Next, ln.For = l.tokens, l.next, l.until.Sub(now)*8/9
	x.sortLeases()
}

// fairShare returns how many tokens a borrower may have if it asks for want tokens. It divides the tokens in the argument
// left by max-min fairness: a borrower gets less than another only if it wants less. The argument sharers is the number
// of further parties, each of which wants all tokens.
func (x *extras) fairShare(left, sharers, want int64) int64 {
	wants := make([]int64, 0, len(x.leases))
	for i := range x.leases {
		if l := &x.leases[i]; l.to == "" {
			left -= l.all()
		} else {
			wants = append(wants, l.want)
			sharers++
		}
	}
	slices.Sort(wants)
	for _, w := range wants {
		if w > left/sharers {
			break
		}
		if w >= want {
			return want
		}
		left -= w
		sharers--
	}
	return left / sharers
}
