package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// IsAdmitted reports whether this node votes. It is true before the first view, for a gateway, and for a node that leaves.
func (n *Core) IsAdmitted() bool {
	return n.rings.table == nil || n.Gateway || n.leaving || n.voters.Votes(n.Self)
}

// IsJoining reports whether id is this node or a holder of its view, and does not vote.
func (n *Core) IsJoining(id ring.Member) bool {
	return (id == n.Self && !n.Gateway || n.members[id] != nil) && !n.voters.Votes(id)
}

// Size returns the number of voters, including absent ones. A quorum is more than half of them.
func (n *Core) Size() int { return n.voters.Size() }

// Counted returns how many nodes may answer while a holder is missing: all holders and gateways that are present or missing. It is
// safe for concurrent use.
func (n *Core) Counted() int { return int(n.counted.Load()) }

// Halved reports whether this node sees exactly half of the voters, and no other member can still be deciding. In that case
// neither side of the network partition has a quorum.
func (n *Core) Halved(now bucket.Instant) bool {
	return !n.Gateway && !n.IsDeciding(now) && n.voters.IsHalved() && !n.roster.OthersMayDecide(now)
}

// Absent returns the members that disappeared without leaving and still count: first AbsentHolders, and then those that do not vote.
func (n *Core) Absent(now bucket.Instant) []Run {
	return append(n.AbsentHolders(now), convertRuns[Run](n.roster.Strays(now))...)
}

// AbsentHolders returns the voters that are not in the view, sorted by ID.
func (n *Core) AbsentHolders(now bucket.Instant) []Run { return convertRuns[Run](n.voters.Absent(now)) }

// Gone records evidence that the process of a run has exited. Neither that run nor an older one counts for the quorum afterward,
// unless it has a journal and the cluster has ever had three voters. If the view has a member of that name, Gone does nothing.
func (n *Core) Gone(now bucket.Instant, r Run) {
	n.roster.Exit(now, quorum.Run(r))
	n.followQuorum(now)
}

// ForgetMember makes an absent member stop counting: here immediately, and at all other members with the next beats. It is for an
// operator who knows that the member's process has ended. It returns false if id is not among Absent. A later run of id needs
// admission.
func (n *Core) ForgetMember(now bucket.Instant, id ring.Member) bool {
	defer n.followQuorum(now)
	return n.roster.Forget(now, id)
}

// VotersSaved reports that the record of Config.SaveVoters with that sequence number is on the disk.
func (n *Core) VotersSaved(now bucket.Instant, seq uint64) {
	n.agreement.Saved(seq)
	n.updateFence(now)
}

// Resign asks for the removal of this node, which leaves, from the voters. It reports whether the node may exit without costing the
// others a vote. The owner calls it until then, for a few seconds at most.
func (n *Core) Resign(now bucket.Instant) bool {
	defer n.updateFence(now)
	return n.rings.table == nil || n.Gateway || n.agreement.Resign(now)
}

// A Shutdown tells a stop of the whole cluster from a scale-down. A call of its method counts as a use of the Core.
type Shutdown struct {
	core *Core
	wait *quorum.Shutdown
}

// NewShutdown returns the Shutdown of n, which has been told to stop.
func NewShutdown(n *Core) Shutdown { return Shutdown{n, quorum.NewShutdown(n.agreement)} }

// MayDrain reports whether the node may announce that it drains. The owner calls it until then, which takes at most 10 s, and no
// time without a journal. If isTogether is true, all holders stop, so the announcement must not wait for anything else.
func (s Shutdown) MayDrain(now bucket.Instant) (ok, isTogether bool) {
	defer s.core.updateFence(now)
	return s.wait.MayDrain(now)
}

// Health has a node's reasons for a step-down.
type Health struct {
	DiskFailed  bool          // its journal fails or hangs
	Unreachable []ring.Member // holders that are alive, but to which its direct link stays broken
}

// SetHealth replaces this node's Health. The Core does not keep the slice.
func (n *Core) SetHealth(now bucket.Instant, h Health) {
	n.agreement.SetHealth(h.DiskFailed, h.Unreachable)
	n.updateFence(now)
}

// SteppedDown returns the holder to which a quorum has granted a step-down, or "". The owner leaves it out of the rings of its views,
// as long as these have two other holders.
func (n *Core) SteppedDown() ring.Member { return n.agreement.SteppedDown() }

// followQuorum applies any news about the members.
func (n *Core) followQuorum(now bucket.Instant) {
	if n.agreement.NeedsAdvance() {
		departures := n.roster.Departures()
		n.updateFence(now)
		if n.stopped && !n.Gateway || n.minority.isOn || departures != n.roster.Departures() {
			n.fence.endRest()
		}
	}
}

// convertRuns converts between the runs of this package and those of package quorum.
func convertRuns[To, From Run | quorum.Run](from []From) (to []To) {
	for _, r := range from {
		to = append(to, To(r))
	}
	return to
}

func idsOf(runs []quorum.Run) (ids []ring.Member) {
	for _, r := range runs {
		ids = append(ids, r.ID)
	}
	return ids
}
