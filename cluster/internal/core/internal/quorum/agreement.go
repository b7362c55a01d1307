package quorum

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Members agree by Paxos on the voter set, those who count toward the quorum. Every heartbeat
// carries the sender's status, which has its requests and Paxos state. One holder, the coordinator,
// proposes changes. The set is open until the first one is agreed. A holder that steps down gives
// up its partitions but still votes. doc.go has the numbered rules.

// An Agreement keeps a Table's voter set current by exchanging statuses.
type Agreement struct {
	table    *Table
	acceptor acceptor
	proposer proposer
	planner  planner

	digest, lastDigest string // of the set and its predecessor
	adoptedAt          bucket.Instant
	quorumSince        bucket.Instant
	isFinishing        bool
	stoppingSince      bucket.Instant
	mergingUntil       bucket.Instant // see IsMerging
	revision           uint64         // of the table at the last Advance
	isChanged          bool           // a status has changed since then
}

// Local is the node state that an Agreement needs.
type Local struct {
	IsDrained  bool // leaving, with all partitions handed off
	IsSettled  bool // bootstrapped, and views have converged
	IsSealed   bool // it has stopped serving permanently
	HasCopies  bool // it has buckets that their holders may lack
	ViewsAgree bool // all present holders share this node's view
	MayExtend  bool // this node may have partitions, and all present holders can honor an extended fence
}

// NewAgreement returns the Agreement for t.
func NewAgreement(t *Table) *Agreement {
	a := &Agreement{
		table: t, digest: t.set.digest(), acceptor: acceptor{table: t}, proposer: proposer{table: t},
		planner: planner{table: t, shrunkAt: Never},
	}
	t.self.status.digest = a.digest
	return a
}

// Start loads the last saved record, if any, and saves a new one. Call it before the first view. If
// the stored data is from a release without voter sets, the record is ignored but the node keeps its vote.
func (a *Agreement) Start(now bucket.Instant, record []byte, hasOlderFiles bool) {
	t := a.table
	r, err := readRecord(record)
	if hasOlderFiles {
		t.self.status.diskSince = 0
	} else if err == nil {
		t.self.status.diskSince = r.diskSince
		a.setVoters(now, r.set)
		a.acceptor.vote = r.vote
		t.fences.assume(now, r.longestFence, anyMember)
		for _, m := range t.voters {
			if m != t.self {
				m.Boot++ // gateways may report the saved incarnation's exit, so wait for the next
			}
		}
	}
	a.acceptor.save()
}

// Saved reports that record seq is durable.
func (a *Agreement) Saved(seq uint64) { a.acceptor.onSaved(seq) }

// Digest returns the short status for non-heartbeat responses.
func (a *Agreement) Digest() string { return a.digest }

// Status returns the encoded status for a heartbeat or its response.
func (a *Agreement) Status(to ring.Member) string {
	t := a.table
	t.self.status.seq++
	s, m := t.self.status, t.roster.all[to]
	if m == nil || m.state != present {
		m = &member{}
	}
	if m.status.digest != a.digest && (m.isDue || m.status.digest == "" || m.statusAt >= a.adoptedAt) {
		s.set = t.set
	}
	if m.status.ballot != s.promised || m.status.proposal != nil {
		s.value = nil
	}
	if !m.isHolder() {
		s.ballot, s.proposal = ballot{}, nil
	}
	for _, v := range t.voters {
		if v.state == left && !t.set.IsOpen() {
			s.left = append(s.left, Incarnation{ID: v.ID, Boot: v.Boot})
		} else if v.state == forgotten {
			s.forgotten = append(s.forgotten, Incarnation{ID: v.ID, Boot: v.Boot})
		}
	}
	s.fence, s.acks, m.isDue = t.fences.statusFor(m), t.fences.reportsFor(m), false
	return string(s.appendBody(binary.AppendUvarint(append(make([]byte, 0, 64), a.digest...), s.seq)))
}

