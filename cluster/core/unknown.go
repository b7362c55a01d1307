package core

import (
	"math"
	"slices"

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

// A returnedCopy describes a copy that has been merged into an unknown partition.
type returnedCopy struct {
	whole  version // its term and its replica.whole
	isCold bool
	lacks  bucket.Loss // if it is cold: its own loss, or zero if it names none
}

// maxReturned is the number of returned copies that a partition remembers.
const maxReturned = 16

// isRecovered reports whether the returned copies make up for loss. The lost copy may have been unknown itself, and then its own,
// earlier loss must be recovered too.
func isRecovered(returned []returnedCopy, loss bucket.Loss) bool {
	lost := version{Term(loss.Term), loss.Round}
	return loss.Term > 0 && slices.ContainsFunc(returned, func(c returnedCopy) bool {
		if c.whole.compare(lost) < 0 {
			return false
		}
		return !c.isCold || c.whole.term.era() == lost.term.era() && c.lacks.Term < loss.Term && isRecovered(returned, c.lacks)
	})
}

// onReturned records that c has been merged, and ends the unknown state of p if nothing is missing.
func (n *Core) onReturned(p int, c returnedCopy) {
	loss, isUnknown := n.Store.Unknown(p)
	if isUnknown && c.whole.round > 0 {
		if n.returned == nil {
			n.returned = map[int][]returnedCopy{}
		}
		n.returned[p] = append(n.returned[p][max(len(n.returned[p])+1-maxReturned, 0):], c)
		if isRecovered(n.returned[p], loss) {
			n.setKnown(p)
		}
	}
}

func (n *Core) setKnown(p int) {
	n.Store.SetKnown(p)
	delete(n.returned, p)
	n.parts[p].lostTerm = 0
	if n.parts[p].state == holding {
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
