package chaos

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// A Settler reports whether the cluster has converged, and a Witness counts its membership changes.
// Both are optional interfaces of the cluster under test.

// watchCluster records convergence times (Fault.Calm) and unplanned membership changes until ctx ends.
func (r *runner) watchCluster(ctx context.Context) {
	settler, _ := r.fleet.(Settler)
	witness, _ := r.fleet.(Witness)
	changes, active := 0, time.Duration(0)
	if witness != nil {
		changes = witness.Changes()
	}
	for clock.Pause(ctx, 25*time.Millisecond) {
		if r.isConverging(ctx, settler) {
			active = r.now()
		}
		if witness == nil || settler == nil {
			continue
		}
		now := witness.Changes()
		if now != changes && r.now()-active > cooldown {
			r.recordFalseDetection()
			active = r.now()
		}
		changes = now
	}
}

// cooldown is how long after convergence a fault may still have effects.
const cooldown = 2 * time.Second

// isConverging reports whether a fault is active or awaits convergence, and records when that happens.
func (r *runner) isConverging(ctx context.Context, s Settler) bool {
	r.mu.Lock()
	open := false
	for _, f := range r.faults {
		open = open || f.Calm == 0
	}
	r.mu.Unlock()
	if !open {
		return false
	}
	if s == nil || !r.stepMu.TryLock() {
		return true // a fault is being injected
	}
	defer r.stepMu.Unlock()
	if len(r.frozen.nodes()) > 0 || len(r.cuts) > 0 || s.Settled(ctx, nil) != nil {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.currentFault = ""
	for i := range r.faults {
		if f := &r.faults[i]; f.Calm == 0 && f.Over != 0 {
			f.Calm = r.now()
		}
	}
	return true // a new fault may have begun
}

func (r *runner) recordFalseDetection() {
	fault := r.beginFault(Missed, "")
	r.updateFault(fault, func(f *Fault) {
		f.Down, f.Over = r.now(), r.now()
		f.Began = max(0, f.Began-r.plan.Detection)
		f.Note = "membership changed without a fault: this machine is too slow, or a node is unresponsive"
	})
}

// Kinds of faults that no plan contains.
const (
	Missed = "missed" // false failure detection: a live member was declared dead
	Slow   = "slow"   // holders timed out
)

func (r *runner) reportProgress(ctx context.Context, notify func(Progress)) {
	if notify == nil {
		return
	}
	for clock.Pause(ctx, 500*time.Millisecond) {
		r.mu.Lock()
		doing := r.currentFault
		r.mu.Unlock()
		notify(Progress{
			At: r.now(), Of: r.plan.Duration, Doing: doing,
			Allowed: r.load.tally[Allowed].Load(), Denied: r.load.tally[Denied].Load(),
			Degraded: r.load.degraded.Load(), Failed: r.load.tally[Failed].Load(),
		})
	}
}

// slowGap is the pause between degraded responses after which they count as a new Slow fault.
const slowGap = time.Second

// withSlow adds a Slow fault for each period of degraded responses that no fault explains. It
// starts PeerWait earlier, when the unresponsive holder was first called, because the fallback
// buckets refill from then on.
func (h *History) withSlow() *History {
	var slow []Fault
	responses := 0
	for _, r := range h.Records {
		if r.Outcome == Failed || r.Source != SourceDegraded || h.isDisturbed(r) {
			continue
		}
		responses++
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
	with.Notes = append(slices.Clone(h.Notes),
		fmt.Sprintf("%s degraded in %s without a fault: holders did not respond to their peers within %v",
			plural(responses, "response"), plural(len(slow), "period"), h.Plan.PeerWait))
	return &with
}

// isDisturbed reports whether r overlaps a fault or its cooldown.
func (h *History) isDisturbed(r Record) bool {
	return slices.ContainsFunc(h.Faults, func(f Fault) bool {
		return r.Returned >= f.Began && r.Called <= h.convergedAt(f)+cooldown
	})
}