// Observe records a present member's status, unless it is outdated, invalid or only a digest.
func (a *Agreement) Observe(now bucket.Instant, from ring.Member, encoded string) {
	if len(encoded) <= digestBytes {
		return
	}
	t, r := a.table, newReader(encoded[digestBytes:])
	m, digest, seq := t.roster.all[from], encoded[:digestBytes], r.Uint()
	if r.Failed || r.Rest == "" || seq <= m.status.seq {
		return
	}
	if body := r.Rest; body != m.body || digest != m.status.digest {
		s := r.status()
		if r.Failed {
			return
		}
		if s.resigns && !m.status.resigns {
			a.onResigned(now, m)
		}
		m.status, m.body, a.isChanged = s, body, true
	}
	s := &m.status
	s.digest, s.seq, m.statusAt = digest, seq, now
	if other := s.set; other != nil && other.Origin != t.set.Origin && min(other.Origin, t.set.Origin) != 0 {
		a.mergingUntil = now + bucket.Instant(mergeTime)
	}
	if s.set != nil && digest != a.digest && s.set.supersedes(s.hasQuorum, t.set, t.self.status.hasQuorum) {
		a.adopt(now, s.set)
	}
	if digest == a.digest {
		t.end(now, left, s.left)
		t.end(now, forgotten, s.forgotten)
		a.acceptor.onRequest(m)
	}
	t.fences.onStatus(m)
}

// mergeTime exceeds the time for two clusters to merge.
const mergeTime = time.Minute

// IsMerging reports recent contact with a separately bootstrapped cluster, whose terms are unrelated.
func (a *Agreement) IsMerging(now bucket.Instant) bool { return now < a.mergingUntil }

// Confirm records a holder's response to a message sent at sent. Call Observe first.
func (a *Agreement) Confirm(from ring.Member, sent bucket.Instant, encoded string) {
	t, digest := a.table, encoded[:min(len(encoded), digestBytes)]
	m := t.roster.all[from]
	m.heardAt = max(m.heardAt, sent)
	isEarlier := digest == a.lastDigest || digest == m.status.digest && m.status.set != nil && m.status.set.Origin == t.set.Origin
	if m.status.seq > 0 && (digest == a.digest || isEarlier) {
		m.confirmedAt = max(m.confirmedAt, sent)
	}
}

// ConfirmHeartbeat is Confirm for a heartbeat, whose round trip determines the fence.
func (a *Agreement) ConfirmHeartbeat(now bucket.Instant, from ring.Member, sent bucket.Instant, encoded string) {
	f, m := &a.table.fences, a.table.roster.all[from]
	if len(encoded) > digestBytes {
		m.statusSince = max(m.statusSince, sent)
	}
	before := f.Own()
	f.confirmHeartbeat(now, sent, func() { a.Confirm(from, sent, encoded) })
	a.isChanged = a.isChanged || f.Own() < before // the deadline must shrink before a status reports that
}

func (a *Agreement) setVoters(now bucket.Instant, s *Set) {
	t := a.table
	t.fences.carryForward(now, s)
	a.lastDigest, a.digest, a.adoptedAt = a.digest, s.digest(), now
	if s.Origin != t.set.Origin {
		a.lastDigest = a.digest
	}
	a.planner.onAdopt(now, s)
	t.setVoters(now, s)
	t.self.status.digest = a.digest
}

// adopt installs s and starts a new Paxos instance.
func (a *Agreement) adopt(now bucket.Instant, s *Set) {
	a.setVoters(now, s)
	a.proposer.reset(now)
	a.acceptor.vote = vote{}
	a.acceptor.save()
}

// NeedsAdvance reports whether anything but the time has changed since the last Advance.
func (a *Agreement) NeedsAdvance() bool { return a.isChanged || a.revision != a.table.revision }

// Advance makes all possible progress. Afterward, send heartbeats as IsDue requires.
func (a *Agreement) Advance(now bucket.Instant, local Local) {
	t := a.table
	t.self.status.hasCopies = local.HasCopies
	t.self.status.isEmpty = t.self.status.isStopping && local.IsDrained
	if t.fences.advance(now, local) {
		a.acceptor.save()
	}
	for range maxVoters {
		if t.self.Gateway {
			break
		}
		a.updateStatus(now, local)
		a.planner.watchDown(now)
		if a.planner.coordinator(now) != t.self {
			a.proposer.reset(now)
			break
		}
		chosen := a.proposer.advance(now, &a.acceptor, func() *Set { return a.planner.next(now, local.IsSettled) })
		if chosen == nil {
			break
		}
		a.adopt(now, chosen)
		a.proposer.notifyAll()
	}
	a.isChanged, a.revision = false, t.revision
}

