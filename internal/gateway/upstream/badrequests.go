package upstream

import (
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A caller may cause badRequestBurst futile failovers, and then one per badRequestGap.
const (
	badRequestBurst = 5
	badRequestGap   = 2 * time.Second
)

// badRequests rate-limits, per caller, failovers of requests that get 400 again from another
// account. Callers may share an entry, which only delays a failover. The zero value is ready to
// use. It is safe for concurrent use, but may lose updates.
type badRequests struct {
	paidUntil [256]atomic.Int64 // when each token bucket is full again, in Unix nanoseconds
}

func (b *badRequests) entry(c Caller) *atomic.Int64 {
	address := c.Address.As16()
	return &b.paidUntil[(xxhash.Sum64String(c.ID)^xxhash.Sum64(address[:]))%uint64(len(b.paidUntil))]
}

func (b *badRequests) allows(c Caller, now time.Time) bool {
	return b.entry(c).Load() <= now.Add((badRequestBurst-1)*badRequestGap).UnixNano()
}

// add records a futile failover. It caps the debt, which concurrent requests could otherwise raise
// without bound.
func (b *badRequests) add(c Caller, now time.Time) {
	e := b.entry(c)
	e.Store(min(max(e.Load(), now.UnixNano())+int64(badRequestGap), now.Add(badRequestBurst*badRequestGap).UnixNano()))
}
