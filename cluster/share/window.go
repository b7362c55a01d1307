package share

import (
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// MaxRetry is the longest RetryAfter of a denial that lasts until a holder answers again.
const MaxRetry = time.Minute

// A window is one node's share of a quota or of a window limit. In each window that begins after the loss, it has an N-th of the
// tokens, rounded down.
//
// In the window during which the holder was lost, it has an N-th of the tokens that were left. The same holds for a quota that is
// never refilled. That is possible only if this node knows how many were left, and if no member on the other side of the network
// split still decides. Otherwise it has no tokens, because the holder may still give out all that are left.
type window struct {
	bucket.Bucket
	plan   *bucket.Plan
	tokens int64 // the tokens of the share in one window
	known  bool  // the share has admitted something, or knows how many tokens were left at the loss

	before, after bucket.Bucket // the states before and after the last request that took tokens, for Refund
}

// newWindow returns the share of the limit l. The argument spent is a time in the window in which the share has no tokens.
// newWindow returns nil if the share is less than one token.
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

// TakeWindow is like Take, for a quota or a window. The argument left is how many of its tokens were left at the loss, or 0 if
// that is not known.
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
	newLoss := lost > sh.used // the holder was back since the last request
	if w := sh.window; w == nil || newLoss || int(sh.members) != members || sh.limit != req.Limit {
		sh.limit = req.Limit
		sh.limit.Zone = strings.Clone(req.Limit.Zone)
		sh.window = newWindow(max(lost, sh.used), s.epoch, members, sh.limit)
		if sh.window != nil && w != nil && !newLoss {
			sh.window.known = w.known
		}
	}
	sh.members, sh.used = int32(members), now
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
	if s.recall(req) {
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

// KnowsWindow reports whether key has a share that is already initialized. TakeWindow then does not need to know how many tokens
// were left at the loss.
func (s *Shares) KnowsWindow(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.byKey[key]
	return sh != nil && sh.window != nil && sh.window.known
}
