package store

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file is the holder's lease accounting. Lending describes the exchange with a borrower.

const (
	minLeaseTokens  = 16 // smallest grant
	maxLeasedKeys   = 1 << 16
	maxLeasesPerKey = 1 << 10

	maxLeaseTime = time.Second

	// maxImportedLease must cover the 8 s leases in stored data of older releases.
	maxImportedLease = 30 * time.Second

	// leaseGrace pads the replica's deadline, because the holder may have extended the lease.
	leaseGrace = 250 * time.Millisecond
)

// A lease lets a borrower spend tokens until a deadline. Meanwhile the bucket's debt stays at least
// that high, so level plus leases never exceed the burst.
type lease struct {
	to     string // the borrower; "" for imported leases
	serial uint64 // of the borrower's last Lending
	want   int64  // tokens last requested
	tokens int64  // spendable
	until  bucket.Instant

	// New tokens are pending until they are replicated.
	pending       int64
	pendingSerial uint64 // of the Lending that requested them
	isReplicated  bool
}

func (l *lease) total() int64 { return l.tokens + l.pending }

// leases has one key's leases. It is guarded by the shard's mu.
type leases struct {
	list []lease // sorted by until
	lent int64   // total tokens
	lost int64   // possibly unspent tokens of ended leases, not yet refilled
}

func (ls *leases) hasBorrowers() bool { return len(ls.list) > 0 }

func (ls *leases) isEmpty() bool { return len(ls.list) == 0 && ls.lost == 0 }

func (ls *leases) indexOf(to string) int {
	return slices.IndexFunc(ls.list, func(l lease) bool { return l.to == to })
}

func (ls *leases) add(l lease) {
	ls.list, ls.lent = append(ls.list, l), ls.lent+l.total()
	ls.sort()
}

func (ls *leases) remove(k int) {
	ls.lent -= ls.list[k].total()
	ls.list = slices.Delete(ls.list, k, k+1)
}

func (ls *leases) sort() {
	slices.SortStableFunc(ls.list, func(a, b lease) int { return cmp.Compare(a.until, b.until) })
}

// endOverdue removes expired leases and counts their tokens as lost. It keeps b's debt at or above
// the leased tokens throughout.
func (ls *leases) endOverdue(now bucket.Instant, p *bucket.Plan, b *bucket.Bucket) {
	for len(ls.list) > 0 && ls.list[0].until <= now {
		b.OweAtLeast(ls.list[0].until, p, ls.lent)
		ls.lost += ls.list[0].total()
		ls.remove(0)
	}
	b.OweAtLeast(now, p, ls.lent)
	if ls.lost == 0 {
		return
	}
	ls.lost = min(ls.lost, p.Limit().MaxLent(), max(p.Tokens(b.Owed(now, p))-ls.lent, 0)) // refill has replaced the others
}

// loseAll ends all leases. Their tokens count as spent.
func (ls *leases) loseAll() { ls.list, ls.lent, ls.lost = nil, 0, ls.lost+ls.lent }

// lowerRetryAfter shortens a denial's wait if borrowers may return enough tokens sooner.
func (ls *leases) lowerRetryAfter(now bucket.Instant, cost int64, d *bucket.Decision) {
	lent, end := int64(0), now
	for k := range ls.list {
		if l := &ls.list[k]; l.to != "" { // imported leases are never returned
			lent, end = lent+l.total(), max(end, l.until)
		}
	}
	if lent > 0 && d.Remaining+lent >= cost {
		d.RetryAfter = min(d.RetryAfter, max(end.Sub(now), 1))
	}
}

// settle applies the borrower's report, and optionally ends the lease. It returns false if ln is
// stale. b's debt must include all leased tokens.
func (ls *leases) settle(now bucket.Instant, p *bucket.Plan, b *bucket.Bucket, ln *Lending, end bool) bool {
	ln.Leased, ln.SetAside = 0, 0
	k := ls.indexOf(ln.Borrower)
	if k < 0 {
		return true
	}
	l := &ls.list[k]
	if l.serial >= ln.Serial {
		ln.Leased = -1
		return false
	}
	back := min(max(ln.Returned, 0), l.tokens)
	ls.lent -= l.tokens
	l.tokens, l.serial = min(max(ln.Kept, 0), l.tokens-back), ln.Serial
	ls.lent += l.tokens
	if end {
		back += l.pending // the borrower does not have these yet
		ls.remove(k)
	}
	b.Shift(now, p, -p.Units(back))
	return true
}

