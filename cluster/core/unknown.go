package core

import (
	"math"
	"slices"

	"github.com/noriahq/noria/bucket"
)

// A lost partition's spend is marked as unknown: see bucket.Store.SetUnknown. Returning copies are
// added, and the first that is full and recent enough clears the mark.

// losses has the terms whose buckets a partition lost in cold starts.
type losses struct {
	own  Term // lost when this node became the holder, or 0
	last Term // the highest known, of any holder
}

func (l *losses) recordOwn(term Term) { l.own, l.last = term, max(l.last, term) }

func (l *losses) clearOwn() { l.own = 0 }

func (l *losses) learn(term Term) { l.last = max(l.last, term) }

// updateRecovery tells the store which lost buckets may return: those lost while a holder was silent.
// Without a journal, no others can.
func updateRecovery(n *Core, now bucket.Instant) {
	since, isSilent := n.roster.Silence(now, sharesView(n.order, n.epoch))
	bucket.SetRecovery(n.Store, bucket.Recovery{MayReturn: isSilent, Since: since, WritesOff: n.Journal == nil})
}

func (n *Core) markUnknown(now bucket.Instant, p int) {
	q := &n.parts[p]
	// A Loss is the version of the missing buckets; its Round is a sequence number.
	loss := bucket.Loss{Term: uint64(max(q.term, q.floor.announced.term, 1))}
	if v := q.floor.announced.later(q.floor.watermark); loss.Term == uint64(v.term) {
		loss.Round = v.seq
	}
	_ = n.Store.SetUnknown(now, p, loss) // on failure, it only marks a cold start
}

// unknownSeq stands for a full replica with an unknown sequence number.
const unknownSeq = math.MaxUint64

// A returnedCopy is a copy merged into an unknown partition.
type returnedCopy struct {
	full   version // of the last full replica that it includes
	isCold bool
	loss   bucket.Loss // its own loss, if cold and known
}

func returnedFrom(store *bucket.Store, p int, full version) returnedCopy {
	_, isCold := store.Cold(p)
	loss, _ := store.Unknown(p)
	return returnedCopy{full, isCold, loss}
}

// maxReturned limits the copies remembered per partition.
const maxReturned = 16

// isRecovered reports whether the copies cover loss and, recursively, their own earlier losses.
func isRecovered(returned []returnedCopy, loss bucket.Loss) bool {
	lost := version{Term(loss.Term), loss.Round}
	return loss.Term > 0 && slices.ContainsFunc(returned, func(c returnedCopy) bool {
		if c.full.compare(lost) < 0 {
			return false
		}
		return !c.isCold || c.full.term.era() == lost.term.era() && c.loss.Term < loss.Term && isRecovered(returned, c.loss)
	})
}

func (n *Core) onReturned(p int, c returnedCopy) {
	loss, isUnknown := n.Store.Unknown(p)
	if isUnknown && c.full.seq > 0 {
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
	n.parts[p].losses.clearOwn()
	if n.parts[p].state == holding {
		n.queueReplica(p) // the heir's replica has the same mark
	}
}

// BeginAnew abandons the lost buckets of held unknown partitions, and returns the partition count.
// Keys continue from their known spend.
func (n *Core) BeginAnew(now bucket.Instant) int {
	n.fence.endIdle()
	parts := n.Store.UnknownPartitions()
	for _, p := range parts {
		n.setKnown(p)
		n.recordCopy(now, p)
	}
	return len(parts)
}
