package upstream

import (
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
)

// A caller's bad requests may cost this many extra calls, and then one per badRequestGap.
const (
	badRequestBurst = 5
	badRequestGap   = 2 * time.Second
)

// badRequests limits how often a caller's 400s are repeated at another account in vain. Callers may
// share an entry, which only delays a failover. The zero value is ready, and safe for concurrent use,
// but may lose samples.
type badRequests struct {
	paidUntil [256]atomic.Int64 // in Unix nanoseconds
}

func (b *badRequests) entry(c Caller) *atomic.Int64 {
	address := c.Address.As16()
	return &b.paidUntil[(xxhash.Sum64String(c.ID)^xxhash.Sum64(address[:]))%uint64(len(b.paidUntil))]
}

func (b *badRequests) allows(c Caller, now time.Time) bool {
	return b.entry(c).Load() <= now.Add((badRequestBurst-1)*badRequestGap).UnixNano()
}

// add caps the debt, which concurrent requests could otherwise raise without a bound.
func (b *badRequests) add(c Caller, now time.Time) {
	e := b.entry(c)
	e.Store(min(max(e.Load(), now.UnixNano())+int64(badRequestGap), now.Add(badRequestBurst*badRequestGap).UnixNano()))
}
