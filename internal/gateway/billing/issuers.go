package billing

import (
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/internal/gateway/upstream"
)

// issuers remembers which account has read a conversation's state, and whether another could not. That
// only saves rejected attempts: a gateway that does not know finds out again. So the table has a fixed
// size, and a new entry replaces any other in its place. The zero value is empty, and safe for concurrent use.
type issuers struct {
	entries [1 << 14]atomic.Uint64 // the high bits of the state's hash, onlyReader, and the account's tag
}

const (
	tagMask    = 1<<16 - 1
	onlyReader = 1 << 16
	stateMask  = ^uint64(onlyReader | tagMask)
)

func tagOf(u *upstream.Server) uint64 { return xxhash.Sum64String(u.Account) & tagMask }

func (t *issuers) entry(state uint64) *atomic.Uint64 {
	return &t.entries[state>>1%uint64(len(t.entries))]
}

// remember records that u has read state. isIssuer means that another account could not, which is
// worth more than an entry without it.
func (t *issuers) remember(state uint64, u *upstream.Server, isIssuer bool) {
	e, value := t.entry(state), state&stateMask|tagOf(u)
	if isIssuer {
		e.Store(value | onlyReader)
	} else if e.Load()&onlyReader == 0 {
		e.Store(value)
	}
}

func (t *issuers) forget(state uint64) { t.entry(state).Store(0) }

// find returns an upstream of the account that has read state, or nil.
func (t *issuers) find(state uint64, p *upstream.Pool) (reader *upstream.Server, isIssuer bool) {
	if e := t.entry(state).Load(); state != 0 && e&stateMask == state&stateMask {
		for _, u := range p.Servers() {
			if tagOf(u) == e&tagMask {
				return u, e&onlyReader != 0
			}
		}
	}
	return nil, false
}
