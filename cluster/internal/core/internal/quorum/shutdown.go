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

// A Shutdown distinguishes a full-cluster stop from a scale-down: see rule 10 in doc.go.
type Shutdown struct {
	agreement *Agreement
	hasBegun  bool
	began     bucket.Instant
	noticeAt  bucket.Instant // when the latest leaver was first seen
	leavers   []*member
	early     []*member // the leavers that have gone stopTogether without another stop
}

// NewShutdown returns a Shutdown that begins at the first MayDrain.
func NewShutdown(a *Agreement) *Shutdown { return &Shutdown{agreement: a} }

// Watch records which holders are leaving. Call it after each Agreement.Advance, also before this
// node stops: gossip may report too late that an earlier leaver has begun to drain.
func (s *Shutdown) Watch(now bucket.Instant) {
	t := s.agreement.table
	if !t.config.Durable {
		return
	}
	hasLeft := func(m *member) bool { return !m.isLeaving() || !slices.Contains(t.holders, m) }
	s.leavers, s.early = slices.DeleteFunc(s.leavers, hasLeft), slices.DeleteFunc(s.early, hasLeft)
	if now.Sub(s.noticeAt) > stopTogether {
		s.early = append(s.early[:0], s.leavers...)
	}
	for _, m := range t.holders {
		if m.isLeaving() && !slices.Contains(s.leavers, m) {
			s.leavers, s.noticeAt = append(s.leavers, m), now
		}
	}
}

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
	s.Watch(now)
	if !self.isLeaving {
		if s.isLast(now) && !isOverdue {
			return false, false
		}
		self.isLeaving = true
		s.agreement.proposer.notifyAll()
		s.Watch(now)
	}
	isTogether = len(s.leavers) == len(t.holders)
	return isTogether || isOverdue || now.Sub(s.noticeAt) >= noticeWait, isTogether
}

// isLast reports whether this node is the last of a slow stop, and other voters have yet to resign.
// An earlier removal matters only if it left too few voters for a restart to do without one.
func (s *Shutdown) isLast(now bucket.Instant) bool {
	t := s.agreement.table
	hasShrunk := len(t.voters) < minVoters && now.Sub(s.agreement.planner.shrunkAt) < slowStop
	isSlow := hasShrunk || len(s.early) > 0 || slices.ContainsFunc(t.holders, func(m *member) bool { return m.Draining })
	hasOtherVoter := slices.ContainsFunc(t.holders, func(m *member) bool { return m != t.self && m.counts })
	return isSlow && hasOtherVoter && len(s.leavers) == len(t.holders)-1
}

func (m *member) isLeaving() bool { return m.Draining || m.status.isLeaving }
