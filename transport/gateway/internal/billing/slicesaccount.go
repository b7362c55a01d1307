package billing

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A sliceAccount has what a stream has reserved under one limit. The first reservation, with the prompt, stays open until the end,
// because the provider may price the prompt far below its estimate. Each later slice is a reservation of its own, and is settled
// once the stream has used it.
type sliceAccount struct {
	first *verdict.Limit // in the verdict of the call
	open  []slice        // the later slices that are not settled, the oldest first
	held  int64          // the cost of all slices so far, with the first reservation
	paid  int64          // the part of the call's cost that the later slices were settled at
}

// A slice is a reservation with its cost.
type slice struct {
	settle.Charge

	// isUnsure is set if the holder may never learn of the reservation. It is then settled at 0, and the first one pays for it.
	isUnsure bool
}

// A topUp is one attempt to reserve more under all limits of a stream, or under none.
type topUp struct {
	began         time.Time
	ahead, covers int64 // the output tokens that it reserves in advance, and the progress that it pays for
	accounts      []*sliceAccount
	cancel        context.CancelFunc
	quota         bool // the limit that refused it is a quota that is used up

	// The goroutine of the attempt uses these fields until it closes done.
	done             chan struct{}
	verdict          verdict.Verdict       // with a limit for each of accounts
	made             []*settle.Reservation // in the same order; nil if the attempt is refused
	*problem.Problem                       // nil if it is allowed
	by               int                   // the index of the limit that refused it, or -1
}

// openAccounts opens an account for each enforced limit of tokens or money, and reports whether there is one. A shadow limit is
// charged for the later slices at the end.
func (s *slicer) openAccounts() bool {
	for _, a := range s.mc.shared.Reservations.All {
		if a.Unit.IsUsage() && !a.Shadow && !a.Scheduled {
			s.accounts = append(s.accounts, sliceAccount{first: a.Limit, held: a.Request.Cost})
		}
	}
	return len(s.accounts) > 0
}

// startTopUp settles the slices that are used up, and begins to reserve for the usage so far and for ahead more output tokens.
func (s *slicer) startTopUp(progress, ahead int64) {
	mc, soFar := s.mc, s.mc.promptOnly()
	if s.stream != nil {
		soFar = s.meter.ResultSoFar()
	}
	t := &topUp{began: time.Now(), ahead: ahead, covers: progress + ahead, done: make(chan struct{}), by: -1}
	if left := mc.request.MaxOutput - soFar.Usage().Output; mc.request.Stated && left <= ahead {
		t.ahead, t.covers = max(left, 0), noMoreSlices
	}
	ctx, cancel := context.WithCancel(mc.link.client)
	current, id := mc.shared.Admission.LimitsOfCall(ctx, mc.model()), mc.plugin.services.NextID()
	for i := range s.accounts {
		a := &s.accounts[i]
		l, used := *a.first, mc.actualCost(a.first, &soFar)+s.promptMargin(a.first)
		a.settleUsed(mc.plugin.services.Settler, used)
		rest, _ := mc.pricer.mostCost(&l, &usage.Counts{usage.Output: t.ahead})
		most := mc.shared.MaxCost(l.Unit)
		if l.Request.ID, l.Request.Cost = id, min(used+min(rest, most), most)-a.held; l.Request.Cost <= 0 {
			continue
		}
		if at := slices.IndexFunc(current, func(c verdict.Limit) bool { return c.Request.Key == l.Request.Key }); at >= 0 {
			l.Request.Limit = current[at].Request.Limit // a grant or an override may have changed it
		}
		l.Request.Continues = true
		t.accounts, t.verdict.Limits = append(t.accounts, a), append(t.verdict.Limits, l)
	}
	t.cancel, t.verdict.Recorder, s.pending = cancel, mc.shared.Verdict().Recorder, t
	go t.run(ctx, mc.plugin.services)
}

// promptMargin returns the amount by which the prompt may still turn out dearer under l than its estimate, for example as a write
// to a cache. The output must not use up that part of the first reservation.
func (s *slicer) promptMargin(l *verdict.Limit) int64 {
	if s.stream != nil && s.stream.HasPromptUsage() {
		return 0
	}
	prompt := s.mc.reservedUsage()
	prompt[usage.Output] = 0
	most, _ := s.mc.sizer.maxCost(l, prompt)
	return max(min(most, s.mc.shared.MaxCost(l.Unit))-s.mc.actualCost(l, new(s.mc.promptOnly())), 0)
}

// promptOnly returns the result of a call that has made no output.
func (mc *modelCall) promptOnly() llm.Result {
	return llm.Result{Parts: []llm.Part{{Counts: usage.Counts{usage.Input: mc.request.Prompt}}}, Basis: llm.Interrupted}
}

