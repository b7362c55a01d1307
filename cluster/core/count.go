package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// Counts are the totals of a Core since New. Nothing depends on them.
type Counts struct {
	Claims uint64       // rounds in which this node asked other members for partitions
	Moved  [hows]uint64 // the number of partitions, by the way in which they came to this node or left it
	Fenced uint64       // times that this node stopped deciding because more than half of the members did not hear it
}

// A Standing describes the partitions of a node at one moment.
type Standing struct {
	Counts

	Held    int  // partitions that this node decides on
	Wanted  int  // partitions that this node should hold and does not hold yet
	Out     int  // partitions frozen and on their way to another node
	In      int  // wanted partitions that another node has promised
	Stale   int  // partitions whose buckets are here, frozen, while another node may decide
	Exposed int  // partitions held here whose heir has no whole replica yet
	Copies  int  // partitions whose replica is here
	Term    Term // the highest term of a partition held here

	// Lag is the age of the oldest change that an heir has not acknowledged. If there is no such change, it is how long the last
	// acknowledgment took.
	Lag time.Duration
}

// Standing counts this node's partitions by their state. It visits all partitions.
func (n *Core) Standing(now bucket.Instant) Standing {
	s := Standing{Counts: n.tally.counts, Held: n.held}
	for p := range n.parts {
		q := &n.parts[p]
		switch q.state {
		case holding:
			s.Term = max(s.Term, q.term)
			if q.heir == nil && n.rings.heirOf(p) != nil {
				s.Exposed++
			}
		case sending:
			s.Out++
		case stale:
			s.Stale++
		case away:
		}
		if q.replicaTerm > 0 {
			s.Copies++
		}
		if n.wantsPartition(p) {
			s.Wanted++
			if q.promisedBy != nil {
				s.In++
			}
		}
	}
	for _, m := range n.order {
		s.Lag = max(s.Lag, m.replicaLag(now))
	}
	if n.lapse.isOn { // for others a lapse looks like any time without a majority
		s.Held, s.Stale, s.Exposed = 0, s.Stale+s.Held, 0
	}
	return s
}

// recordAck records whether m has acknowledged the changes in a message. The argument sent is when the message was sent.
func (m *member) recordAck(now, sent bucket.Instant, arrived bool) {
	switch {
	case !arrived && m.behindSince == 0:
		m.behindSince = max(sent, 1)
	case arrived:
		m.behindSince, m.ackTook = 0, now.Sub(sent)
	}
}

// replicaLag returns the age of the oldest change that m has not acknowledged, or how long its last acknowledgment
// took.
func (m *member) replicaLag(now bucket.Instant) time.Duration {
	if m.behindSince != 0 {
		return now.Sub(m.behindSince)
	}
	return m.ackTook
}

// How is the way in which partitions came to this node or left it.
type How uint8

// The ways in which partitions move.
const (
	TakenIn    How = iota // the other member handed them to this node, with all buckets
	HandedOver            // this node handed them to the other member
	Promoted              // they were orphans, and this node started them from their replicas
	Cold                  // they were orphans without a complete replica, so buckets were lost
	Founded               // they had never had a holder
	Fenced                // this node stopped deciding on them because too few members heard it
	GivenUp               // this node stopped holding them, because the other member holds them at a higher term
	hows
)

// A Move describes how partitions moved, and names the other member involved. With is "" if there was none.
type Move struct {
	How  How
	With ring.Member
}

// A tally counts events for Standing and Moves.
type tally struct {
	counts Counts
	moves  map[Move]int // since the last call of Core.Moves
}

// countMove counts a partition that moved, for Standing and Moves.
func (t *tally) countMove(how How, with ring.Member) {
	if t.moves == nil {
		t.moves = map[Move]int{}
	}
	t.moves[Move{how, with}]++
	t.counts.Moved[how]++
}

// Moves returns the number of partitions that moved since the last call, for each Move. It returns nil if none moved.
func (n *Core) Moves() map[Move]int {
	moves := n.tally.moves
	n.tally.moves = nil
	return moves
}
