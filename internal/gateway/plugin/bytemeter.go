package plugin

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

const (
	creditsPerBurst = 16          // a credit is at most this fraction of the smallest burst
	maxCredit       = 1 << 20     // bytes
	creditLifetime  = time.Second // then its unused bytes are refunded

	shortPause = 100 * time.Millisecond // the longest wait for more bytes than are needed
	maxPause   = time.Minute            // the longest wait for one refill
	maxWait    = 10 * time.Minute       // the longest that one Take waits, such as for a holder
)

// ErrUnchecked means that a tunnel's byte limits had no holder for too long.
var ErrUnchecked = errors.New("the rate limit could not be checked")

// A SpentError means that a byte limit will not admit more of a tunnel soon.
type SpentError struct{ Limit string }

// Error implements error.
func (e *SpentError) Error() string { return fmt.Sprintf("Rate limit %q exceeded", e.Limit) }

// A ByteMeter charges a tunnel's bytes before they pass. To avoid a check per frame, it reserves a
// credit of twice what the previous one was used for, and settles it when it runs out or expires.
// So an idle tunnel holds nothing. It is safe for concurrent use.
type ByteMeter struct {
	services *Services
	route    string
	caller   *policy.Caller
	limits   []verdict.Limit
	most     int64 // bytes in a credit, unless a frame needs more

	ctx    context.Context //nolint:containedctx // ends with the tunnel; its cause is Take's error
	cancel context.CancelCauseFunc
	turn   chan struct{} // full while one direction renews the credit

	mu       sync.Mutex
	credit   *credit // guarded by mu; nil if there is none
	lastUsed int64   // guarded by mu: bytes that the previous credit paid for
}

// A credit is one reservation under each limit.
type credit struct {
	reservations []Reserved
	size, used   int64
	expiry       *time.Timer
}

// MeterTunnel settles the byte reservations of q's handshake, and returns a meter for what follows,
// or nil if q has no byte limits. Reservations.SettleAll stops it.
func (q *Request) MeterTunnel(ctx context.Context) *ByteMeter {
	rs := &q.Reservations
	m := &ByteMeter{services: rs.services, route: q.Route.Name, caller: q.Caller(), most: maxCredit, turn: make(chan struct{}, 1)}
	for _, l := range q.Verdict().Limits {
		if l.Unit != verdict.Bytes || l.CountsByStatus() {
			continue
		}
		l.Charged, l.Degraded, l.Request.Continues = false, false, true
		m.limits = append(m.limits, l)
		if !l.Shadow {
			m.most = min(m.most, max(l.Request.Limit.Burst/creditsPerBurst, 1))
		}
	}
	if len(m.limits) == 0 {
		return nil
	}
	var handshake []settle.Charge
	for _, a := range rs.All {
		if a.Unit == verdict.Bytes {
			handshake = append(handshake, settle.Charge{Reservation: a.Reservation, Cost: q.ByteCost(a.Limit)})
		}
	}
	rs.services.Settler.Release(ctx, handshake)
	rs.All = slices.DeleteFunc(rs.All, func(a Reserved) bool { return a.Unit == verdict.Bytes })
	m.ctx, m.cancel = context.WithCancelCause(ctx)
	rs.tunnel = m
	return m
}

// MaxChunk returns the most bytes that one Take may ask for.
func (m *ByteMeter) MaxChunk() int { return int(m.most) }

// Err returns why m admits nothing more, or nil.
func (m *ByteMeter) Err() error { return context.Cause(m.ctx) }

// Stop makes Take fail, and ends its waits.
func (m *ByteMeter) Stop() { m.cancel(net.ErrClosed) }

// Take charges n bytes. rest is how many more must follow to complete their frame: quotas must have
// room for those too. Take blocks while a limit refills or cannot be checked. Errors are final:
// a *SpentError, ErrUnchecked, or the end of the tunnel.
func (m *ByteMeter) Take(n, rest int64) error {
	if m.useCredit(n, rest) {
		return nil
	}
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
	case <-m.ctx.Done():
		return m.Err()
	}
	if m.useCredit(n, rest) { // the other direction has renewed it
		return nil
	}
	c, err := m.reserve(n, rest, min(2*m.settleCredit(nil), m.most))
	if err != nil {
		if m.Err() == nil {
			m.services.Logger.Info("upgraded connection closed by a byte limit", "route", m.route, "err", err)
		}
		m.cancel(err)
		return m.Err()
	}
	return m.begin(c, n)
}

func (m *ByteMeter) useCredit(n, rest int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.credit
	if c == nil || m.Err() != nil || c.size-c.used < n || c.size-c.used < n+rest && slices.ContainsFunc(m.limits, closesTunnel) {
		return false
	}
	c.used += n
	return true
}

// closesTunnel reports whether l ends a tunnel when it is spent, rather than pacing it.
func closesTunnel(l verdict.Limit) bool {
	b := l.Request.Limit
	return !l.Shadow && IsQuota(b) && (b.Per == 0 || b.Per > maxPause)
}

