package store

import (
	"fmt"
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// maxPlans bounds the distinct limits in use.
	maxPlans = 1 << 19

	// idlePlans is how many unreferenced plans stay cached.
	idlePlans = 1 << 13

	plansPerPage = 1 << 10

	maxTemplates = 1 << 10
)

// A planNumber indexes Store.plans, and is below maxPlans.
type planNumber = uint32

// plans interns compiled limits, so a record stores only a small number. Reads are lock-free, and
// unreferenced numbers are reused. A plan takes about 160 bytes.
type plans struct {
	pages [maxPlans / plansPerPage]atomic.Pointer[planPage] // allocated lazily

	// recent caches plan numbers by recentIndex. Entries are hints, because numbers are reused.
	recent [1 << recentBits]atomic.Uint32

	mu        sync.RWMutex
	seed      maphash.Seed
	index     []planLink                    // chain heads by limit hash; guarded by mu
	used      planNumber                    // the first number that was never used; guarded by mu
	free      []planNumber                  // guarded by mu
	templates map[bucket.Limit]*bucket.Plan // to derive plans from, by shapeOf; guarded by mu
	epoch     time.Time                     // guarded by mu

	idleMu sync.Mutex   // locked after mu
	idle   []planNumber // unreferenced when added, oldest first; guarded by idleMu
}

// A planPage stores consecutive plans. Separate arrays avoid false sharing between counts and plans.
type planPage struct {
	plans  [plansPerPage]atomic.Pointer[bucket.Plan] // nil if the number is free
	refs   [plansPerPage]atomic.Int64                // keyRef for each record, and 1 for each other reference
	isIdle [plansPerPage]atomic.Bool                 // whether the number is in plans.idle
	use    [plansPerPage]atomic.Uint32               // a planUse
	next   [plansPerPage]planLink                    // the next plan of the chain; guarded by plans.mu
}

// keyRef is the weight of a record's reference, so one addition also counts keys.
const keyRef = 1 << 30

// A planLink is the number of a plan plus 1, or 0 at the end of a chain.
type planLink uint32

func (ps *plans) init(epoch time.Time) {
	ps.seed, ps.epoch = maphash.MakeSeed(), epoch
	ps.index, ps.templates = make([]planLink, 64), make(map[bucket.Limit]*bucket.Plan)
	ps.pages[0].Store(new(planPage)) // the hints in recent begin as 0
}

func (ps *plans) page(i planNumber) *planPage { return ps.pages[i%maxPlans/plansPerPage].Load() }

// at requires a reference to the plan, held by a record or the caller.
func (ps *plans) at(i planNumber) *bucket.Plan { return ps.page(i).plans[i%plansPerPage].Load() }

func (ps *plans) refs(i planNumber) *atomic.Int64 { return &ps.page(i).refs[i%plansPerPage] }

func (ps *plans) keys(i planNumber) int64 { return ps.refs(i).Load() / keyRef }

// acquire returns l's number and references its plan. It returns the errors of bucket.NewPlan, and
// ErrFull. It compiles without a lock, because that may read a time zone file.
func (ps *plans) acquire(l bucket.Limit) (planNumber, error) {
	if i, ok := ps.acquireRecent(&l); ok {
		return i, nil
	}
	i, model, ok := ps.acquireKnown(&l)
	if ok {
		ps.recent[recentIndex(&l)].Store(i)
		return i, nil
	}
	plan, err := newPlan(l, model)
	if err != nil {
		return 0, err
	}
	return ps.add(plan)
}

// newPlan derives from model unless that is nil. It does not retain l.Zone.
func newPlan(l bucket.Limit, model *bucket.Plan) (*bucket.Plan, error) {
	if model != nil {
		l.Zone = model.Limit().Zone
		return model.Derive(l)
	}
	l.Zone = strings.Clone(l.Zone)
	return bucket.NewPlan(l, time.Unix(0, 0))
}

// shapeOf returns the same value for all limits of one kind that have the same windows and ban.
func shapeOf(l bucket.Limit) bucket.Limit {
	l.Tokens, l.Burst, l.Queue = min(l.Tokens, 1), 0, min(l.Queue, 1)
	if l.Window == bucket.None {
		l.Per = 0
	}
	return l
}

const recentBits = 6

func recentIndex(l *bucket.Limit) uint64 {
	const mix = 0x9e3779b97f4a7c15
	return ((uint64(l.Tokens)*mix+uint64(l.Per))*mix + uint64(l.Burst)) * mix >> (64 - recentBits)
}

// isRecent reports whether l has had a plan lately, and so is valid.
func (ps *plans) isRecent(l *bucket.Limit) bool {
	plan := ps.at(ps.recent[recentIndex(l)].Load())
	return plan != nil && plan.Is(l)
}

// acquireRecent is the lock-free fast path. It only references plans that are already referenced,
// because collect may free any other.
func (ps *plans) acquireRecent(l *bucket.Limit) (planNumber, bool) {
	i := ps.recent[recentIndex(l)].Load()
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

// acquireKnown acquires an existing plan. Otherwise it returns one of the same shape, or nil.
func (ps *plans) acquireKnown(l *bucket.Limit) (i planNumber, model *bucket.Plan, ok bool) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	link := *ps.linkTo(l)
	if link == 0 {
		return 0, ps.templates[shapeOf(*l)], false
	}
	ps.retain(planNumber(link - 1))
	return planNumber(link - 1), nil, true
}

// add interns and acquires a new plan.
func (ps *plans) add(plan *bucket.Plan) (planNumber, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	l := plan.Limit()
	if link := *ps.linkTo(&l); link != 0 {
		ps.retain(planNumber(link - 1))
		return planNumber(link - 1), nil
	}
	i, ok := ps.freeNumber()
	if !ok {
		return 0, fmt.Errorf("%w: %d different limits are in use", bucket.ErrFull, maxPlans)
	}
	plan.SetEpoch(ps.epoch)
	ps.page(i).use[i%plansPerPage].Store(0)
	ps.page(i).plans[i%plansPerPage].Store(plan) // first, so acquireRecent sees the plan once it is referenced
	ps.refs(i).Store(1)
	ps.link(i)
	if len(ps.templates) >= maxTemplates {
		clear(ps.templates)
	}
	ps.templates[shapeOf(l)] = plan
	return i, nil
}

func (ps *plans) retain(i planNumber) { ps.refs(i).Add(1) }

func (ps *plans) release(i planNumber) { ps.releaseRefs(i, 1) }

func (ps *plans) releaseRefs(i planNumber, refs int64) {
	if page := ps.page(i); page.refs[i%plansPerPage].Add(-refs) == 0 && !page.isIdle[i%plansPerPage].Swap(true) {
		ps.idleMu.Lock()
		ps.idle = append(ps.idle, i)
		ps.idleMu.Unlock()
	}
}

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
