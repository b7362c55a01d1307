package verdict

import (
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A backlog counts what the local waiters of each queue will take from their other request limits.
// Waiters are not charged, so without it a caller with one token left could fill a shared queue.
// The zero value is ready, and safe for concurrent use.
type backlog struct {
	mu    sync.Mutex
	costs map[claimKey]int64 // only positive entries; guarded by mu
}

type claimKey struct{ queue, bucket string }

// A claim is a waiter's future cost under one limit.
type claim struct {
	claimKey
	cost   int64
	supply float64 // the most tokens that the limit can give to the queue's current waiters
}

// claimsOf returns the claims of a request that waits for at most maxWait in the queue of v.Limits[at].
func claimsOf(v *Verdict, at int, maxWait time.Duration) (claims []claim) {
	queue := &v.Limits[at].Request
	wait := min(maxWait, queue.Limit.Refill(queue.Limit.Queue))
	for i := range v.Applied {
		r, d := &v.Limits[i].Request, &v.Applied[i].Decision
		if i == at || v.Limits[i].Unit != Requests || v.Limits[i].CountsByStatus() || r.Cost == 0 || d.Degraded {
			continue
		}
		supply := float64(d.Remaining)
		switch tokens, period, _ := r.Limit.Supply(); {
		case r.Limit.Queue > 0:
			supply += float64(r.Limit.Queue)
		case r.Limit.Tokens > 0:
			supply += float64(tokens) * float64(wait) / float64(period)
		case r.Limit.Window == bucket.Sliding: // all spent tokens may return before ResetAfter
			supply = float64(r.Limit.Burst) * float64(1+wait/r.Limit.Per)
		case period > 0 && (period <= wait || d.ResetAfter > 0 && d.ResetAfter <= wait):
			supply += float64(tokens) * float64(1+wait/period)
		}
		claims = append(claims, claim{claimKey{queue.Key, r.Key}, r.Cost, supply})
	}
	return claims
}

// add adds all claims, or none if earlier waiters exhaust the supply of one.
func (b *backlog) add(claims []claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range claims {
		if ahead := b.costs[c.claimKey]; ahead > 0 && float64(ahead+c.cost) > c.supply {
			return false
		}
	}
	if b.costs == nil {
		b.costs = map[claimKey]int64{}
	}
	for _, c := range claims {
		b.costs[c.claimKey] += c.cost
	}
	return true
}

func (b *backlog) remove(claims []claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range claims {
		b.costs[c.claimKey] -= c.cost
		if b.costs[c.claimKey] == 0 {
			delete(b.costs, c.claimKey)
		}
	}
}
