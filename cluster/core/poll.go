package core

import (
	"math/bits"

	"github.com/noriahq/noria/bucket"
)

// A poll is the state of a gateway's beats. The holders tell each other which members are missing, so any holder that answers
// knows all that a gateway needs. A gateway therefore asks only a few in each Config.Call, in turns.
type poll struct {
	dueAt bucket.Instant // when the next holders have their turn
	turns uint64         // the number of turns so far
}

// polled is the number of holders that have their turn in one Config.Call.
const polled = 3

// isPolling reports whether this node sends its beats by pollHolders. A gateway that leaves has to reach all holders.
func (n *Core) isPolling() bool { return n.Gateway && !n.leaving }

// pollHolders sends beats to the holders that have their turn, and to those that are watched. A holder that is new or has just
// begun to leave gets one at once: a leaver that disappears without a recent answer would still count.
func (n *Core) pollHolders(now bucket.Instant) {
	isDue, count := now >= n.poll.dueAt, uint64(len(n.order))
	offset, _ := bits.Mul64(n.Boot*0x9e3779b97f4a7c15, count) // spreads the gateways over the holders
	for i, m := range n.order {
		hasTurn := (uint64(i)+offset+n.poll.turns)%count < polled
		isOverdue := now.Sub(m.beatAt) > n.Call && n.isWatched(m)
		if (isOverdue || isDue && (hasTurn || n.isWatched(m))) && m.inflight < maxInflight {
			n.sendBeat(now, m)
		}
	}
	if isDue {
		n.poll = poll{dueAt: now + bucket.Instant(n.Call), turns: n.poll.turns + polled}
	}
}

// isWatched reports whether this gateway needs an answer of m itself, or m needs its beats. That is so while m is silent, joins or
// leaves.
func (n *Core) isWatched(m *member) bool {
	return m.heardAt < m.beatAt || !m.counts() || !m.votes || m.draining || m.epoch == 0 || n.IsSilent != nil && n.IsSilent(m.id)
}
