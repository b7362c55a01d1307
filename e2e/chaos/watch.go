package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/e2e/internal/loadgen"
)

// watchFleet observes the fleet until ctx ends. It records when the nodes agree again after a fault, and when the
// member set changes without a fault.
func (r *runner) watchFleet(ctx context.Context) {
	settler, _ := r.fleet.(Settler)
	witness, _ := r.fleet.(Witness)
	changes, active := 0, time.Duration(0)
	if witness != nil {
		changes = witness.Changes()
	}
	for loadgen.Sleep(ctx, 25*time.Millisecond) {
		if r.isUnsettled(ctx, settler) {
			active = r.now()
		}
		if witness == nil || settler == nil {
			continue
		}
		now := witness.Changes()
		if now != changes && r.now()-active > afterglow {
			r.recordMissed()
			active = r.now()
		}
		changes = now
	}
}

// afterglow is the time after the nodes agree again in which late effects of the fault may still show.
const afterglow = 2 * time.Second

// isUnsettled reports whether a fault is under way, or the nodes have not yet agreed after a fault. If it finds that they
// agree, it records the time.
func (r *runner) isUnsettled(ctx context.Context, s Settler) bool {
	r.mu.Lock()
	open := false
	for _, f := range r.faults {
		open = open || f.Calm == 0
	}
	r.mu.Unlock()
	if !open {
		return false
	}
	if s == nil || !r.act.TryLock() {
		return true // a fault is being carried out
	}
	defer r.act.Unlock()
	if len(r.frozen) > 0 || len(r.cuts) > 0 || s.Settled(ctx, nil) != nil {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.doing = ""
	for i := range r.faults {
		if f := &r.faults[i]; f.Calm == 0 && f.Over != 0 {
			f.Calm = r.now()
		}
	}
	return true // it was unsettled until this moment, and a new fault may have begun
}

// recordMissed records that the member set changed without a fault: a node was unresponsive for so long that the others
// declared it dead.
func (r *runner) recordMissed() {
	fault := r.beginFault(Missed, "")
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Over = r.now(), r.now()
		f.Began = max(0, f.Began-r.plan.Detection)
		f.Note = "membership changed without a fault: this machine is too slow, or a node is unresponsive"
	})
}

// Kinds of faults that no plan contains.
const (
	Missed = "missed" // nodes declared a living member dead
	Slow   = "slow"   // holders did not answer their peers in time
)

// reportProgress calls report twice a second until ctx ends.
func (r *runner) reportProgress(ctx context.Context, tell func(Progress)) {
	if tell == nil {
		return
	}
	for loadgen.Sleep(ctx, 500*time.Millisecond) {
		r.mu.Lock()
		doing := r.doing
		r.mu.Unlock()
		tell(Progress{
			At: r.now(), Of: r.plan.Duration, Doing: doing,
			Allowed: r.load.tally[Allowed].Load(), Denied: r.load.tally[Denied].Load(),
			Degraded: r.load.degrade.Load(), Failed: r.load.tally[Failed].Load(),
		})
	}
}

// slowGap is the pause between degraded answers after which they count as a new Slow fault.
const slowGap = time.Second

// withSlow returns h with additional faults of the kind Slow: times in which answers were degraded without a fault. The
// cause is a holder that was overloaded, or a node that does not answer. The first degraded answer came after a node
// had waited for a holder for PeerWait. The fault begins when the holder was asked, because the share is refilled from
// then on.
func (h *History) withSlow() *History {
	var slow []Fault
	answers := 0
	for _, r := range h.Records {
		if r.Outcome == Failed || r.Source != SourceDegraded || h.isDisturbed(r) {
			continue
		}
		answers++
		from := max(0, r.Called-h.Plan.PeerWait)
		if last := len(slow) - 1; last >= 0 && from-slow[last].Over < slowGap {
			slow[last].Over = max(slow[last].Over, r.Returned)
			continue
		}
		slow = append(slow, Fault{Kind: Slow, Began: from, Over: r.Returned})
	}
	if len(slow) == 0 {
		return h
	}
	for i := range slow {
		slow[i].Down, slow[i].Calm = slow[i].Over, slow[i].Over
	}
	with := *h
	with.Faults = slices.Concat(h.Faults, slow)
	slices.SortStableFunc(with.Faults, func(a, b Fault) int { return cmp.Compare(a.Began, b.Began) })
	with.Notes = append(slices.Clone(h.Notes), fmt.Sprintf("%s degraded in %s without a fault: holders did not respond to their peers within %v", plural(answers, "response"), plural(len(slow), "period"), h.Plan.PeerWait))
	return &with
}

// isDisturbed reports whether a fault began, was under way or had just ended during r.
func (h *History) isDisturbed(r Record) bool {
	return slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return r.Returned >= f.Began && r.Called <= h.calmAt(f)+afterglow
	})
}