// begin makes c the current credit, and uses n of its bytes. If m has stopped, it refunds c.
func (m *ByteMeter) begin(c *credit, n int64) error {
	m.mu.Lock()
	err := m.Err()
	if err == nil {
		c.used, m.credit = n, c
		c.expiry = time.AfterFunc(creditLifetime, func() { m.settleCredit(c) })
	}
	m.mu.Unlock()
	if err != nil {
		m.settle(c)
	}
	return err
}

// settleCredit settles the current credit, unless only is another one. It returns the bytes that the
// last credit paid for.
func (m *ByteMeter) settleCredit(only *credit) (used int64) {
	m.mu.Lock()
	c := m.credit
	isDue := c != nil && (only == nil || only == c)
	if isDue {
		c.expiry.Stop()
		m.credit, m.lastUsed = nil, c.used
	}
	used = m.lastUsed
	m.mu.Unlock()
	if isDue {
		m.settle(c)
	}
	return used
}

// settle waits briefly for refunds, so that the next check can use them.
func (m *ByteMeter) settle(c *credit) {
	var refunds []settle.Charge
	for _, a := range c.reservations {
		if charge := (settle.Charge{Reservation: a.Reservation, Cost: c.used}); c.used < a.Request.Cost && !a.Shadow {
			refunds = append(refunds, charge)
		} else {
			m.services.Settler.Settle(charge)
		}
		m.services.Thresholds.Mark(&a.Request, m.caller, false)
	}
	m.services.Settler.Release(m.ctx, refunds)
}

// reserve waits for a credit of at least n bytes, or of want bytes if the limits have them.
func (m *ByteMeter) reserve(n, rest, want int64) (*credit, error) {
	for began := time.Now(); m.Err() == nil; {
		v, size := m.newCheck(n, rest, want)
		allowed, err := v.Check(m.ctx, m.services.Limiter)
		if allowed {
			return m.newCredit(v, size), nil
		}
		if err != nil || slices.ContainsFunc(v.Applied, verdict.MayHaveReserved) {
			m.services.Settler.CancelUndecided(v.Limits)
		}
		pause, err := pauseAfter(v, time.Since(began))
		if want > n && (err != nil || pause >= shortPause) {
			want = n
			continue
		}
		if err != nil {
			return nil, err
		}
		clock.Pause(m.ctx, pause)
	}
	return nil, m.Err()
}

// newCheck returns the check for a credit, and the bytes that all enforced limits then cover.
func (m *ByteMeter) newCheck(n, rest, want int64) (v *verdict.Verdict, size int64) {
	v = &verdict.Verdict{Limits: slices.Clone(m.limits)}
	id := m.services.NextID()
	for i := range v.Limits {
		l := &v.Limits[i]
		l.Request.ID, l.Request.Cost = id, max(n, want)
		if l.Shadow {
			l.Request.Cost = min(l.Request.Cost, max(l.Request.Limit.Burst, 1)) // the settlement takes the rest
			continue
		}
		if closesTunnel(*l) {
			l.Request.Cost = max(l.Request.Cost, n+rest)
		}
		if size == 0 || l.Request.Cost < size {
			size = l.Request.Cost
		}
	}
	return v, max(size, n, want)
}

func (m *ByteMeter) newCredit(v *verdict.Verdict, size int64) *credit {
	c := &credit{size: size}
	for i := range v.Limits {
		if l := &v.Limits[i]; l.Charged {
			c.reservations = append(c.reservations, Reserved{l, m.services.Settler.KeepAlive(l.Request, l.Degraded)})
		}
	}
	return c
}

// pauseAfter returns how long to wait after v was denied or failed, or why waiting does not help.
// Only a holder's denial is final: on_lost has already admitted what it can.
func pauseAfter(v *verdict.Verdict, waited time.Duration) (pause time.Duration, err error) {
	for i := range v.Applied {
		switch d := &v.Applied[i].Decision; {
		case d.Allowed, d.Degraded:
		case d.MayReturn(v.Limits[i].Request.Cost) && waited < 2*creditLifetime: // such as other tunnels' credits
			pause = max(pause, min(d.RetryAfter, shortPause))
		case d.RetryAfter > maxPause || d.RetryAfter == bucket.Never || waited > maxWait:
			return 0, &SpentError{v.Limits[i].Name}
		default:
			pause = max(pause, d.RetryAfter, time.Millisecond)
		}
	}
	switch {
	case pause > 0:
		return pause, nil
	case waited > maxWait:
		return 0, ErrUnchecked
	}
	return min(max(waited/4, shortPause), time.Second), nil
}

// finish stops m and settles its credit. m may be nil.
func (m *ByteMeter) finish() {
	if m != nil {
		m.Stop()
		m.settleCredit(nil)
	}
}
