package core

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// sendBeats sends a beat to each member whose last beat from this node is at least the given interval old.
func (n *Core) sendBeats(now bucket.Instant, interval time.Duration) {
	for _, m := range n.order {
		if now-m.beatAt >= bucket.Instant(interval) && m.inflight < maxInflight {
			n.sendBeat(now, m)
		}
	}
}

// togetherMost is the largest number of other members for which the nodes synchronize their beats. In a larger fleet, each node
// would have to answer too many others at once.
const togetherMost = 16

// beatInterval returns the interval at which this node sends beats.
func (n *Core) beatInterval() time.Duration {
	switch {
	case n.Gateway && !n.leaving:
		return n.Call
	case n.Gateway, n.quiet: // holders tell from the beats of a leaving gateway whether it has left or is cut off
		return max(n.Fence/5, n.Beat)
	}
	return n.Beat
}

// maxInflight bounds the cost of a silent member: if that many messages to it have no answer, this node sends it no more beats.
const maxInflight = 16
