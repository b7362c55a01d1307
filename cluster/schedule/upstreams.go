package schedule

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/schedule/internal/order"
)

// recheckHealth is how long a call avoids an upstream that fails its node's health check. Health is
// not shared, so that one node's broken link does not stop the others.
const recheckHealth = 500 * time.Millisecond

// An avoidance has the upstreams that one call must not return to. It is immutable, because waiters
// read it without the lock.
type avoidance struct {
	until     [maxUpstreams]bucket.Instant // by index
	skipsDown bool
}

func (u *Upstream) isDown() bool { return u.IsDown != nil && u.IsDown() }

// isClosed reports whether the call must not get a turn at u, even as a probe.
func (u *Upstream) isClosed() bool { return u.isDown() && (u.MayProbe == nil || !u.MayProbe()) }

func (c *Call) isAllDown() bool {
	return len(c.Upstreams) > 0 && !slices.ContainsFunc(c.Upstreams, func(u Upstream) bool { return !u.isDown() })
}

func (c *Call) checkUpstreams() error {
	if len(c.Upstreams) > maxUpstreams {
		return fmt.Errorf("%w: %d upstreams, expected at most %d", bucket.ErrConflict, len(c.Upstreams), maxUpstreams)
	}
	for _, u := range c.Upstreams {
		if len(u.Demands) > len(c.Demands) || slices.ContainsFunc(u.Demands, func(i int) bool { return i < 0 || i >= len(c.Demands) }) {
			return fmt.Errorf("%w: upstream %q has the demands %v, expected distinct indexes below %d",
				bucket.ErrConflict, u.Name, u.Demands, len(c.Demands))
		}
	}
	return nil
}

// delay returns how long w must avoid its upstream i.
func (w *waiter) delay(now bucket.Instant, i int) time.Duration {
	var d time.Duration
	if w.skipsDown() && w.call.Upstreams[i].isDown() {
		return bucket.Never
	}
	if w.avoid != nil {
		d = max(w.avoid.until[i].Sub(now), 0)
	}
	if w.call.Upstreams[i].isClosed() {
		d = max(d, recheckHealth)
	}
	return d
}

func (w *waiter) skipsDown() bool { return w.avoid != nil && w.avoid.skipsDown }

func (w *waiter) upstreams(now bucket.Instant) (all []order.Upstream) {
	for i, u := range w.call.Upstreams {
		all = append(all, order.Upstream{
			Name: boundText(u.Name), Account: boundText(u.Account), Priority: u.Priority, Demands: u.Demands, Delay: w.delay(now, i),
			IsStandby: u.IsStandby && w.hasPrimary(now),
		})
	}
	return all
}

// hasPrimary reports whether this node would use an upstream that is not a standby. Only the holder knows of outages.
func (w *waiter) hasPrimary(now bucket.Instant) bool {
	for i := range w.call.Upstreams {
		if u := &w.call.Upstreams[i]; !u.IsStandby && !u.isDown() && w.delay(now, i) <= longestWait {
			return true
		}
	}
	return false
}

// acceptUpstream reports whether w can use its turn, since health may have changed while it waited.
// If the holder's release chooses no upstream, it picks one of the best priority at random.
func (w *waiter) acceptUpstream(now bucket.Instant) bool {
	all := w.call.Upstreams
	if len(all) == 0 || w.hasUpstream {
		return len(all) == 0 || !all[w.upstream].isClosed()
	}
	w.upstream = -1
	for _, i := range rand.Perm(len(all)) {
		if w.delay(now, i) == 0 && (w.upstream < 0 || all[i].Priority < all[w.upstream].Priority) {
			w.upstream = i
		}
	}
	return w.upstream >= 0
}

// Move reports that the call continues at another index of Call.Upstreams, with the same demands.
func (t *Turn) Move(upstream int) {
	t.service.update(func() {
		t.service.send(t.holder, &message{kind: kindMove, key: t.call.Key, id: t.id, upstream: upstream})
	})
}

// Avoid keeps the call's later turns away from an index of Call.Upstreams for d, which may be
// bucket.Never.
func (t *Turn) Avoid(upstream int, d time.Duration) {
	t.service.update(func() {
		avoid := *cmp.Or(t.avoid, &avoidance{})
		avoid.until[upstream] = t.service.now() + bucket.Instant(min(d, 2*longestWait))
		t.avoid = &avoid
	})
}

// AvoidDown keeps the call's later turns away from upstreams that are down. It then neither waits for
// their recovery nor probes them.
func (t *Turn) AvoidDown() {
	t.service.update(func() {
		avoid := *cmp.Or(t.avoid, &avoidance{})
		avoid.skipsDown = true
		t.avoid = &avoid
	})
}

// scope returns whom f pauses.
func (c *Call) scope(f *Feedback) order.Scope {
	switch {
	case f.Pending:
		return order.OnlyLevels
	case f.Isolated, len(c.Upstreams) == 0 && f.Failed && !f.Rejected:
		return order.OwnCall
	case f.Certain || len(c.Upstreams) == 0:
		return order.AllTenants
	}
	return order.OwnTenant
}
