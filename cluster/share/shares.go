// Package share decides on keys whose holder cannot be reached: each node may admit its share of the tokens that the holder's bucket gains
// meanwhile.
//
// This package is part of Noria's engine. Applications do not need it.
//
// All shares of a key together admit no more tokens than its bucket would have gained since the loss, and never a second burst.
// The next holder is charged for the tokens that shares admitted.
//
// Sliding limits and limits with a ban have no shares, because only the holder knows their history.
//
// The package reads no clock and sends nothing. Package cluster passes the time, and delivers the charges.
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
	mu      sync.Mutex
	epoch   time.Time              // wall time of Instant 0; guarded by mu
	byKey   map[string]*share      // guarded by mu
	owing   map[string]*share      // the shares in byKey that owe something; guarded by mu
	byID    map[chargeID]*idCharge // requests that are charged on their own, and requests of which only the ID is sent; guarded by mu
	sentIDs int                    // the number of requests in byID of which only the ID is sent; guarded by mu
	due     map[ring.Partition]int // the number of charges that are not delivered yet; guarded by mu
	maxKeys int
}

const (
	// maxShares is the largest number of shares, some 200 bytes each. Beyond that, requests for new keys are denied.
	maxShares = 500_000

	// sweepShares is how many shares one sweep checks.
	sweepShares = 20_000
)

// New returns shares of at most maxKeys keys. epoch is the wall time of Instant 0, which determines when windows begin.
func New(epoch time.Time, maxKeys int) *Shares {
	return &Shares{
		epoch: epoch, maxKeys: min(maxKeys, maxShares),
		byKey: make(map[string]*share), owing: make(map[string]*share), byID: make(map[chargeID]*idCharge),
		due: make(map[ring.Partition]int),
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

// shareOf returns the share of req's key, and creates it if necessary. It returns nil if there are too many shares. If the limit
// is a rate, shareOf adjusts the share to the number of members. The caller holds mu.
func (s *Shares) shareOf(now, lost bucket.Instant, members int, p ring.Partition, req *bucket.Request) *share {
	sh := s.byKey[req.Key]
	if sh == nil {
		if len(s.byKey) >= s.maxKeys {
			return nil
		}
		sh = &share{limit: req.Limit, empty: lost, used: min(lost, now), part: p, members: int32(members)}
		s.byKey[strings.Clone(req.Key)] = sh
	}
	if int(sh.members) != members && IsRate(&req.Limit) {
		sh.resize(now, members, &req.Limit)
	}
	return sh
}

// TakenOver does nothing.
//
// Deprecated: A share keeps no tokens from one loss to the next, so it need not know of a new holder.
func (s *Shares) TakenOver(bucket.Instant, []ring.Partition) {}

// Take decides on req, whose limit is a rate, using this node's share of the bucket. The argument members is the number of nodes
// that share the rate, and lost is the time at which the holder of partition p was lost.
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
		sh.savingUntil = 0 // under the new limit it would save up a different number of tokens
	}
	sh.limit, sh.used = req.Limit, now
	if s.recall(req) {
		return sh.take(now, lost, members, &req.Limit, 0)
	}
	d := sh.take(now, lost, members, &req.Limit, req.Cost)
	if d.Allowed && req.Cost > 0 {
		// The holder is charged at most this share's part of a full bucket. If the share has admitted more than that, the
		// holder's bucket has gained the rest since the loss.
		limit := max(req.Limit.Burst/int64(members)+1, req.Cost)
		s.recordCharge(now, p, sh, req, min(req.Cost, max(limit-sh.owed-sh.reserved, 0)))
	}
	return d
}

// MayAdmit reports whether a node's share of the limit l can have a token at now, if the holder was lost no earlier than the given
// Instant. The argument members is the number of nodes that share the limit.
func (s *Shares) MayAdmit(now, lost bucket.Instant, members int, l *bucket.Limit) bool {
	if l.Window == bucket.Concurrency || l.KeepsHistory() {
		return false
	}
	if IsRate(l) {
		return priceOf(l, 1, members) <= now.Sub(lost)
	}
	s.mu.Lock()
	epoch := s.epoch
	s.mu.Unlock()
	w := newWindow(lost, epoch, members, *l)
	return w != nil && w.Take(now, w.plan, 1).Allowed
}

// Refund gives the cost of req back to the share that has just admitted it. It is for a check that was denied because of another
// request.
func (s *Shares) Refund(req *bucket.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sh := s.byKey[req.Key]
	if sh == nil || req.OnLost != bucket.Share || req.Cost == 0 || s.forgetRepeat(req) {
		return
	}
	if IsRate(&req.Limit) {
		sh.empty -= bucket.Instant(priceOf(&req.Limit, req.Cost, int(sh.members)))
	} else if w := sh.window; w != nil && w.Bucket == w.after { // if another request has taken tokens since, these tokens are lost
		w.Bucket = w.before
	}
	if s.cancelCharge(req) {
		return
	}
	s.reduceDebt(req.Key, sh, req.Cost)
}

// Sweep drops shares that need not be kept, because new ones would hold the same tokens. The function lost returns the time at
// which the holder of a partition was lost. That function is called with a lock held, and must not call s.
func (s *Shares) Sweep(now bucket.Instant, lost func(ring.Partition) bucket.Instant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropOldIDs(now)
	left := sweepShares
	for key, sh := range s.byKey { // the order is random, so each share is checked sooner or later
		left--
		if left < 0 {
			return
		}
		if sh.isFresh(now, lost(sh.part)) {
			delete(s.byKey, key)
		}
	}
}
