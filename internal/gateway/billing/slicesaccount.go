package billing

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/problem"
)

// A sliceAccount tracks a stream's incremental reservations (slices) under one limit. The first
// includes the prompt and stays open to the end, because the prompt may cost far less than
// estimated. Later ones are settled as they are used.
type sliceAccount struct {
	first *verdict.Limit // in the call's verdict
	open  []slice        // unsettled later slices, oldest first
	held  int64          // total reserved, including the first
	paid  int64          // total settled by later slices
}

// A slice is a reservation with its cost.
type slice struct {
	settle.Charge

	// isUnconfirmed means the holder may never see the reservation. It settles at 0, and the first one pays.
	isUnconfirmed bool
}

// A topUp is one atomic attempt to reserve more under all of a stream's limits.
type topUp struct {
	began         time.Time
	ahead, covers int64 // output tokens reserved in advance; progress paid for
	accounts      []*sliceAccount
	cancel        context.CancelFunc
	quota         bool // rejected by an exhausted quota

	// Owned by run until done is closed.
	done             chan struct{}
	verdict          verdict.Verdict       // one limit per account
	reservations     []*settle.Reservation // likewise; nil if rejected
	*problem.Problem                       // nil if allowed
	by               int                   // index of the rejecting limit, or -1
}

// openAccounts opens one per enforced usage limit, and reports whether any exists. Shadow limits
// are charged at the end.
func (s *slicer) openAccounts() bool {
	for _, a := range s.mc.shared.Reservations.All {
		if a.Unit.IsUsage() && !a.Shadow && !a.Scheduled {
			s.accounts = append(s.accounts, sliceAccount{first: a.Limit, held: a.Request.Cost})
		}
	}
	return len(s.accounts) > 0
}

// startTopUp settles used slices, and starts reserving the usage so far plus ahead output tokens.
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
		rest, _ := mc.pricer.maxCost(&l, &money.Counts{money.Output: t.ahead})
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

// promptMargin returns how far the prompt's cost may still exceed its estimate, as with a cache
// write. Output must not consume that margin.
func (s *slicer) promptMargin(l *verdict.Limit) int64 {
	if s.stream != nil && s.stream.HasPromptUsage() {
		return 0
	}
	prompt := s.mc.reservedUsage()
	prompt[money.Output] = 0
	most, _ := s.mc.sizer.maxCost(l, prompt)
	return max(min(most, s.mc.shared.MaxCost(l.Unit))-s.mc.actualCost(l, new(s.mc.promptOnly())), 0)
}

func (mc *modelCall) promptOnly() llm.Result {
	return llm.Result{Parts: []llm.Part{{Counts: money.Counts{money.Input: mc.request.Prompt}}}, Basis: llm.Interrupted}
}

func (t *topUp) run(ctx context.Context, s *plugin.Services) {
	defer close(t.done)
	switch allowed, err := t.verdict.Check(ctx, s.Limiter); {
	case err != nil:
		t.Problem = problem.Unchecked(err)
		for _, l := range t.verdict.Limits { // a holder may have reserved anyway
			s.Settler.Settle(settle.Charge{Reservation: s.Settler.KeepAlive(l.Request, true)})
		}
	case !allowed:
		t.Problem, t.by = t.verdict.Refusal()
	default:
		for _, l := range t.verdict.Limits {
			t.reservations = append(t.reservations, s.Settler.KeepAlive(l.Request, l.Degraded))
		}
	}
}

// blockedByReservations reports whether only in-flight calls stand in t's way.
func (t *topUp) blockedByReservations() bool {
	for i := range t.verdict.Applied {
		if d := &t.verdict.Applied[i].Decision; !d.Allowed && !d.MayReturn(t.verdict.Limits[i].Request.Cost) {
			return false
		}
	}
	return t.by >= 0
}

// takeTopUp credits and returns the pending top-up. If that is unfinished, it waits or returns nil.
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
	for i, r := range t.reservations {
		a, l := t.accounts[i], &t.verdict.Limits[i]
		isUnconfirmed := l.Degraded && l.Request.OnLost == bucket.Allow
		a.open, a.held = append(a.open, slice{settle.Charge{Reservation: r, Cost: l.Request.Cost}, isUnconfirmed}), a.held+l.Request.Cost
	}
	return t
}

// settleUsed settles the slices fully consumed by the cost so far.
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

// pay charges up to due to a slice.
func (a *sliceAccount) pay(one slice, due int64) settle.Charge {
	one.Cost = min(max(due, 0), one.Cost)
	if one.isUnconfirmed {
		one.Cost = 0
	}
	a.paid += one.Cost
	return one.Charge
}

// closeSlices returns the open slices' settlements. They pay only what the first reservation does
// not cover, so none frees money that another takes again.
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

// refundExcess refunds what overestimated slices paid beyond the call's total cost, except what the
// limit has since refilled.
func (s *slicer) refundExcess(ctx context.Context, o *llm.Result) {
	if s == nil {
		return
	}
	for i := range s.accounts {
		a, mc := &s.accounts[i], s.mc
		if excess := a.paid - mc.actualCost(a.first, o); excess > 0 {
			owed := refundable(a.first.Request.Limit, a.paid, mc.shared.Reservations.All[0].Reservation.Made())
			mc.shared.Reservations.Correct(ctx, a.first.Request, -min(excess, owed))
			a.paid -= excess
		}
	}
}

// unpaidCost returns the settlement cost of the first reservation under l.
func (mc *modelCall) unpaidCost(l *verdict.Limit, o *llm.Result) int64 {
	cost := mc.actualCost(l, o)
	if s := mc.slices; s != nil {
		if i := slices.IndexFunc(s.accounts, func(a sliceAccount) bool { return a.first == l }); i >= 0 {
			return max(cost-s.accounts[i].paid, 0)
		}
	}
	return cost
}
