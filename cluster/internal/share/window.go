package share

import (
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// MaxRetry caps RetryAfter for denials that last until a holder responds.
const MaxRetry = time.Minute

// A window is one node's share of a quota or window limit while the holder is lost: 1/N, rounded
// down, of each window that begins after the loss.
//
// For the window of the loss, or a quota without refill, it has 1/N of the remainder, provided that
// is known and no member across the network partition still decides. Otherwise it has nothing,
// because the holder may still spend the remainder.
type window struct {
	bucket.Bucket
	plan   *bucket.Plan
	tokens int64 // per window
	known  bool  // it has admitted a request, or was initialized from the remainder

	before, after bucket.Bucket // around the last take, for Refund
}

// newWindow returns a share of l that is empty in the window containing spent, or nil if it is
// under one token.
func newWindow(spent bucket.Instant, epoch time.Time, members int, l bucket.Limit) *window {
	tokens := l.Burst / int64(members)
	l.Burst = tokens
	if tokens == 0 {
		return nil
	}
	plan, err := bucket.NewPlan(l, epoch)
	if err != nil {
		return nil
	}
	w := &window{plan: plan, tokens: tokens}
	w.Charge(spent, plan, tokens)
	return w
}

// TakeWindow is Take for quotas and windows. left is the remainder at the loss, or 0 if unknown.
func (s *Shares) TakeWindow(now, lost bucket.Instant, members int, left int64, p ring.Partition, req *bucket.Request) bucket.Decision {
	denied := bucket.Decision{Allowed: req.Cost == 0}
	if req.Limit.Window == bucket.Concurrency || req.Limit.KeepsHistory() || req.ColdStart == bucket.Empty {
		return denied
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.shareOf(now, lost, members, p, req)
	if sh == nil {
		return denied
	}
	newLoss := lost > sh.usedAt // the holder was back since the last request
	if w := sh.window; w == nil || newLoss || int(sh.members) != members || sh.limit != req.Limit {
		sh.limit = req.Limit
		sh.limit.Zone = strings.Clone(req.Limit.Zone)
		sh.window = newWindow(max(lost, sh.usedAt), s.epoch, members, sh.limit)
		if sh.window != nil && w != nil && !newLoss {
			sh.window.known = w.known
		}
	}
	sh.members, sh.usedAt = int32(members), now
	w := sh.window
	if w == nil {
		return denied
	}
	if left = min(left/int64(members), w.tokens) - sh.owed - sh.reserved; left > 0 && !w.known {
		w.Bucket, w.known = bucket.Bucket{}, true
		w.Charge(now, w.plan, w.tokens-left)
	}
	if req.Cost > w.tokens {
		return denied
	}
	if s.recordRepeat(req) {
		return w.Take(now, w.plan, 0)
	}
	before := w.Bucket
	d := w.Take(now, w.plan, req.Cost)
	switch {
	case d.Allowed && req.Cost > 0:
		w.known, w.before, w.after = true, before, w.Bucket
		s.recordCharge(now, p, sh, req, req.Cost)
	case !d.Allowed && d.RetryAfter > MaxRetry:
		d.RetryAfter = 0 // the holder may be back much earlier
	}
	return d
}

// KnowsWindow reports whether key's share is initialized, so that TakeWindow does not need left.
func (s *Shares) KnowsWindow(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.byKey[key]
	return sh != nil && sh.window != nil && sh.window.known
}
