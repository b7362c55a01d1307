package bucket

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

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

// leases has the leases of one key. It uses no other part: callers pass the key's bucket and plan. It is guarded by the shard's mu.
type leases struct {
	list []lease // sorted by until
	lent int64   // tokens of all leases together
	lost int64   // tokens of ended leases that the bucket may still lack although nobody spent them
}

func (ls *leases) hasBorrowers() bool { return len(ls.list) > 0 }

// isEmpty reports whether ls has neither leases nor lost tokens.
func (ls *leases) isEmpty() bool { return len(ls.list) == 0 && ls.lost == 0 }

// indexOf returns the index of the lease of borrower to, -1 if it has none.
func (ls *leases) indexOf(to string) int {
	return slices.IndexFunc(ls.list, func(l lease) bool { return l.to == to })
}

// add adds l.
func (ls *leases) add(l lease) {
	ls.list, ls.lent = append(ls.list, l), ls.lent+l.all()
	ls.sort()
}

// remove removes the lease at index k.
func (ls *leases) remove(k int) {
	ls.lent -= ls.list[k].all()
	ls.list = slices.Delete(ls.list, k, k+1)
}

func (ls *leases) sort() {
	slices.SortStableFunc(ls.list, func(a, b lease) int { return cmp.Compare(a.until, b.until) })
}

// endOverdue removes the leases that have ended at now. It keeps the debt of b at or above the lent tokens for the whole
// time up to now. The tokens of such leases are lost: the borrower may not have spent them.
func (ls *leases) endOverdue(now Instant, p *limit.Plan, b *limit.Bucket) {
	for len(ls.list) > 0 && ls.list[0].until <= now {
		b.OweAtLeast(ls.list[0].until, p, ls.lent)
		ls.lost += ls.list[0].all()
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

// lowerRetryAfter lowers d.RetryAfter if borrowers may return enough tokens before their leases end. d is the denial of a
// request for cost tokens.
func (ls *leases) lowerRetryAfter(now Instant, cost int64, d *Decision) {
	lent, end := int64(0), now
	for k := range ls.list {
		if l := &ls.list[k]; l.to != "" { // tokens that were imported with the bucket are never returned
			lent, end = lent+l.all(), max(end, l.until)
		}
	}
	if lent > 0 && d.Remaining+lent >= cost {
		d.RetryAfter = min(d.RetryAfter, max(end.Sub(now), 1))
	}
}

// settle records the tokens that the borrower has spent or returned according to ln. If the argument end is true,
// it ends the lease. It returns false if ln is late. The debt of b must include all lent tokens.
func (ls *leases) settle(now Instant, p *limit.Plan, b *limit.Bucket, ln *Lending, end bool) bool {
	ln.Held, ln.Next = 0, 0
	k := ls.indexOf(ln.To)
	if k < 0 {
		return true
	}
	l := &ls.list[k]
	if l.serial >= ln.Serial {
		ln.Held = -1
		return false
	}
	back := min(max(ln.Back, 0), l.tokens)
	ls.lent -= l.tokens
	l.tokens, l.serial = min(max(ln.Rest, 0), l.tokens-back), ln.Serial
	ls.lent += l.tokens
	if end {
		back += l.next // the borrower does not have these yet
		ls.remove(k)
	}
	b.Shift(now, p, -p.Units(back))
	return true
}

// extend lends the tokens that were set aside for the borrower of ln. Then it sets new tokens aside, up to one and
// a half times the argument want.
func (ls *leases) extend(now Instant, p *limit.Plan, b *limit.Bucket, ln *Lending, want int64) {
	lasts := min(ln.For, leaseTimeMost)
	k := ls.indexOf(ln.To)
	if k < 0 {
		if len(ls.list) >= leasesMost {
			return
		}
		k, ls.list = len(ls.list), append(ls.list, lease{to: strings.Clone(ln.To), serial: ln.Serial})
	}
	level := p.Level(b.Owed(now, p))
	l := &ls.list[k]
	l.want, l.until = want+want/2, max(l.until, now+Instant(lasts+lasts/8))
	if l.isKnown {
		l.tokens, l.next, l.isKnown = l.all(), 0, false
	}
	most := p.Limit().MaxLent() - ls.lost
	share := min(ls.fairShare(level+ls.lent, 1, l.want), ls.fairShare(most, 0, l.want))
	if more := min(share-l.all(), level, most-ls.lent); more >= leaseTokensLeast && l.next == 0 {
		l.next, l.aside = more, ln.Serial
		ls.lent += more
		b.Shift(now, p, p.Units(more))
	}
	ln.Held, ln.Next, ln.For = l.tokens, l.next, l.until.Sub(now)*8/9
	ls.sort()
}

// fairShare returns how many tokens a borrower may have if it asks for want tokens. It divides the tokens in the argument
// left by max-min fairness: a borrower gets less than another only if it wants less. The argument sharers is the number
// of further parties, each of which wants all tokens.
func (ls *leases) fairShare(left, sharers, want int64) int64 {
	wants := make([]int64, 0, len(ls.list))
	for i := range ls.list {
		if l := &ls.list[i]; l.to == "" {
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

// markReplicated records that a replica knows of the tokens that were set aside for ln.
func (ls *leases) markReplicated(ln *Lending) {
	if k := ls.indexOf(ln.To); k >= 0 && ls.list[k].aside <= ln.Serial { // a replica that knows a later Lending knows this one too
		ls.list[k].isKnown = true
	}
}

// addTo adds the leases that have tokens at now to all.
func (ls *leases) addTo(now Instant, all *Loans) {
	nodes := 0
	for k := range ls.list {
		if l := &ls.list[k]; l.until > now && l.all() > 0 {
			nodes++
			all.Tokens += l.all()
		}
	}
	if nodes > 0 {
		all.Keys++
		all.Nodes += nodes
	}
}

// importState does the work of extraTable.importLoans.
func (ls *leases) importState(now Instant, st *State, exactly bool) {
	l := lease{
		tokens: min(max(st.Lent, 0), MaxBurst), until: now + Instant(min(max(st.LentFor, 0), importedLeaseMost)),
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

// export returns how many tokens are lent, and for how long another holder must expect borrowers
// to spend them. Lost tokens count as lent, so that the next holder does not lend them again.
func (ls *leases) export(now Instant) (tokens int64, left time.Duration) {
	if ls.lent+ls.lost == 0 {
		return 0, 0
	}
	for k := range ls.list {
		left = max(left, ls.list[k].until.Sub(now)+leaseGrace)
	}
	return ls.lent + ls.lost, left
}

// spendSetAside records as spent all tokens that are set aside. Another copy of the bucket may not
// know that they are set aside, and may have taken the same tokens.
func (ls *leases) spendSetAside() {
	for k := range ls.list {
		ls.lent, ls.lost = ls.lent-ls.list[k].next, ls.lost+ls.list[k].next
		ls.list[k].next, ls.list[k].isKnown = 0, false
	}
}