// run asks the limits, and begins to renew the reservations that it gets.
func (t *topUp) run(ctx context.Context, s *plugin.Services) {
	defer close(t.done)
	switch allowed, err := t.verdict.Check(ctx, s.Limiter); {
	case err != nil:
		t.Problem = problem.Unchecked(err)
		for _, l := range t.verdict.Limits { // a holder may have made it all the same
			s.Settler.Settle(settle.Charge{Reservation: s.Settler.KeepAlive(l.Request, true)})
		}
	case !allowed:
		t.Problem, t.by = t.verdict.Refusal()
	default:
		for _, l := range t.verdict.Limits {
			t.made = append(t.made, s.Settler.KeepAlive(l.Request, l.Degraded))
		}
	}
}

// mayReturn reports whether only the reservations of running calls stand in the way of t.
func (t *topUp) mayReturn() bool {
	for i := range t.verdict.Applied {
		if d := &t.verdict.Applied[i].Decision; !d.Allowed && !d.MayReturn(t.verdict.Limits[i].Request.Cost) {
			return false
		}
	}
	return t.by >= 0
}

// takeTopUp adds the slices of the pending attempt to their accounts, and returns that attempt. If it is still under way, takeTopUp
// blocks if wait is set, and returns nil otherwise.
func (s *slicer) takeTopUp(wait bool) *topUp {
	t := s.pending
	if !wait {
		select {
		case <-t.done:
		default:
			return nil
		}
	}
	<-t.done
	t.cancel()
	s.pending = nil
	for i, r := range t.made {
		a, l := t.accounts[i], &t.verdict.Limits[i]
		isUnsure := l.Degraded && l.Request.OnLost == bucket.Allow
		a.open, a.held = append(a.open, slice{settle.Charge{Reservation: r, Cost: l.Request.Cost}, isUnsure}), a.held+l.Request.Cost
	}
	return t
}

// settleUsed settles the slices that a stream has used up if it has cost that much so far.
func (a *sliceAccount) settleUsed(k *settle.Settler, used int64) {
	keep := len(a.open)
	for unused := a.held - used; keep > 0 && unused > 0; unused -= a.open[keep].Cost {
		keep--
	}
	for _, one := range a.open[:keep] {
		k.Settle(a.pay(one, one.Cost))
	}
	a.open = slices.Delete(a.open, 0, keep)
}

// pay returns the settlement of one, which pays up to due.
func (a *sliceAccount) pay(one slice, due int64) settle.Charge {
	one.Cost = min(max(due, 0), one.Cost)
	if one.isUnsure {
		one.Cost = 0
	}
	a.paid += one.Cost
	return one.Charge
}

// closeSlices ends the slicing of a call that ends with o, and returns the settlements of the open slices. They pay what the
// first reservation does not cover, so that no settlement frees money that another one takes again.
func (s *slicer) closeSlices(o *llm.Result) (due []settle.Charge) {
	if s == nil {
		return nil
	}
	s.next = noMoreSlices
	if s.pending != nil {
		timer := time.AfterFunc(settle.DegradedWait, s.pending.cancel)
		s.takeTopUp(true)
		timer.Stop()
	}
	for i := range s.accounts {
		a := &s.accounts[i]
		beyond := s.mc.actualCost(a.first, o) - a.first.Request.Cost
		for _, one := range a.open {
			due = append(due, a.pay(one, beyond-a.paid))
		}
		a.open = nil
	}
	return due
}

// refundExcess returns what the settled slices have paid beyond the whole cost of a call that ends with o. That happens if the
// text had fewer tokens than its estimate. It returns nothing that a limit has refilled since the call began.
func (s *slicer) refundExcess(ctx context.Context, o *llm.Result) {
	if s == nil {
		return
	}
	for i := range s.accounts {
		a, mc := &s.accounts[i], s.mc
		if excess := a.paid - mc.actualCost(a.first, o); excess > 0 {
			owed := stillOwed(a.first.Request.Limit, a.paid, mc.shared.Reservations.All[0].Reservation.Made())
			mc.shared.Reservations.Correct(ctx, a.first.Request, -min(excess, owed))
			a.paid -= excess
		}
	}
}

// unpaidCost returns the cost at which mc's first reservation under l is settled, if mc ends with o.
func (mc *modelCall) unpaidCost(l *verdict.Limit, o *llm.Result) int64 {
	cost := mc.actualCost(l, o)
	if s := mc.slices; s != nil {
		if i := slices.IndexFunc(s.accounts, func(a sliceAccount) bool { return a.first == l }); i >= 0 {
			return max(cost-s.accounts[i].paid, 0)
		}
	}
	return cost
}
