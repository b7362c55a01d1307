// Package share decides requests while a key's holder is unreachable: each of N nodes may admit its
// share, 1/N of the bucket's refill.
//
// Together, shares admit at most the refill since the loss, and never a second burst. The next
// holder is charged for what they admitted. Sliding limits and limits with a ban have no shares,
// because only the holder knows their history.
//
// The package has no clock or I/O. Package cluster passes the time and delivers the charges.
package share

import (
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Shares are a node's shares of all keys. Its methods are safe for concurrent use.
type Shares struct {
	mu          sync.Mutex
	epoch       time.Time              // wall time of Instant 0; guarded by mu
	byKey       map[string]*share      // guarded by mu
	owing       map[string]*share      // shares with an aggregate charge; guarded by mu
	byID        map[chargeID]*idCharge // guarded by mu
	idOnlyCount int                    // byID entries without a cost; guarded by mu
	pending     map[ring.Partition]int // undelivered charges; guarded by mu
	maxKeys     int
}

const (
	// Beyond maxShares, about 200 bytes each, new keys are denied.
	maxShares = 500_000

	sweepBatch = 20_000
)

// New returns shares for up to maxKeys keys. epoch, the wall time of Instant 0, aligns windows.
func New(epoch time.Time, maxKeys int) *Shares {
	return &Shares{
		epoch: epoch, maxKeys: min(maxKeys, maxShares),
		byKey: make(map[string]*share), owing: make(map[string]*share), byID: make(map[chargeID]*idCharge),
		pending: make(map[ring.Partition]int),
	}
}

// SetEpoch adjusts the windows after the wall clock was set.
func (s *Shares) SetEpoch(epoch time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch = epoch
	for _, sh := range s.byKey {
		if sh.window != nil {
			sh.window.plan.SetEpoch(epoch)
		}
	}
}

// shareOf gets or creates req's share, resizing a rate to members. It returns nil at capacity. The
// caller holds mu.
func (s *Shares) shareOf(now, lost bucket.Instant, members int, p ring.Partition, req *bucket.Request) *share {
	sh := s.byKey[req.Key]
	if sh == nil {
		if len(s.byKey) >= s.maxKeys {
			return nil
		}
		sh = &share{limit: req.Limit, emptyAt: lost, usedAt: min(lost, now), part: p, members: int32(members)}
		s.byKey[strings.Clone(req.Key)] = sh
	}
	if int(sh.members) != members && IsRate(&req.Limit) {
		sh.resize(now, members, &req.Limit)
	}
	return sh
}

// Take decides req, whose limit is a rate, from this node's 1/members share. lost is when p's
// holder was lost.
func (s *Shares) Take(now, lost bucket.Instant, members int, p ring.Partition, req *bucket.Request) bucket.Decision {
	if req.Cost > req.Limit.Burst || req.Limit.KeepsHistory() {
		return bucket.Decision{Allowed: req.Cost == 0}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.shareOf(now, lost, members, p, req)
	if sh == nil {
		return bucket.Decision{Allowed: req.Cost == 0}
	}
	if sh.limit != req.Limit {
		sh.savingUntil = 0 // the savings target was for the old limit
	}
	sh.limit, sh.usedAt = req.Limit, now
	if s.recordRepeat(req) {
		return sh.take(now, lost, members, &req.Limit, 0)
	}
	d := sh.take(now, lost, members, &req.Limit, req.Cost)
	if d.Allowed && req.Cost > 0 {
		// Charge at most this share's fraction of the burst. The holder's refill covers the rest.
		limit := max(req.Limit.Burst/int64(members)+1, req.Cost)
		s.recordCharge(now, p, sh, req, min(req.Cost, max(limit-sh.owed-sh.reserved, 0)))
	}
	return d
}

// MayAdmit reports whether a 1/members share of l can have a token at now, if the holder was lost
// no earlier than lost.
func (s *Shares) MayAdmit(now, lost bucket.Instant, members int, l *bucket.Limit) bool {
	if l.Window == bucket.Concurrency || l.KeepsHistory() {
		return false
	}
	if IsRate(l) {
		return refillTime(l, 1, members) <= now.Sub(lost)
	}
	s.mu.Lock()
	epoch := s.epoch
	s.mu.Unlock()
	w := newWindow(lost, epoch, members, *l)
	return w != nil && w.Take(now, w.plan, 1).Allowed
}

// Refund returns a just-admitted cost when another request denies the same check.
func (s *Shares) Refund(req *bucket.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.byKey[req.Key]
	if sh == nil || req.OnLost != bucket.Share || req.Cost == 0 || s.forgetRepeat(req) {
		return
	}
	if IsRate(&req.Limit) {
		sh.emptyAt -= bucket.Instant(refillTime(&req.Limit, req.Cost, int(sh.members)))
	} else if w := sh.window; w != nil && w.Bucket == w.after { // no refund after a later take
		w.Bucket = w.before
	}
	if s.cancelCharge(req) {
		return
	}
	s.subtractOwed(req.Key, sh, req.Cost)
}

// Sweep drops shares that equal new ones. lost returns when a partition's holder was lost; it runs
// under a lock and must not call s.
func (s *Shares) Sweep(now bucket.Instant, lost func(ring.Partition) bucket.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropOldIDs(now)
	left := sweepBatch
	for key, sh := range s.byKey { // random order eventually covers all
		left--
		if left < 0 {
			return
		}
		if sh.isFresh(now, lost(sh.part)) {
			delete(s.byKey, key)
		}
	}
}
