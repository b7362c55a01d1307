package quorum

import (
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A holder is silent while it is absent without evidence of its exit. It may only be slow, and still
// have its buckets.

const (
	// maxDrain is how long a holder that has disappeared is expected to be draining, or waited for by
	// one that is. It exceeds the usual drain timeouts.
	maxDrain = time.Minute

	// returnFences is how long a holder that is back needs to learn which of its copies others lack.
	returnFences = 2
)

// A silence lasts from when a holder becomes silent until all have exited or returned their copies.
type silence struct {
	isActive   bool
	since      bucket.Instant
	returnedAt bucket.Instant // when a silent holder was last seen to be returning
}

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
	if t.roster.inState[missing]+t.roster.inState[left] > 0 {
		for _, m := range t.roster.all {
			if m.isSilent(now) {
				since = min(since, m.since)
			}
		}
	}
	isReturning := s.returnedAt != 0 && now.Sub(s.returnedAt) < returnFences*t.fences.Timeout()
	if isReturning && !viewsAgree {
		s.returnedAt = now
	}
	if s.isActive && (isReturning || slices.ContainsFunc(t.holders, func(m *member) bool { return m.status.hasCopies })) {
		since = min(since, s.since)
	}
	s.since, s.isActive = since, since != Always
	return s.since, s.isActive
}