// extend grants replicated pending tokens, then sets new ones aside, up to 1.5 times want.
func (ls *leases) extend(now bucket.Instant, p *bucket.Plan, b *bucket.Bucket, ln *Lending, want int64) {
	lasts := min(ln.For, maxLeaseTime)
	k := ls.indexOf(ln.Borrower)
	if k < 0 {
		if len(ls.list) >= maxLeasesPerKey {
			return
		}
		k, ls.list = len(ls.list), append(ls.list, lease{to: strings.Clone(ln.Borrower), serial: ln.Serial})
	}
	level := p.Level(b.Owed(now, p))
	l := &ls.list[k]
	l.want, l.until = want+want/2, max(l.until, now+bucket.Instant(lasts+lasts/8))
	if l.isReplicated {
		l.tokens, l.pending, l.isReplicated = l.total(), 0, false
	}
	most := p.Limit().MaxLent() - ls.lost
	share := min(ls.fairShare(level+ls.lent, 1, l.want), ls.fairShare(most, 0, l.want))
	if more := min(share-l.total(), level, most-ls.lent); more >= minLeaseTokens && l.pending == 0 {
		l.pending, l.pendingSerial = more, ln.Serial
		ls.lent += more
		b.Shift(now, p, p.Units(more))
	}
	ln.Leased, ln.SetAside, ln.For = l.tokens, l.pending, l.until.Sub(now)*8/9
	ls.sort()
}

// fairShare returns a borrower's max-min fair share of the tokens left. sharers counts additional
// parties with unbounded demand.
func (ls *leases) fairShare(left, sharers, want int64) int64 {
	wants := make([]int64, 0, len(ls.list))
	for i := range ls.list {
		if l := &ls.list[i]; l.to == "" {
			left -= l.total()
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

func (ls *leases) markReplicated(ln *Lending) {
	if k := ls.indexOf(ln.Borrower); k >= 0 && ls.list[k].pendingSerial <= ln.Serial { // a replica that knows a later Lending knows this one too
		ls.list[k].isReplicated = true
	}
}

func (ls *leases) addTo(now bucket.Instant, all *Loans) {
	nodes := 0
	for k := range ls.list {
		if l := &ls.list[k]; l.until > now && l.total() > 0 {
			nodes++
			all.Tokens += l.total()
		}
	}
	if nodes > 0 {
		all.Keys++
		all.Nodes += nodes
	}
}

func (ls *leases) importState(now bucket.Instant, st *State, exactly bool) {
	l := lease{
		tokens: min(max(st.Lent, 0), bucket.MaxBurst), until: now + bucket.Instant(min(max(st.LentFor, 0), maxImportedLease)),
	}
	var was lease
	if k := ls.indexOf(""); k >= 0 {
		was = ls.list[k]
		ls.remove(k)
	}
	if exactly {
		ls.lost = 0
	} else {
		l.tokens, l.until = max(l.tokens, was.tokens), max(l.until, was.until)
		ls.lost = max(ls.lost-(l.tokens-was.tokens), 0) // st.Lent includes the lost tokens
	}
	if l.tokens > 0 {
		ls.add(l)
	}
}

// export returns the leased tokens and how long borrowers may spend them. It includes lost tokens,
// so the next holder does not lease them again.
func (ls *leases) export(now bucket.Instant) (tokens int64, left time.Duration) {
	if ls.lent+ls.lost == 0 {
		return 0, 0
	}
	for k := range ls.list {
		left = max(left, ls.list[k].until.Sub(now)+leaseGrace)
	}
	return ls.lent + ls.lost, left
}

// spendPending counts pending tokens as spent, because another copy of the bucket may have taken them.
func (ls *leases) spendPending() {
	for k := range ls.list {
		ls.lent, ls.lost = ls.lent-ls.list[k].pending, ls.lost+ls.list[k].pending
		ls.list[k].pending, ls.list[k].isReplicated = 0, false
	}
}
