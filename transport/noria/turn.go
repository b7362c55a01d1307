package noria

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/limiter"
	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/feedback"
)

// A Turn is a Scheduler's permission for one call to run. It lets the call report its usage and the
// upstream's response. It is valid until the function that received it returns, and is not safe for
// concurrent use.
type Turn struct {
	scheduler *Scheduler
	turn      *schedule.Turn

	// These are in the order of the limits.
	reserved  []bucket.Request
	decisions bucket.Decisions
	used      []int64
}

// Used sets the call's final cost under the limit at the given position, counted from 0. When the
// call ends, the difference is refunded or charged. The default is the cost in the Call, even if
// the call fails. A negative cost counts as 0, and the cost of slots does not change. Used panics
// if there is no such limit.
func (t *Turn) Used(limit int, cost int64) {
	if t.reserved[limit].Limit.Window != bucket.Concurrency {
		t.used[limit] = min(max(cost, 0), bucket.MaxQuota)
	}
}

// Observe reports the upstream's HTTP response. A 429 or 503 acts as Pause with its Retry-After,
// and limits with Learn follow the rate limit headers. Call it as soon as the headers arrive. It
// ignores nil.
//
// A provider's 429 for a spent quota or an oversized request pauses nothing. To detect it, Observe
// reads up to 4 KiB of a 429's body, and replaces res.Body with one that starts over.
func (t *Turn) Observe(res *http.Response) {
	if res != nil {
		t.turn.Observe(feedback.ReadResponse(res, time.Now(), t.scheduler.learn))
	}
}

// Pause reports that the upstream rejected the call for lack of capacity. Calls with the same Key
// then wait for d in all processes, or briefly if d is 0. Concurrent pauses overlap instead of
// adding up, and each lasts at most a minute.
func (t *Turn) Pause(d time.Duration) {
	t.turn.Observe(schedule.Feedback{Rejected: true, RetryAfter: max(d, 0)})
}

// Waited returns how long the call waited for its turn.
func (t *Turn) Waited() time.Duration { return t.turn.Waited() }

// reserve is the call's schedule.Check.
func (t *Turn) reserve(ctx context.Context, planned []bucket.Request) (_ schedule.Checked, err error) {
	t.reserved = slices.Clone(planned)
	id := rand.Text()
	for i := range t.reserved {
		r := &t.reserved[i]
		r.ID, r.Reserve, r.Cost = id, t.scheduler.config.Keep, max(r.Cost, 1) // a cost of 0 could not be settled
	}
	// CheckAll would mistake limits lowered by upstream feedback for conflicting ones.
	t.decisions, err = t.scheduler.fleet.checkAllWithHooks(ctx, t.reserved)
	if err != nil && ctx.Err() != nil || slices.ContainsFunc(t.decisions, func(d bucket.Decision) bool { return d.Undecided && !d.Shed }) {
		go t.scheduler.settle(ctx, t.reserved, make([]int64, len(planned))) // a holder that timed out may still grant them
	}
	if err != nil {
		return schedule.Checked{}, err
	}
	allowed := t.decisions.DeniedBy() < 0
	return schedule.Checked{Allowed: allowed, Rejoin: !allowed, Decisions: t.decisions}, nil
}

// renew extends all reservations. It fails only for a slot that its holder granted: expired tokens stay spent.
func (t *Turn) renew(ctx context.Context) error {
	renewals := make([]bucket.Settlement, len(t.reserved))
	for i := range t.reserved {
		r := &t.reserved[i]
		renewals[i] = bucket.Settlement{Key: r.Key, ID: r.ID, Renew: r.Reserve}
	}
	renewed, err := t.scheduler.fleet.Settle(ctx, renewals...)
	for i := range t.reserved {
		isGranted := t.reserved[i].Limit.Window == bucket.Concurrency && !t.decisions[i].Degraded
		if isGranted && (i >= len(renewed) || !renewed[i].Known) {
			return cmp.Or(err, limiter.ErrGone)
		}
	}
	return nil
}

// finish settles the call, and ends its turn.
func (t *Turn) finish(ctx context.Context) {
	t.scheduler.settle(ctx, t.reserved, t.used)
	t.turn.Done(t.used)
}

// settle charges reservations at their final costs, even if ctx has ended.
func (s *Scheduler) settle(ctx context.Context, reserved []bucket.Request, costs []int64) {
	final := make([]bucket.Settlement, len(reserved))
	for i := range reserved {
		final[i] = bucket.Settlement{Key: reserved[i].Key, ID: reserved[i].ID, Cost: costs[i]}
	}
	releaseWithRetry(context.WithoutCancel(ctx), func(ctx context.Context) error {
		_, err := s.fleet.Settle(ctx, final...)
		return err
	}, time.Now().Add(s.config.Keep))
}
