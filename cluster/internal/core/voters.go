package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// This file exposes package quorum, which tracks the voters: the members that count toward a
// quorum.

// IsAdmitted reports whether this node votes. It is also true before the first view, for gateways,
// and while draining.
func (n *Core) IsAdmitted() bool {
	return n.rings.table == nil || n.Gateway || n.leaving || n.voters.Votes(n.Self)
}

// IsJoining reports whether id, possibly this node, is a holder without a vote.
func (n *Core) IsJoining(id ring.Member) bool {
	return (id == n.Self && !n.Gateway || n.members[id] != nil) && !n.voters.Votes(id)
}

// Size returns the number of voters, including absent ones. A quorum is more than half of them.
func (n *Core) Size() int { return n.voters.Size() }

// Counted returns how many nodes may serve degraded responses: all holders and gateways, present or
// missing. It is safe for concurrent use.
func (n *Core) Counted() int { return int(n.counted.Load()) }

// IsEvenSplit reports whether this node sees exactly half of the voters, and neither side can be
// serving.
func (n *Core) IsEvenSplit(now bucket.Instant) bool {
	return !n.Gateway && !n.IsDeciding(now) && n.voters.IsEvenSplit() && !n.roster.OthersMayDecide(now)
}

// Absent returns the missing members that still count: AbsentHolders, then non-voters.
func (n *Core) Absent(now bucket.Instant) []Incarnation {
	return append(n.AbsentHolders(now), convertIncarnations[Incarnation](n.roster.MissingNonVoters(now))...)
}

// AbsentHolders returns the voters that are not in the view, sorted by ID.
func (n *Core) AbsentHolders(now bucket.Instant) []Incarnation {
	return convertIncarnations[Incarnation](n.voters.Absent(now))
}

// MarkExited records evidence that r has exited, unless the view has that name. That incarnation and
// older ones stop counting toward the quorum, unless they journal and the cluster has ever had
// three voters. Call it between View and Outbox if possible, which saves the failover a claim round.
func (n *Core) MarkExited(now bucket.Instant, r Incarnation) {
	n.roster.Exit(now, quorum.Incarnation(r))
	n.advanceQuorum(now)
	if c := &n.claim; c.beganEarly && c.isUnsent(n.out) {
		c.beganEarly = n.roster.OthersMayDecide(now)
	}
}

// ForgetMember lets an operator exclude a member known to have exited. It applies immediately, and
// spreads by heartbeat. It returns false if id is not in Absent. If id restarts, it needs
// admission.
func (n *Core) ForgetMember(now bucket.Instant, id ring.Member) bool {
	defer n.advanceQuorum(now)
	return n.roster.Forget(now, id)
}

// VotersSaved reports that record seq of Config.SaveVoters is durable.
func (n *Core) VotersSaved(now bucket.Instant, seq uint64) {
	n.agreement.Saved(seq)
	n.updateFence(now) // advances the agreement, and recomputes the deadline for serving
}

// Resign requests this leaving node's removal from the voters, and reports whether it may exit
// without costing a vote. Poll it for at most a few seconds.
func (n *Core) Resign(now bucket.Instant) bool {
	defer n.updateFence(now)
	return n.rings.table == nil || n.Gateway || n.agreement.Resign(now)
}

// A Shutdown distinguishes a full-cluster stop from a scale-down. It requires exclusive access to the Core.
type Shutdown struct{ core *Core }

// NewShutdown begins n's shutdown.
func NewShutdown(n *Core) Shutdown { return Shutdown{n} }

// MayDrain reports whether the node may announce that it is draining. Poll it; that takes up to 10
// s with a journal, and no time otherwise. isTogether means that all holders are stopping, so the
// announcement must not be delayed.
func (s Shutdown) MayDrain(now bucket.Instant) (ok, isTogether bool) {
	defer s.core.updateFence(now)
	return s.core.shutdown.MayDrain(now)
}

// Health has a node's reasons to step down: to give up its partitions, but keep its vote.
type Health struct {
	DiskFailed  bool          // its journal fails or hangs
	Unreachable []ring.Member // live holders whose direct link stays broken
}

// SetHealth replaces this node's Health. The Core does not keep the slice.
func (n *Core) SetHealth(now bucket.Instant, h Health) {
	n.agreement.SetHealth(h.DiskFailed, h.Unreachable)
	n.updateFence(now)
}

// SteppedDown returns the holder whose step-down a quorum granted, or "". The caller omits it from
// the rings while they have two other holders.
func (n *Core) SteppedDown() ring.Member { return n.agreement.SteppedDown() }

// advanceQuorum applies pending membership changes.
func (n *Core) advanceQuorum(now bucket.Instant) {
	if n.agreement.NeedsAdvance() {
		departures := n.roster.Departures() // changes whenever a voter stops counting
		n.updateFence(now)
		// Wake the tick loop if this node has no quorum, may lack a true one, or lost a voter.
		if n.stopped && !n.Gateway || n.minority.isActive || departures != n.roster.Departures() {
			n.fence.endIdle()
		}
	}
}

func convertIncarnations[To, From Incarnation | quorum.Incarnation](from []From) (to []To) {
	for _, r := range from {
		to = append(to, To(r))
	}
	return to
}

func idsOf(incarnations []quorum.Incarnation) (ids []ring.Member) {
	for _, r := range incarnations {
		ids = append(ids, r.ID)
	}
	return ids
}
