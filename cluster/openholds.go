package cluster

import (
	"slices"
	"sync"

	"github.com/noriahq/noria/bucket"
)

// openHolds are the holds under which this node's checks have taken tokens, or may have, as long as these checks are undecided.
// They answer the inquiries of holders: see held.go.
type openHolds struct {
	mu     sync.Mutex
	byHold map[uint64]openHold // guarded by mu
}

// An openHold has the requests of one group. They must not change until the hold is removed.
type openHold struct {
	all []bucket.Request
	of  []int // indexes into all
}

func (o *openHolds) add(hold uint64, h openHold) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byHold == nil {
		o.byHold = make(map[uint64]openHold)
	}
	o.byHold[hold] = h
}

func (o *openHolds) remove(hold uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byHold, hold)
}

// has reports whether a request for key has a hold that is at most the given one.
func (o *openHolds) has(key string, upTo uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for hold, h := range o.byHold {
		if hold <= upTo && slices.ContainsFunc(h.of, func(i int) bool { return h.all[i].Key == key }) {
			return true
		}
	}
	return false
}

// mayRefund reports whether this node may still give back tokens of key, under a hold that is at most the given one.
func (h *holder) mayRefund(key string, upTo uint64) bool {
	return h.openHolds.has(key, upTo) || h.refunds.has(key, upTo) // in this order, because a hold moves from the first to the second
}
