package plugin

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// A verdict is a request's limits and their decisions. On a route with a scheduler it has a Ticket,
// with which the request waits for its turn: the moment that the scheduler lets it be charged.

// Reservations are the reservations of one request.
type Reservations struct {
	ID  string     // "" before the first one
	All []Reserved // in verdict order; limits that count by status use a settle.Attempt instead

	request   *admit.Request
	services  *Services
	freeSlots *atomic.Pointer[func()] // SlotReleaser's current target under a scheduler, or nil
	tunnel    *ByteMeter              // has the byte reservations after an upgrade, or nil
}

// A Reserved pairs a limit with its reservation.
type Reserved struct {
	*verdict.Limit
	Reservation *settle.Reservation
}

// Plan makes every check of unknown cost a reservation, under a new ID.
func (rs *Reservations) Plan() {
	rs.ID = ""
	limits := rs.request.Verdict.Limits
	for i := range limits {
		l := &limits[i]
		if l.Unit == verdict.Requests && !l.CountsByStatus() {
			continue
		}
		if rs.ID == "" {
			rs.ID = rs.services.NextID()
		}
		l.Request.Reserve, l.Request.ID = settle.SpendLifetime, rs.ID
		if l.Unit == verdict.Slots {
			l.Request.Reserve = settle.SlotLifetime
		}
	}
}

// KeepAlive starts renewing an allowed request's reservations, including timed-out ones that the
// holder may have made. Settling nonexistent ones is harmless.
func (rs *Reservations) KeepAlive() {
	limits := rs.request.Verdict.Limits
	for i := range limits {
		if l := &limits[i]; l.Charged && l.Request.Reserve > 0 && !l.CountsByStatus() {
			rs.All = append(rs.All, Reserved{l, rs.services.Settler.KeepAlive(l.Request, l.Degraded)})
		}
	}
}

// Cancel implements verdict.Reserver.
func (rs *Reservations) Cancel(ctx context.Context, limits []verdict.Limit) {
	rs.services.Settler.Cancel(ctx, limits)
}

// Rejoin refunds tokens, money and slots after an upstream rejection, waits for another turn, and
// reports whether it reserved them again. The caller's request and byte limits stay charged, once.
func (rs *Reservations) Rejoin(ctx context.Context) bool {
	v := &rs.request.Verdict
	isRenewed := func(l *verdict.Limit) bool {
		return l.Scheduled || !l.Shadow && (l.Unit.IsUsage() || l.Unit == verdict.Slots)
	}
	var unused []settle.Charge
	for _, a := range rs.All {
		if isRenewed(a.Limit) {
			unused = append(unused, settle.Charge{Reservation: a.Reservation})
		}
	}
	rs.services.Settler.Release(ctx, unused)
	rs.All = slices.DeleteFunc(rs.All, func(a Reserved) bool { return isRenewed(a.Limit) })
	for i := range v.Limits {
		l := &v.Limits[i]
		l.Charged = l.Charged && !isRenewed(l)
	}
	if !v.Ticket.Rejoin(ctx) {
		return false
	}
	for i := range v.Limits {
		if l := &v.Limits[i]; isRenewed(l) && l.Charged && l.Request.Reserve > 0 {
			rs.All = append(rs.All, Reserved{l, rs.services.Settler.KeepAlive(l.Request, l.Degraded)})
		}
	}
	if rs.freeSlots != nil {
		rs.freeSlots.Store(new(rs.currentSlotReleaser(ctx)))
	}
	return true
}

// Correct charges more tokens, or refunds if negative, for usage without an open reservation.
func (rs *Reservations) Correct(ctx context.Context, r bucket.Request, more int64) {
	if more == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settle.Timeout)
	defer cancel()
	r.Cost, r.ID, r.Reserve, r.Served = max(more, -more), "", 0, true
	var err error
	if l := rs.services.Limiter; more > 0 {
		err = l.Charge(ctx, r)
		rs.services.Thresholds.Mark(&r, rs.request.Attributes.Caller, false)
	} else {
		_, err = l.GiveBack(ctx, r)
	}
	if err != nil {
		rs.services.Warn.Log("usage reported after the last event of a response was not charged", err.Error())
	}
}

// SlotReleaser returns a function that releases the slots from any goroutine, even after the request ends.
func (rs *Reservations) SlotReleaser(ctx context.Context) func() {
	if rs.request.Verdict.Ticket == nil {
		return rs.currentSlotReleaser(ctx)
	}
	latest := new(atomic.Pointer[func()])
	latest.Store(new(rs.currentSlotReleaser(ctx)))
	rs.freeSlots = latest
	return func() { (*latest.Load())() }
}

func (rs *Reservations) currentSlotReleaser(ctx context.Context) func() {
	var slots []settle.Charge
	for _, a := range rs.All {
		if a.Unit == verdict.Slots {
			slots = append(slots, settle.Charge{Reservation: a.Reservation})
		}
	}
	k := rs.services.Settler
	return func() { k.Release(ctx, slots) }
}

// ReleaseUnused settles the reservations that yield a refund, waiting briefly for their holders.
func (rs *Reservations) ReleaseUnused(ctx context.Context, actual func(*verdict.Limit) int64) {
	var due []settle.Charge
	for _, a := range rs.All {
		if cost := actual(a.Limit); cost < a.Request.Cost {
			due = append(due, settle.Charge{Reservation: a.Reservation, Cost: cost})
		}
	}
	rs.services.Settler.Release(ctx, due)
}

// SettleAll settles everything in the background, correcting reservations released at a different cost.
func (rs *Reservations) SettleAll(ctx context.Context, actual func(*verdict.Limit) int64) {
	rs.tunnel.finish()
	for _, a := range rs.All {
		cost := actual(a.Limit)
		if charged := rs.services.Settler.Settle(settle.Charge{Reservation: a.Reservation, Cost: cost}); charged != cost {
			rs.Correct(ctx, a.Request, cost-charged)
		}
	}
}
