package quorum

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A holder is silent while it is absent without evidence of its exit. It may only be slow, and still
// have its buckets.

const (
	// maxDrain is how long a holder that has disappeared may still be draining, and how long a
	// draining holder waits for it. It exceeds the usual drain timeouts.
	maxDrain = time.Minute

	// returnFences times Fences.Timeout is how long others need to tell a holder that is back which
	// of its copies they lack.
	returnFences = 2
)

// A silence lasts from when a holder becomes silent until all have exited or returned their copies.
type silence struct {
	isActive   bool
	since      bucket.Instant
	slack      time.Duration  // how late since may be, if a peer reported it
	returnedAt bucket.Instant // when a silent holder was last seen to be returning, or 0
	returning  []*member      // those holders
}

func (s *silence) onReturned(now bucket.Instant, m *member) {
	s.returnedAt = now
	if !slices.Contains(s.returning, m) {
		s.returning = append(s.returning, m)
	}
}

func (s *silence) endReturn() { s.returnedAt, s.returning = 0, nil }

// isSilent includes a leaver that has not announced its exit, because gossip also drops slow ones.
func (m *member) isSilent(now bucket.Instant) bool {
	mayBeDraining := m.state == left && m.status.seq > 0 && !m.status.isStopping && !m.status.resigns && now.Sub(m.since) < maxDrain
	return !m.Gateway && (m.state == missing || mayBeDraining)
}

// Silence returns when the current silence began, if there is one. viewsAgree is as in Local. Call
// it regularly, because it also notices the end.
func (t *Table) Silence(now bucket.Instant, viewsAgree bool) (since bucket.Instant, isActive bool) {
	s := &t.silence
	since = Always
	hasNonVoter := false
	if t.roster.inState[missing]+t.roster.inState[left] > 0 {
		for _, m := range t.roster.all {
			if !m.isSilent(now) {
				continue
			}
			since, hasNonVoter = min(since, m.since), hasNonVoter || m.voter.ID == ""
			if s.isActive && (m.status.hasCopies || slices.Contains(s.returning, m)) { // it still has its copies, so its return starts over
				s.onReturned(now, m)
			}
		}
	}
	s.advanceReturn(now, t, viewsAgree)
	t.self.status.silentFor = 0
	isReturning := s.isActive && (s.returnedAt != 0 || slices.ContainsFunc(t.holders, func(m *member) bool { return m.status.hasCopies }))
	if isReturning || s.isActive && since != Always { // a restarted peer may report the silent holders anew
		since = min(since, s.since)
	}
	// A peer may still have the silent holders in its view, or may have started after they lost their votes.
	if isReturning || since != Always && !viewsAgree || hasNonVoter {
		t.self.status.silentFor = min(max(now.Sub(since), 1), store.RecoveryWait)
	}
	// A node that joined or stalled meanwhile has seen nobody missing.
	for _, m := range t.holders {
		if d := m.status.silentFor; d > 0 && m != t.self && m.statusAt-bucket.Instant(d) < since {
			since, s.slack = m.statusAt-bucket.Instant(d), max(s.slack, t.fences.timeoutOf(m))
		}
	}
	s.since, s.isActive = since, since != Always
	if !s.isActive {
		s.slack = 0
	}
	return s.since - bucket.Instant(s.slack), s.isActive
}

// HasSilence reports whether the last call of Silence found one.
func (t *Table) HasSilence() bool { return t.silence.isActive }

// advanceReturn ends a return once every holder has reported its copies. A holder has done so,
// however slow it is, once it responds to a message sent late enough.
func (s *silence) advanceReturn(now bucket.Instant, t *Table, viewsAgree bool) {
	toldAt := s.returnedAt + bucket.Instant(returnFences*t.fences.Timeout())
	switch {
	case s.returnedAt == 0:
	case !slices.ContainsFunc(s.returning, func(m *member) bool { return m.state < exited }): // their copies are gone
		s.endReturn()
	case !viewsAgree:
		s.returnedAt = now
	case !slices.ContainsFunc(t.holders, func(m *member) bool { return m.confirmedAt < toldAt }):
		s.endReturn()
	}
}
