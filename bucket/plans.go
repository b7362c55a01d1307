package bucket

import (
	"fmt"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

const (
	// maxPlans is the maximum number of different limits that a Store can use at the same time.
	maxPlans = 1 << 19

	// idlePlans is how many plans without a reference a Store keeps, because their limits may come again.
	idlePlans = 1 << 13

	// pagePlans is the number of plans in a planPage.
	pagePlans = 1 << 10

	// maxModels is the maximum number of entries in plans.models.
	maxModels = 1 << 10
)

// A planNumber is the number of a plan in Store.plans. It is less than maxPlans.
type planNumber = uint32

// plans gives each limit a small number, so that a record needs only that number for its limit. Reading a plan takes no
// lock. The number of a limit that no bucket uses is reused. A plan in use takes some 160 bytes.
type plans struct {
	pages [maxPlans / pagePlans]atomic.Pointer[planPage] // nil until one of its numbers is used

	// recent has numbers of plans that were used lately, by recentPlace of their limits. It saves most lookups in index.
	// An entry is only a hint, because its number may have been reused.
	recent [1 << recentBits]atomic.Uint32

	mu     sync.RWMutex
	seed   maphash.Seed
	index  []planLink            // the first plan of each chain, by the hash of its limit; guarded by mu
	used   planNumber            // the first number that was never used; guarded by mu
	free   []planNumber          // numbers that can be used again; guarded by mu
	models map[Limit]*limit.Plan // a cache of plans from which others are derived, by shapeOf; guarded by mu
	epoch  time.Time             // guarded by mu

	idleMu sync.Mutex   // locked after mu
	idle   []planNumber // plans that have lost their last reference, oldest first; some have one again; guarded by idleMu
}

// A planPage has the plans with neighbouring numbers. Each field has an array of its own, so that a write to the counts
// does not take the plans from the caches of other processors.
type planPage struct {
	plans  [pagePlans]atomic.Pointer[limit.Plan] // nil if the number is free
	refs   [pagePlans]atomic.Int64               // keyRef for each record, and 1 for each other reference
	isIdle [pagePlans]atomic.Bool                // whether the number is in plans.idle
	use    [pagePlans]atomic.Uint32              // a planUse
	next   [pagePlans]planLink                   // the next plan of the chain; guarded by plans.mu
}

// keyRef is what a record adds to the references of its plan. So one addition also counts the plan's keys.
const keyRef = 1 << 30

// A planLink is the number of a plan plus 1, or 0 at the end of a chain.
type planLink uint32

func (ps *plans) init(epoch time.Time) {
	ps.seed, ps.epoch = maphash.MakeSeed(), epoch
	ps.index, ps.models = make([]planLink, 64), make(map[Limit]*limit.Plan)
	ps.pages[0].Store(new(planPage)) // the hints in recent begin as 0
}

func (ps *plans) page(i planNumber) *planPage { return ps.pages[i%maxPlans/pagePlans].Load() }

// at returns the plan with number i. A record or the caller must have a reference to it.
func (ps *plans) at(i planNumber) *limit.Plan { return ps.page(i).plans[i%pagePlans].Load() }

func (ps *plans) refs(i planNumber) *atomic.Int64 { return &ps.page(i).refs[i%pagePlans] }

// keys returns the number of records under the plan with number i.
func (ps *plans) keys(i planNumber) int64 { return ps.refs(i).Load() / keyRef }

// hold returns the number of l and adds a reference to its plan. It returns the errors of limit.NewPlan, and ErrFull.
// It holds no lock while it makes a plan, which may read a time zone from a file.
func (ps *plans) hold(l Limit) (planNumber, error) {
	if i, ok := ps.holdRecent(&l); ok {
		return i, nil
	}
	i, model, ok := ps.holdKnown(&l)
	if ok {
		ps.recent[recentPlace(&l)].Store(i)
		return i, nil
	}
	plan, err := newPlan(l, model)
	if err != nil {
		return 0, err
	}
	return ps.add(plan)
}

// newPlan makes the plan of l. It derives the plan from model, unless that is nil. It does not keep the string l.Zone.
func newPlan(l Limit, model *limit.Plan) (*limit.Plan, error) {
	if model != nil {
		l.Zone = model.Limit().Zone
		return model.Derive(l)
	}
	l.Zone = strings.Clone(l.Zone)
	return limit.NewPlan(l, time.Unix(0, 0))
}

// shapeOf returns the same value for all limits of one kind that have the same windows and ban.
func shapeOf(l Limit) Limit {
	l.Tokens, l.Burst, l.Queue = min(l.Tokens, 1), 0, min(l.Queue, 1)
	if l.Window == None {
		l.Per = 0
	}
	return l
}

const recentBits = 6

// recentPlace returns the index of l in plans.recent.
func recentPlace(l *Limit) uint64 {
	const mix = 0x9e3779b97f4a7c15
	return ((uint64(l.Tokens)*mix+uint64(l.Per))*mix + uint64(l.Burst)) * mix >> (64 - recentBits)
}

// isRecent reports whether l has had a plan lately, and so is valid.
func (ps *plans) isRecent(l *Limit) bool {
	plan := ps.at(ps.recent[recentPlace(l)].Load())
	return plan != nil && plan.Is(l)
}

// holdRecent does the same as plans.hold without a lock, for most limits that are in use. It adds a reference only to a plan
// that has one, because collect may free the number of any other.
func (ps *plans) holdRecent(l *Limit) (planNumber, bool) {
	i := ps.recent[recentPlace(l)].Load()
	count := ps.refs(i)
	if refs := count.Load(); refs == 0 || !count.CompareAndSwap(refs, refs+1) {
		return 0, false
	}
	if !ps.at(i).Is(l) {
		ps.release(i)
		return 0, false
	}
	return i, true
}

// holdKnown does the same as plans.hold, for limits that have a number already. For any other limit it returns a plan of
// the same shape, or nil.
func (ps *plans) holdKnown(l *Limit) (i planNumber, model *limit.Plan, ok bool) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	link := *ps.linkTo(l)
	if link == 0 {
		return 0, ps.models[shapeOf(*l)], false
	}
	ps.retain(planNumber(link - 1))
	return planNumber(link - 1), nil, true
}

