package core

import (
	"math"

	"github.com/noriahq/noria/bucket"
)

// A node with a journal marks a lost partition as unknown: see bucket.Store.SetUnknown. Copies from before the loss are added to it,
// and the first one that is whole and new enough ends that state.

// markUnknown marks p, which starts without all its buckets.
func (n *Core) markUnknown(now bucket.Instant, p int) {
	q := &n.parts[p]
	loss := bucket.Loss{Term: uint64(max(q.term, q.namedVersion.term, 1))}
	if v := q.namedVersion.later(q.watermark); loss.Term == uint64(v.term) {
		loss.Round = v.round
	}
	_ = n.Store.SetUnknown(now, p, loss) // if the store is full, p is only cold
}

// anyWhole stands for the number of a whole replica that is not known.
const anyWhole = math.MaxUint64

// onReturned ends the unknown state of p if a copy that has been merged is the lost one. That copy is not cold itself. The argument
// has its term, and its replica.whole. onReturned reports whether p was unknown.
func (n *Core) onReturned(p int, whole version) (wasUnknown bool) {
	loss, isUnknown := n.Store.Unknown(p)
	if isUnknown && whole.round > 0 && whole.compare(version{Term(loss.Term), loss.Round}) >= 0 {
		n.setKnown(p)
	}
	return isUnknown
}

func (n *Core) setKnown(p int) {
	n.Store.SetKnown(p)
	if n.parts[p].lostTerm = 0; n.parts[p].state == holding {
		n.queueReplica(p) // the heir's replica has the same mark
	}
}

// BeginAnew gives up the lost buckets of the unknown partitions that this node holds, and returns their number. Their keys go on
// from the known spending.
func (n *Core) BeginAnew(now bucket.Instant) int {
	n.fence.endRest()
	parts := n.Store.UnknownPartitions()
	for _, p := range parts {
		n.setKnown(p)
		n.recordCopy(now, p)
	}
	return len(parts)
}
