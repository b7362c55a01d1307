package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// simFair has sales: quotas with the Durability Sync, of which each buyer takes one token. If a buyer was told that it has a
// token, it keeps the token, whichever node dies, and is not charged again.
type simFair struct {
	rng    *rand.Rand // a separate source of random numbers
	sales  []*simSale
	buyers []*simBuyer

	made, sold, again int
}

// A simSale is a key. Each buyer wants one of its tokens.
type simSale struct {
	name  string
	part  ring.Partition
	limit bucket.Limit
	sold  int // the number of buyers that were told that they have a token, without those that the nodes may have forgotten
}

// A simBuyer asks with the same ID until it gets an answer. Some buyers ask again later.
type simBuyer struct {
	sale *simSale
	id   string
	told bool // the buyer was told that it has a token
	lost bool // all nodes that knew of its token may be lost
	ends bool

	by *simNode      // the last node that charged it
	at time.Duration // when that node charged it
}

// sellOften makes buyers come.
func (s *sim) sellOften() {
	f := &s.fair
	if len(f.sales) == 0 || f.rng.IntN(25) == 0 {
		k := &simSale{name: fmt.Sprint("sale ", len(f.sales)), limit: bucket.Limit{Burst: 10 + f.rng.Int64N(40)}}
		k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
		f.sales = append(f.sales, k)
	}
	some := f.sales[max(0, len(f.sales)-4):]
	f.made++
	b := &simBuyer{sale: some[f.rng.IntN(len(some))], id: fmt.Sprint("buyer ", f.made)}
	f.buyers = append(f.buyers, b)
	s.buy(b, 0)
	s.after(time.Duration(f.rng.ExpFloat64()*float64(30*time.Millisecond)), s.sellOften)
}

// buy sends b's request to a node, again and again until there is an answer.
func (s *sim) buy(b *simBuyer, try int) {
	if b.ends || try > 60 {
		return
	}
	s.after(patience, func() { s.buy(b, try+1) })
	if len(s.alive) == 0 {
		return
	}
	n := s.alive[s.fair.rng.IntN(len(s.alive))]
	to, _ := n.core.Route(b.sale.part)
	m := s.nodes[to]
	if !n.ready || m == nil {
		return
	}
	d, ok := s.travel(n.id, to)
	if n == m {
		d, ok = 0, true
	}
	if ok {
		s.after(d, func() { s.runAt(m, func() { s.sell(m, b, func(allowed bool) { s.onSaleReply(m, n, b, allowed) }) }) })
	}
}

// sell decides on b's request at n, if n is the holder. It calls the function answer once the heir has a replica, or at once if
// there is no heir.
func (s *sim) sell(n *simNode, b *simBuyer, answer func(allowed bool)) {
	now, k := s.clock(n), b.sale
	if !n.core.Decides(now) {
		return
	}
	r := bucket.Request{Key: k.name, Limit: k.limit, Durability: bucket.Sync}
	before, err := n.store.Take(now, int(k.part), &r)
	if err != nil {
		return
	}
	r.ID, r.Cost = b.id, 1
	d, err := n.store.Take(now, int(k.part), &r)
	if err != nil {
		return
	}
	r.ID, r.Cost = "", 0
	after, err := n.store.Take(now, int(k.part), &r)
	if err != nil {
		return
	}
	s.hashIn(uint64(s.now), uint64(n.id[0]), uint64(after.Remaining))
	charged := after.Remaining < before.Remaining
	if s.maySplit() {
		b.forgive()
	}
	if b.told && !b.lost && (charged || !d.Allowed) {
		s.fail("%s: %s of %s, partition %d, was told that it has one, and is charged again (%v) or denied (%v)%s", n.id, b.id, k.name, k.part, charged,
			!d.Allowed, s.describe(k.part))
	}
	switch {
	case !d.Allowed:
		answer(false)
		return
	case charged:
		b.by, b.at = n, s.now
	case !b.told && s.wasLostOrUnreplicated(b.by, b.at):
		b.lost = true
	}
	s.replicateSync(n, k.part, k.name, b.id, func() { answer(true) })
}

// wasLostOrUnreplicated reports whether the given time falls within a fault of n, or so shortly before one that the heir may not
// know of a charge made then. Two nodes may both have believed that they were the holder. Both remember their charges, but a
// merge does not add them up.
func (s *sim) wasLostOrUnreplicated(n *simNode, at time.Duration) bool {
	if n == nil || !n.alive {
		return false
	}
	for _, f := range n.faults {
		if at >= f.from-s.unreplicatedFor() && at <= f.to {
			return true
		}
	}
	return false
}

// onSaleReply sends the answer of m to the node n, which passes it on to the client.
func (s *sim) onSaleReply(m, n *simNode, b *simBuyer, allowed bool) {
	d, ok := s.travel(m.id, n.id)
	if m == n {
		d, ok = 0, true
	}
	if !ok {
		return
	}
	s.after(d, func() {
		if !n.alive || b.ends {
			return
		}
		if !allowed {
			b.ends = true
			return
		}
		if !b.told {
			b.told = true
			s.fair.sold++
			if b.lost {
				b.ends = true
				return
			}
			b.sale.sold++
			if b.sale.sold > int(b.sale.limit.Burst) {
				s.fail("%d of %s are sold, want at most %d%s", b.sale.sold, b.sale.name, b.sale.limit.Burst, s.describe(b.sale.part))
			}
		}
		b.ends = true
		if s.fair.rng.IntN(2) == 0 { // the client is not sure of the answer, and asks again with the same ID
			s.after(time.Duration(s.fair.rng.Int64N(int64(4*time.Second))), func() {
				b.ends = false
				s.fair.again++
				s.buy(b, 40)
			})
		}
	})
}

// forgiveSold records which sales of partition p may be forgotten. n has just become the holder of p. A sale may be forgotten if
// all nodes that knew of it were lost at once, or before they saved it. It may also be forgotten if it happened behind a network
// cut, because both the holder and the heir may have been there.
func (s *sim) forgiveSold(n *simNode, p int, all bool) {
	for _, b := range s.fair.buyers {
		beyond := b.by != n && s.wasLost(b.by, b.at)
		if int(b.sale.part) != p || b.lost || !beyond && !(b.told && (all || s.mayBeUnsaved(p, b.at))) {
			continue
		}
		b.forgive()
	}
}

// forgive records that the nodes may have forgotten b's token.
func (b *simBuyer) forgive() {
	if b.told && !b.lost {
		b.sale.sold--
	}
	b.lost = true
}

// wasLost reports whether n is alive, but the others could not reach it at that time.
func (s *sim) wasLost(n *simNode, at time.Duration) bool {
	if n == nil || !n.alive {
		return false
	}
	for _, f := range n.faults {
		if at >= f.from && at <= f.to {
			return true
		}
	}
	return false
}
