package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Counts are informational totals since New.
type Counts struct {
	Claims uint64             // rounds of requesting partitions from all members
	Moved  [moveCauses]uint64 // partitions moved, by cause
	Fenced uint64             // times this node stopped serving for lack of a quorum
}

// A PartitionStats is a snapshot of a node's partition counts.
type PartitionStats struct {
	Counts

	Held         int  // served here
	Wanted       int  // targeted here but not yet held
	Out          int  // being handed off
	In           int  // wanted, and promised by another node
	Stale        int  // kept here unserved, while another node may serve
	Unreplicated int  // held without a full replica
	Replicas     int  // replicas kept here
	Term         Term // highest among held partitions

	// Lag is the age of the oldest unacknowledged change, or else the last acknowledgment's latency.
	Lag time.Duration
}

// PartitionStats scans all partitions and counts them by state.
func (n *Core) PartitionStats(now bucket.Instant) PartitionStats {
	s := PartitionStats{Counts: n.stats.counts, Held: n.held}
	for p := range n.parts {
		q := &n.parts[p]
		switch q.state {
		case holding:
			s.Term = max(s.Term, q.term)
			if q.replication.get().heir == nil && n.rings.heirOf(p) != nil {
				s.Unreplicated++
			}
		case sending:
			s.Out++
		case stale:
			s.Stale++
		case absent:
		}
		if q.replica.get().Exists() {
			s.Replicas++
		}
		if n.wantsPartition(p) {
			s.Wanted++
			if q.claim().get().promisedBy != nil { // a member has agreed to send it
				s.In++
			}
		}
	}
	for _, m := range n.order {
		s.Lag = max(s.Lag, m.replicaLag(now))
	}
	if n.suspension.isActive { // reported like any quorum loss
		s.Held, s.Stale, s.Unreplicated = 0, s.Stale+s.Held, 0
	}
	return s
}

func (m *member) recordAck(now, sent bucket.Instant, arrived bool) {
	switch {
	case !arrived && m.behindSince == 0:
		m.behindSince = max(sent, 1)
	case arrived:
		m.behindSince, m.ackLatency = 0, now.Sub(sent)
	}
}

func (m *member) replicaLag(now bucket.Instant) time.Duration {
	if m.behindSince != 0 {
		return now.Sub(m.behindSince)
	}
	return m.ackLatency
}

// A MoveCause says why this node started or stopped holding a partition.
type MoveCause uint8

// Causes of partition moves.
const (
	TakenIn    MoveCause = iota // received by handoff
	HandedOver                  // sent by handoff
	Promoted                    // failed over from a replica
	Cold                        // failed over without an up-to-date replica, losing buckets
	Founded                     // never held before
	Fenced                      // stopped for lack of a quorum
	GivenUp                     // yielded to a holder with a higher term
	moveCauses
)

// A Move is a cause and the other member involved, if any.
type Move struct {
	Cause MoveCause
	With  ring.Member
}

type stats struct {
	counts Counts
	moves  map[Move]int // since the last call of Core.Moves
}

func (t *stats) countMove(how MoveCause, with ring.Member) {
	if t.moves == nil {
		t.moves = map[Move]int{}
	}
	t.moves[Move{how, with}]++
	t.counts.Moved[how]++
}

// Moves returns the partition count of each Move since the last call, or nil if there were none.
func (n *Core) Moves() map[Move]int {
	moves := n.stats.moves
	n.stats.moves = nil
	return moves
}
