package settle

import (
	"context"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/verdict"
)

// SpendLifetime is the lifetime without renewal of all reservations but slots. After it, they count
// as spent until they are settled.
const SpendLifetime = 20 * time.Second

// SlotLifetime is how long a slot lasts without renewal.
const SlotLifetime = 8 * time.Second

// An Attempt has the reservations of one request under the limits that count by response status.
// The first call of Respond, Fail, Abandon or Refund settles them as Settler.Release does, and
// later calls do nothing. The zero value has no reservations. One goroutine uses it at a time.
type Attempt struct {
	settler   *Settler
	open      []attemptCharge
	onSettled func() // set by Detach, or nil
}

type attemptCharge struct {
	Charge
	count, clear interface{ Has(status int) bool }
}

// Begin makes s renew the reservations of those limits that count by status and have admitted the request.
func (a *Attempt) Begin(s *Settler, limits []verdict.Limit) {
	a.settler = s
	for i := range limits {
		if l := &limits[i]; l.Charged && l.CountsByStatus() {
			a.open = append(a.open,
				attemptCharge{Charge{Reservation: s.KeepAlive(l.Request, l.Degraded), Cost: l.Request.Cost}, l.Count, l.Clear})
		}
	}
}

// IsOpen reports whether a has reservations to settle.
func (a *Attempt) IsOpen() bool { return len(a.open) > 0 }

// Clears reports whether Respond with the status would clear a key.
func (a *Attempt) Clears(status int) bool {
	return slices.ContainsFunc(a.open, func(c attemptCharge) bool { return c.clear != nil && c.clear.Has(status) })
}

// Respond settles by the status of the service's response.
func (a *Attempt) Respond(ctx context.Context, status int) {
	a.end(ctx, func(c *attemptCharge) bucket.Outcome {
		switch {
		case c.count.Has(status):
			return bucket.Counted
		case c.clear != nil && c.clear.Has(status):
			return bucket.Cleared
		}
		return bucket.NoOutcome
	})
}

// Fail is Respond with a status that stands in for a service that failed to respond. It never clears.
func (a *Attempt) Fail(ctx context.Context, status int) {
	for i := range a.open {
		a.open[i].clear = nil
	}
	a.Respond(ctx, status)
}

// Abandon counts a request that reached the service, and whose status stays unknown. Otherwise, a
// client could avoid the count by disconnecting.
func (a *Attempt) Abandon(ctx context.Context) {
	a.end(ctx, func(*attemptCharge) bucket.Outcome { return bucket.Counted })
}

// Refund cancels the reservations of a request that did not reach the service.
func (a *Attempt) Refund(ctx context.Context) {
	a.end(ctx, func(*attemptCharge) bucket.Outcome { return bucket.NoOutcome })
}

func (a *Attempt) end(ctx context.Context, outcome func(*attemptCharge) bucket.Outcome) {
	if !a.IsOpen() {
		return
	}
	due := make([]Charge, len(a.open))
	for i := range a.open {
		c := &a.open[i]
		if c.Outcome = outcome(c); c.Outcome != bucket.Counted {
			c.Cost = 0
		}
		due[i] = c.Charge
	}
	a.open = nil
	a.settler.Release(ctx, due)
	if a.onSettled != nil {
		a.onSettled()
	}
}
