package noria

import (
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
)

// The other instances keep admitting a limit after this one's node has stopped. So under Share, its local
// buckets have 1/N of each limit, as its node would have in an outage. N is the node's last share count.

// keepShare records the node's share count. The count may fall while the node leaves, and rise if it finds
// a successor, so the highest applies. A node that was never ready has no share.
func (f *Fleet) keepShare() {
	if f.wasReady.Load() {
		f.local.shareAmong(int64(f.run.node.ShareCount()))
	}
}

// shareAmong raises N to count.
func (l *localLimiter) shareAmong(count int64) {
	for was := l.shareCount.Load(); was < count && !l.shareCount.CompareAndSwap(was, count); {
		was = l.shareCount.Load()
	}
}

// toShare reduces the limit of a Share request to 1/count. It returns false if that can never cover the
// request. A rate keeps its burst, so that it can save up for a large request; see trimShare.
func toShare(r *bucket.Request, count int64) bool {
	l := r.Limit
	if count <= 1 || r.OnLost != bucket.Share || l.Window == bucket.DenyAll {
		return true
	}
	switch {
	case l.Tokens == 0:
		l.Burst /= count
	case l.Tokens%count == 0 || l.Per > math.MaxInt64/time.Duration(count):
		l.Tokens /= count
	default:
		l.Per *= time.Duration(count)
	}
	l.Queue = (l.Queue + count - 1) / count
	if l.Validate() != nil && r.Limit.Tokens > count { // the fraction is too fine for the burst
		l.Tokens, l.Per = r.Limit.Tokens/count, r.Limit.Per
	}
	if l.Validate() != nil || r.Limit.Tokens > 0 && l.Tokens == 0 {
		return false
	}
	r.Limit, r.Tentative = l, true // a share's denial must not trigger a ban
	return r.Cost <= l.Burst
}

// trimShare discards what a rate's share has saved beyond 1/count of the burst, or r's cost if that is
// more. r is a result of toShare. The caller holds l.sharing.
func (l *localLimiter) trimShare(r *bucket.Request, count int64) {
	if count <= 1 || r.OnLost != bucket.Share || r.Limit.Tokens == 0 || r.Cost == 0 {
		return
	}
	excess := bucket.Request{Key: r.Key, Limit: r.Limit, ColdStart: r.ColdStart, Tentative: true}
	d, err := l.store().Take(l.now(), partitionOf(r.Key), &excess)
	if excess.Cost = d.Remaining - max(r.Limit.Burst/count, r.Cost); err == nil && excess.Cost > 0 {
		_, _, _ = l.store().Drain(l.now(), partitionOf(r.Key), &excess) // the take reports a full store
	}
}
