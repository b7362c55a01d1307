package plugin

import (
	"context"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/settle"
	"github.com/noriahq/noria/transport/internal/capability"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// Reservations are the reservations of one request.
type Reservations struct {
	ID  string     // "" before the first one
	All []Reserved // in the order of the verdict's limits

	request  *admit.Request
	services *Services
}

// A Reserved pairs a limit in the verdict with the reservation that it has made.
type Reserved struct {
	*verdict.Limit
	Reservation *settle.Reservation
}

// Plan turns the requests to all limits that do not count requests into reservations, with a new ID.
func (rs *Reservations) Plan() {
	rs.ID = ""
	limits := rs.request.Verdict.Limits
	for i := range limits {
		l := &limits[i]
		if l.Unit == verdict.Requests {
			continue
		}
		if rs.ID == "" {
			rs.ID = rs.services.NextID()
		}
		if l.Request.Reserve, l.Request.ID = spendLifetime, rs.ID; l.Unit == verdict.Slots {
			l.Request.Reserve = SlotLifetime
		}
	}
}

// Lifetimes of reservations without renewal. While a request is running, its reservations are renewed after a third of
// the lifetime.
const (
	spendLifetime = 20 * time.Second // for tokens, money and bytes; after expiry they count as spent until they are settled
	SlotLifetime  = 8 * time.Second  // for slots; they become free if the reservation expires
)

// KeepAlive begins to renew the reservations of an allowed request. That includes those whose holder did not answer in time,
// because it may still have made them. If it did not, settling them has no effect.
func (rs *Reservations) KeepAlive() {
	limits := rs.request.Verdict.Limits
	for i := range limits {
		if l := &limits[i]; l.Charged && l.Request.Reserve > 0 {
			rs.All = append(rs.All, Reserved{l, rs.services.Settler.KeepAlive(l.Request, l.Degraded)})
		}
	}
}

// Correct takes more tokens for r, or returns some if the number is negative. It is for usage that has no reservation,
// or whose reservation is settled already.
func (rs *Reservations) Correct(ctx context.Context, r bucket.Request, more int64) {
	if more == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), settle.Timeout)
	defer cancel()
	r.Cost, r.ID, r.Reserve, r.Served = max(more, -more), "", 0, true
	var err error
	if l, ok := capability.Find[capability.Charger](rs.services.Limiter); ok && more > 0 {
		err = l.Charge(ctx, r)
		rs.services.Thresholds.Mark(&r, rs.request.Attributes.Caller, false)
	}
	if l, ok := rs.services.Limiter.(verdict.Returner); ok && more < 0 {
		_, err = l.GiveBack(ctx, r)
	}
	if err != nil {
		rs.services.Warn.Log("usage after the last event of an answer is not charged", err.Error())
	}
}

// SlotReleaser returns a function that releases the slots. Any goroutine may call it, also after the request has ended.
func (rs *Reservations) SlotReleaser(ctx context.Context) func() {
	var slots []settle.Charge
	for _, a := range rs.All {
		if a.Unit == verdict.Slots {
			slots = append(slots, settle.Charge{Reservation: a.Reservation})
		}
	}
	k := rs.services.Settler
	return func() { k.Release(ctx, slots) }
}

// ReleaseUnused settles the reservations that return a slot or tokens at their actual cost. It waits briefly for their holders.
func (rs *Reservations) ReleaseUnused(ctx context.Context, actual func(*verdict.Limit) int64) {
	var due []settle.Charge
	for _, a := range rs.All {
		if cost := actual(a.Limit); cost < a.Request.Cost {
			due = append(due, settle.Charge{Reservation: a.Reservation, Cost: cost})
		}
	}
	rs.services.Settler.Release(ctx, due)
}

// SettleAll settles all reservations at their actual cost in the background. It corrects those that were released at another cost.
func (rs *Reservations) SettleAll(ctx context.Context, actual func(*verdict.Limit) int64) {
	for _, a := range rs.All {
		cost := actual(a.Limit)
		if charged := rs.services.Settler.Settle(settle.Charge{Reservation: a.Reservation, Cost: cost}); charged != cost {
			rs.Correct(ctx, a.Request, cost-charged)
		}
	}
}
