package store

import (
	"encoding/binary"
	"hash/maphash"

	"github.com/noriahq/noria/bucket"
)

// The index of plans is a hash table chained through the pages. A map would duplicate each Limit,
// at 100 bytes per plan.

// trimBatch bounds the work of one trim, which blocks most requests.
const trimBatch = 1 << 10

// trim frees unreferenced plans beyond idlePlans.
func (ps *plans) trim() {
	if ps.idleCount() <= idlePlans {
		return
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for range trimBatch {
		if !ps.collect(idlePlans) {
			return
		}
	}
}

func (ps *plans) idleCount() int {
	ps.idleMu.Lock()
	defer ps.idleMu.Unlock()
	return len(ps.idle)
}

// The methods below require ps.mu.

// linkTo returns the link to l's plan, or the zero link that ends its chain.
func (ps *plans) linkTo(l *bucket.Limit) *planLink {
	link := ps.chainOf(l)
	for *link != 0 && !ps.at(planNumber(*link-1)).Is(l) {
		link = ps.linkAfter(planNumber(*link - 1))
	}
	return link
}

func (ps *plans) chainOf(l *bucket.Limit) *planLink {
	numbers := make([]byte, 0, 7*8) // with the tag purego, maphash.Comparable would allocate
	for _, n := range [...]int64{l.Tokens, int64(l.Per), l.Burst, l.Queue, int64(l.Window), int64(l.Ban.First), int64(l.Ban.Max)} {
		numbers = binary.LittleEndian.AppendUint64(numbers, uint64(n))
	}
	return &ps.index[(maphash.Bytes(ps.seed, numbers)+maphash.String(ps.seed, l.Zone))%uint64(len(ps.index))]
}

func (ps *plans) linkAfter(i planNumber) *planLink { return &ps.page(i).next[i%plansPerPage] }

func (ps *plans) link(i planNumber) {
	l := ps.at(i).Limit()
	first := ps.chainOf(&l)
	*ps.linkAfter(i), *first = *first, planLink(i+1)
}

func (ps *plans) freeNumber() (i planNumber, ok bool) {
	keep := idlePlans
	if ps.used == maxPlans {
		keep = 0
	}
	for len(ps.free) == 0 {
		if !ps.collect(keep) {
			return ps.newNumber()
		}
	}
	i, ps.free = ps.free[len(ps.free)-1], ps.free[:len(ps.free)-1]
	return i, true
}

// newNumber allocates a fresh number. All earlier ones must have a plan.
func (ps *plans) newNumber() (i planNumber, ok bool) {
	if i = ps.used; i == maxPlans {
		return 0, false
	}
	if ps.page(i) == nil {
		ps.pages[i/plansPerPage].Store(new(planPage))
	}
	if int(i) == len(ps.index) {
		ps.index = make([]planLink, 2*i)
		for known := range i {
			ps.link(known)
		}
	}
	ps.used++
	return i, true
}

// collect pops the oldest idle plan and frees it if still unreferenced. It returns false if at most
// keep are idle.
func (ps *plans) collect(keep int) bool {
	ps.idleMu.Lock()
	defer ps.idleMu.Unlock()
	if len(ps.idle) <= keep {
		return false
	}
	i := ps.idle[0]
	ps.idle = ps.idle[1:]
	page := ps.page(i)
	page.isIdle[i%plansPerPage].Store(false) // first, so that a later release lists the number again
	if plan := ps.at(i); plan != nil && ps.refs(i).Load() == 0 {
		l := plan.Limit()
		*ps.linkTo(&l) = *ps.linkAfter(i)
		page.plans[i%plansPerPage].Store(nil)
		ps.free = append(ps.free, i)
	}
	return true
}
