package peers

import (
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/timing"
)

const (
	// minProbeInterval is how often a holder's partitions can change.
	minProbeInterval = timing.Tick

	// parkAfter is how long a member must reject all retries before they are parked. A healthy
	// handoff ends sooner, and by then a single check backs off for longer than minProbeInterval.
	parkAfter = 4 * minProbeInterval

	// maxRejectionGap is the time without a rejection after which no check is waiting.
	maxRejectionGap = time.Second
)

// A Rejection records that a check got a NotHolder response with no better member to try. The zero
// value means that it has not.
type Rejection struct {
	Next *Member // where the check would retry
	At   bucket.Instant
}

// A retryGate keeps waiting checks from polling a member. Once the member has rejected every retry
// for parkAfter, only one check per round trip retries, as a probe for all. The others are parked:
// they keep backing off and applying OnLost, but send nothing. Any progress releases them.
//
// A check's first request always passes, and so does its first one after a view change, because
// they tell the member which partitions are awaited.
type retryGate struct {
	mu            sync.Mutex
	views         views          // as of the last rejection; zero after progress; guarded by mu
	parksFrom     bucket.Instant // checks rejected since then are parked; guarded by mu
	lastRejection bucket.Instant // guarded by mu
	nextProbe     bucket.Instant // guarded by mu
	hasParked     bool           // guarded by mu
}

// views identifies the membership at both ends.
type views struct {
	local       *View
	remoteEpoch uint64
}

// OnRejection returns the Rejection of a check that will retry at m. epoch is that of the response.
func (m *Member) OnRejection(now bucket.Instant, epoch uint64) Rejection {
	g, current := &m.retries, views{m.directory.View(), epoch}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.views != current || now.Sub(g.lastRejection) > maxRejectionGap {
		g.views, g.parksFrom = current, now+bucket.Instant(parkAfter)
	}
	g.lastRejection = now
	return Rejection{Next: m, At: now}
}

// MayRetry reports whether the rejected check may send a request to r.Next now.
func (r Rejection) MayRetry(now bucket.Instant) bool {
	g := &r.Next.retries
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.views.local == nil, r.At < g.parksFrom:
		return true
	case now >= g.nextProbe:
		g.nextProbe = now + bucket.Instant(max(minProbeInterval, r.Next.lag()/3))
		return true
	}
	g.hasParked = true
	return false
}

// End records that the rejected check was decided, or has moved on to another member. It releases
// the checks that are parked with it. A zero Rejection does nothing.
func (r Rejection) End() {
	if r.Next == nil {
		return
	}
	g := &r.Next.retries
	g.mu.Lock()
	hasParked := g.hasParked
	g.views, g.hasParked = views{}, false
	g.mu.Unlock()
	if hasParked {
		r.Next.directory.waiters.Wake()
	}
}