// updateStatus updates this node's requests to the coordinator. A holder applies only once a quorum
// hears it, so an unreachable one never counts. It first waits up to Config.Fence for the remaining
// holders, which could not hear its vote.
//
// If all holders leave, protected voters (those with a disk: see rule 4) stay in the set, so that
// any quorum can restart. Others resign after stopTogether, so that the last can finish their
// requests.
func (a *Agreement) updateStatus(now bucket.Instant, local Local) {
	t := a.table
	s, since := &t.self.status, now-bucket.Instant(t.fences.Timeout())
	if !s.hasQuorum {
		a.quorumSince = now
	}
	s.hasQuorum = t.electorate.ConfirmedAt(nil) > since
	applies := s.hasQuorum &&
		(a.quorumSince <= since || !slices.ContainsFunc(t.holders, func(m *member) bool { return m.confirmedAt <= since }))
	anyStays := slices.ContainsFunc(t.holders, func(m *member) bool { return !m.Draining })
	hasWaited := s.isStopping && now.Sub(a.stoppingSince) >= stopTogether && !t.isProtected(t.self)
	resigns := anyStays && (local.IsDrained && !a.keepsVote() || s.isStopping) || hasWaited
	if applies == s.applies && resigns == s.resigns {
		return
	}
	if resigns && !s.resigns {
		a.onResigned(now, t.self)
	}
	s.applies, s.resigns = applies, resigns
	if applies && t.set.IsOpen() && !t.self.presumed {
		t.ObserveAdmission(t.self.ID, true)
		a.proposer.notifyAll()
	}
	if m := a.planner.coordinator(now); m != nil {
		m.isDue = true
	}
}

// onResigned makes the coordinator check who still responds: see planner.isViableSince.
func (a *Agreement) onResigned(now bucket.Instant, m *member) {
	m.resignedAt = now
	if a.planner.coordinator(now) == a.table.self {
		a.proposer.notifyAll()
	}
}

// SetFinishing records whether this node stays after its handoff to finish requests.
func (a *Agreement) SetFinishing(is bool) { a.isFinishing = is }

// keepsVote reports whether this drained node should vote while finishing requests, because an odd
// set would tolerate one failure less without it. Concurrent leavers do not, since they may be
// killed together.
func (a *Agreement) keepsVote() bool {
	t := a.table
	return a.isFinishing && t.self.counts && len(t.voters)%2 == 1 && count(t.voters, func(m *member) bool { return m.Draining }) == 1
}

// IsDue reports whether a present holder needs a heartbeat immediately.
func (a *Agreement) IsDue(id ring.Member) bool { return a.table.roster.all[id].isDue }

// IsSteady reports whether a present holder has the same set and no change is pending.
func (a *Agreement) IsSteady(id ring.Member) bool {
	m := a.table.roster.all[id]
	return m.status.digest == a.digest && a.table.self.status.ballot == ballot{}
}

// SetHealth sets the reasons for a step-down: a failed disk, and persistently broken links.
func (a *Agreement) SetHealth(diskFailed bool, unreachable []ring.Member) {
	s := &a.table.self.status
	unreachable = slices.Sorted(slices.Values(unreachable))
	if unreachable = unreachable[:min(len(unreachable), maxUnreachable)]; s.diskFailed != diskFailed ||
		!slices.Equal(s.unreachable, unreachable) {
		s.diskFailed, s.unreachable = diskFailed, unreachable
		a.proposer.notifyAll()
	}
}

// HasFailedDisk reports a present holder's disk status.
func (a *Agreement) HasFailedDisk(id ring.Member) bool {
	return a.table.roster.all[id].status.diskFailed
}

// IsStopping reports whether a present holder has announced its exit.
func (a *Agreement) IsStopping(id ring.Member) bool { return a.table.roster.all[id].status.isStopping }

// SteppedDown returns the holder that has stepped down, or "".
func (a *Agreement) SteppedDown() ring.Member {
	down := a.table.set.Down
	if m := a.table.roster.all[down.ID]; m != nil && m.state == present && m.Boot != down.Boot {
		return ""
	}
	return down.ID
}

// Resign announces this node's exit. It returns true once a quorum has saved the removal, or none
// will happen.
func (a *Agreement) Resign(now bucket.Instant) bool {
	t := a.table
	s := &t.self.status
	if !s.isStopping {
		s.isStopping, a.stoppingSince = true, now
		a.proposer.notifyAll()
	}
	switch {
	case !s.isSaved && !s.diskFailed, t.fences.isEndPending():
		return false
	case t.set.IsOpen() || !s.hasQuorum || !slices.ContainsFunc(t.holders, func(m *member) bool { return !m.status.isStopping }):
		return true
	case t.self.counts:
		isReplaceable := slices.ContainsFunc(t.holders, func(m *member) bool { return !m.counts && !m.Draining })
		return !isReplaceable && !a.planner.isViable(now, t.set.without(t.self.ID))
	}
	return t.electorate.isQuorum(func(m *member) bool { return m.status.digest == a.digest && m.status.isSaved })
}
