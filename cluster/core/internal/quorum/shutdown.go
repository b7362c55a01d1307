package quorum

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

const (
	// stopTogether is the window in which stops count as simultaneous.
	stopTogether = time.Second

	// noticeWait is stopTogether plus time for a notice to arrive.
	noticeWait = stopTogether + stopTogether/4

	// slowStop is how long after a voter's removal a full stop may still be in progress.
	slowStop = 10 * time.Second

	maxShutdownWait = 10 * time.Second
)

// A Shutdown distinguishes a full-cluster stop from a scale-down: see rule 10.
type Shutdown struct {
	agreement *Agreement
	hasBegun  bool
	began     bucket.Instant
	noticeAt  bucket.Instant // when the number of leavers last rose
	leavers   int
}

// NewShutdown returns a Shutdown that begins at the first MayDrain.
func NewShutdown(a *Agreement) *Shutdown { return &Shutdown{agreement: a} }

// MayDrain reports whether this node may drain. isTogether means that all holders are stopping, so
// none takes partitions.
func (s *Shutdown) MayDrain(now bucket.Instant) (ok, isTogether bool) {
	t := s.agreement.table
	self := &t.self.status
	if !s.hasBegun {
		s.hasBegun, s.began = true, now
	}
	if !t.config.Durable || t.self.Gateway || t.set.IsOpen() || !self.hasQuorum {
		return true, false
	}
	isOverdue := now.Sub(s.began) >= maxShutdownWait
	if !self.isLeaving {
		if s.isLast(now) && !isOverdue {
			return false, false
		}
		self.isLeaving = true
		s.agreement.proposer.notifyAll()
	}
	leavers := count(t.holders, (*member).isLeaving)
	if leavers > s.leavers {
		s.noticeAt = now
	}
	s.leavers = leavers
	isTogether = leavers == len(t.holders)
	return isTogether || isOverdue || now.Sub(s.noticeAt) >= noticeWait, isTogether
}

// isLast reports whether this node is the last of a slow stop, and other voters have yet to resign.
// An earlier removal matters only if it left too few voters for a restart to do without one.
func (s *Shutdown) isLast(now bucket.Instant) bool {
	t := s.agreement.table
	hasShrunk := len(t.voters) < minVoters && now.Sub(s.agreement.planner.shrunkAt) < slowStop
	isSlow := hasShrunk || slices.ContainsFunc(t.holders, func(m *member) bool { return m.Draining })
	hasOtherVoter := slices.ContainsFunc(t.holders, func(m *member) bool { return m != t.self && m.counts })
	return isSlow && hasOtherVoter && count(t.holders, (*member).isLeaving) == len(t.holders)-1
}

func (m *member) isLeaving() bool { return m.Draining || m.status.isLeaving }
