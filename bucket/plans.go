package bucket

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// maxPlans is the maximum number of different limits that a Store can use at the same time.
const maxPlans = 1 << 13

// plans gives each limit a small number, so that a record needs only that number for its limit. Reading a plan is one
// atomic load. The number of a limit that no bucket uses is reused when another limit needs one.
type plans struct {
	table [maxPlans]atomic.Pointer[limit.Plan]
	refs  [maxPlans]atomic.Int64 // references to each plan, from records and from calls in progress

	// recent has numbers of plans that were used lately, by recentPlace of their limits. It saves most lookups in numbers.
	// An entry is only a hint, because its number may have been reused.
	recent [1 << recentBits]atomic.Uint32

	mu      sync.RWMutex
	numbers map[Limit]uint16 // guarded by mu
	next    int              // the first number that was never used; guarded by mu
	free    []uint16         // numbers that can be used again; guarded by mu
	epoch   time.Time        // guarded by mu

	idle atomic.Bool // whether some plan may be unreferenced
}

func (ps *plans) init(epoch time.Time) {
	ps.numbers, ps.epoch = make(map[Limit]uint16), epoch
}

// at returns the plan with number i. A record or the caller must have a reference to it.
func (ps *plans) at(i uint16) *limit.Plan { return ps.table[i].Load() }

// hold returns the number of l and adds a reference to its plan. It returns the errors of limit.NewPlan, and ErrFull.
// It holds no lock during NewPlan, which may read a time zone from a file.
func (ps *plans) hold(l Limit) (uint16, error) {
	if i, ok := ps.holdRecent(&l); ok {
		return i, nil
	}
	if i, ok := ps.holdKnown(l); ok {
		ps.recent[recentPlace(&l)].Store(uint32(i))
		return i, nil
	}
	l.Zone = strings.Clone(l.Zone)
	plan, err := limit.NewPlan(l, time.Unix(0, 0))
	if err != nil {
		return 0, err
	}
	return ps.add(plan)
}

const recentBits = 6

// recentPlace returns the index of l in plans.recent.
func recentPlace(l *Limit) uint64 {
	const mix = 0x9e3779b97f4a7c15
	return ((uint64(l.Tokens)*mix+uint64(l.Per))*mix + uint64(l.Burst)) * mix >> (64 - recentBits)
}

// isRecent reports whether l has had a plan lately, and so is valid.
func (ps *plans) isRecent(l *Limit) bool {
	plan := ps.at(uint16(ps.recent[recentPlace(l)].Load()))
	return plan != nil && plan.Is(l)
}

// holdRecent does the same as plans.hold without a lock, for most limits that are in use. It adds a reference only to a plan
// that has one, because collect may free the number of any other.
func (ps *plans) holdRecent(l *Limit) (uint16, bool) {
	i := uint16(ps.recent[recentPlace(l)].Load())
	refs := ps.refs[i].Load()
	if refs == 0 || !ps.refs[i].CompareAndSwap(refs, refs+1) {
		return 0, false
	}
	if !ps.at(i).Is(l) {
		ps.release(i)
		return 0, false
	}
	return i, true
}

// holdKnown does the same as plans.hold, for limits that have a number already.
func (ps *plans) holdKnown(l Limit) (uint16, bool) {
	ps.mu.RLock()
	defer ps.mu.RUnlock()
	i, ok := ps.numbers[l]
	if ok {
		ps.retain(i)
	}
	return i, ok
}

// add does the same as plans.hold, for a new plan.
func (ps *plans) add(plan *limit.Plan) (uint16, error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if i, ok := ps.numbers[plan.Limit()]; ok {
		ps.retain(i)
		return i, nil
	}
	i, ok := ps.freeNumber()
	if !ok {
		return 0, fmt.Errorf("%w: %d different limits are in use", ErrFull, maxPlans)
	}
	plan.SetEpoch(ps.epoch)
	ps.table[i].Store(plan) // first, so that holdRecent finds the new plan once there is a reference
	ps.refs[i].Store(1)
	ps.numbers[plan.Limit()] = i
	return i, nil
}

// freeNumber returns an unused number. ok is false if there is none.
func (ps *plans) freeNumber() (i uint16, ok bool) {
	if len(ps.free) == 0 && ps.next == maxPlans {
		ps.collect()
	}
	if n := len(ps.free); n > 0 {
		i := ps.free[n-1]
		ps.free = ps.free[:n-1]
		return i, true
	}
	if ps.next < maxPlans {
		ps.next++
		return uint16(ps.next - 1), true
	}
	return 0, false
}

// collect frees the numbers of plans without a reference.
func (ps *plans) collect() {
	if !ps.idle.Swap(false) {
		return
	}
	for l, i := range ps.numbers {
		if ps.refs[i].Load() == 0 {
			delete(ps.numbers, l)
			ps.free = append(ps.free, i)
		}
	}
}

// retain adds a reference to the plan with number i.
func (ps *plans) retain(i uint16) { ps.refs[i].Add(1) }

// release removes a reference to the plan with number i.
func (ps *plans) release(i uint16) {
	if ps.refs[i].Add(-1) == 0 {
		ps.idle.Store(true)
	}
}

// setEpoch sets the wall time of Instant 0 for all present and future plans.
func (ps *plans) setEpoch(epoch time.Time) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.epoch = epoch
	for _, i := range ps.numbers {
		ps.at(i).SetEpoch(epoch)
	}
}