// add does the same as plans.hold, for a new plan.
func (ps *plans) add(plan *limit.Plan) (planNumber, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	l := plan.Limit()
	if link := *ps.linkTo(&l); link != 0 {
		ps.retain(planNumber(link - 1))
		return planNumber(link - 1), nil
	}
	i, ok := ps.freeNumber()
	if !ok {
		return 0, fmt.Errorf("%w: %d different limits are in use", ErrFull, maxPlans)
	}
	plan.SetEpoch(ps.epoch)
	ps.page(i).use[i%pagePlans].Store(0)
	ps.page(i).plans[i%pagePlans].Store(plan) // first, so that holdRecent finds the new plan once there is a reference
	ps.refs(i).Store(1)
	ps.link(i)
	if len(ps.models) >= maxModels {
		clear(ps.models)
	}
	ps.models[shapeOf(l)] = plan
	return i, nil
}

// retain adds a reference to the plan with number i.
func (ps *plans) retain(i planNumber) { ps.refs(i).Add(1) }

// release removes a reference to the plan with number i.
func (ps *plans) release(i planNumber) { ps.releaseRefs(i, 1) }

// releaseRefs subtracts refs, which is 1 or keyRef, from the references to the plan with number i.
func (ps *plans) releaseRefs(i planNumber, refs int64) {
	if page := ps.page(i); page.refs[i%pagePlans].Add(-refs) == 0 && !page.isIdle[i%pagePlans].Swap(true) {
		ps.idleMu.Lock()
		ps.idle = append(ps.idle, i)
		ps.idleMu.Unlock()
	}
}

// setEpoch sets the wall time of Instant 0 for all present and future plans.
func (ps *plans) setEpoch(epoch time.Time) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.epoch = epoch
	for i := range ps.used {
		if plan := ps.at(i); plan != nil {
			plan.SetEpoch(epoch)
		}
	}
}
