package core

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// simSales models ticket sales from sync quotas, one token per buyer. A confirmed purchase survives
// any node's death and is never charged twice.
type simSales struct {
	rng    *rand.Rand // separate, to keep other events stable
	keys   []*simSale
	buyers []*simBuyer

	made, sold, again int
}

type simSale struct {
	name  string
	part  ring.Partition
	limit bucket.Limit
	sold  int // confirmed, excluding those that may be lost
}

// A simBuyer retries with one ID until it gets a response, and sometimes afterward.
type simBuyer struct {
	sale      *simSale
	id        string
	confirmed bool
	lost      bool // all copies of its charge may be lost
	done      bool

	by           *simNode // the last node that charged it
	at           time.Duration
	predatesLoss bool // all complete copies were lost since, though a partial one may remember its ID
}

func (s *sim) sellLoop() {
	f := &s.sales
	if len(f.keys) == 0 || f.rng.IntN(25) == 0 {
		k := &simSale{name: fmt.Sprint("sale ", len(f.keys)), limit: bucket.Limit{Burst: 10 + f.rng.Int64N(40)}}
		k.part = ring.Partition(ring.Hash(k.name) % simPartitions)
		f.keys = append(f.keys, k)
	}
	some := f.keys[max(0, len(f.keys)-4):]
	f.made++
	b := &simBuyer{sale: some[f.rng.IntN(len(some))], id: fmt.Sprint("buyer ", f.made)}
	f.buyers = append(f.buyers, b)
	s.buy(b, 0)
	s.after(time.Duration(f.rng.ExpFloat64()*float64(30*time.Millisecond)), s.sellLoop)
}

func (s *sim) buy(b *simBuyer, try int) {
	if b.done || try > 60 {
		return
	}
	s.after(requestTimeout, func() { s.buy(b, try+1) })
	if len(s.alive) == 0 {
		return
	}
	n := s.alive[s.sales.rng.IntN(len(s.alive))]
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

// sell serves b if n is the holder, and responds after replication.
func (s *sim) sell(n *simNode, b *simBuyer, respond func(allowed bool)) {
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
	if s.allowsSplitBrain() {
		b.allowLoss()
	}
	if b.confirmed && !b.lost && (charged || !d.Allowed) {
		s.fail("%s: %s of %s, partition %d, was told that it has one, and is charged again (%v) or denied (%v)%s",
			n.id, b.id, k.name, k.part, charged,
			!d.Allowed, s.describe(k.part))
	}
	switch {
	case !d.Allowed:
		respond(false)
		return
	case charged:
		b.by, b.at, b.predatesLoss = n, s.now, false
	case !b.confirmed && (b.predatesLoss || s.wasLostOrUnreplicated(b.by, b.at)):
		b.lost = true
	}
	s.replicateSync(n, k.part, k.name, b.id, func() { respond(true) })
}

// wasLostOrUnreplicated reports whether at falls within a fault of n, or the replication lag before
// one. Two nodes may then have charges that a merge does not sum.
func (s *sim) wasLostOrUnreplicated(n *simNode, at time.Duration) bool {
	if n == nil || !n.alive {
		return false
	}
	for _, f := range n.faults {
		if at >= f.from-s.maxReplicationLag() && at <= f.to {
			return true
		}
	}
	return false
}

// onSaleReply relays m's response through n.
func (s *sim) onSaleReply(m, n *simNode, b *simBuyer, allowed bool) {
	d, ok := s.travel(m.id, n.id)
	if m == n {
		d, ok = 0, true
	}
	if !ok {
		return
	}
	s.after(d, func() {
		if !n.alive || b.done {
			return
		}
		if !allowed {
			b.done = true
			return
		}
		if !b.confirmed {
			b.confirmed = true
			s.sales.sold++
			if b.lost {
				b.done = true
				return
			}
			b.sale.sold++
			if b.sale.sold > int(b.sale.limit.Burst) {
				s.fail("%d of %s are sold, want at most %d%s", b.sale.sold, b.sale.name, b.sale.limit.Burst, s.describe(b.sale.part))
			}
		}
		b.done = true
		if s.sales.rng.IntN(2) == 0 { // retry despite success
			s.after(time.Duration(s.sales.rng.Int64N(int64(4*time.Second))), func() {
				b.done = false
				s.sales.again++
				s.buy(b, 40)
			})
		}
	})
}

// allowLostSales marks the sales that n, the new holder of p, may lack: all copies were lost or
// unsaved, or holder and heir may have been isolated together.
func (s *sim) allowLostSales(n *simNode, p int, all bool) {
	for _, b := range s.sales.buyers {
		beyond := b.by != n && s.wasLost(b.by, b.at)
		b.predatesLoss = b.predatesLoss || all && int(b.sale.part) == p && b.by != nil
		if int(b.sale.part) != p || b.lost || !beyond && !(b.confirmed && (all || s.mayBeUnsaved(p, b.at))) {
			continue
		}
		b.allowLoss()
	}
}

func (b *simBuyer) allowLoss() {
	if b.confirmed && !b.lost {
		b.sale.sold--
	}
	b.lost = true
}

// wasLost reports whether n is alive but was unreachable at that time.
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
