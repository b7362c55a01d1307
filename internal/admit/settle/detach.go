package settle

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/cluster/clock"
)

// An Attempt is a request whose reserved cost is kept or refunded by its response status, as under
// a limit on failed logins.

const (
	statusWait  = 30 * time.Second // how long a request may run for its status after its client has disconnected
	maxDetached = 10_000           // how many may do so concurrently
)

// Detach returns the context in which to serve the request. Call stop when the request has ended.
//
// A request without a status counts. Under a limit that counts failures, that would ban the users
// of a slow service. The context therefore outlives a canceled client until a is settled, within
// statusWait and maxDetached. It keeps client's deadline.
func (a *Attempt) Detach(client context.Context) (_ context.Context, stop func()) {
	if !slices.ContainsFunc(a.open, func(c attemptCharge) bool { return !c.count.Has(http.StatusOK) }) {
		return client, func() {}
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(client))
	stopTimer := func() {}
	deadline, hasDeadline := client.Deadline()
	if hasDeadline {
		ctx, stopTimer = context.WithDeadline(ctx, deadline)
	}
	unsettled, onSettled := context.WithCancel(ctx)
	a.onSettled = onSettled
	detached := &a.settler.detached
	unwatch := context.AfterFunc(client, func() {
		if hasDeadline && errors.Is(client.Err(), context.DeadlineExceeded) {
			return // ctx ends with the same error
		}
		if detached.Add(1) <= maxDetached {
			clock.Pause(unsettled, statusWait)
		}
		detached.Add(-1)
		cancel(context.Cause(client))
	})
	return ctx, func() {
		unwatch()
		stopTimer()
		cancel(nil)
	}
}
