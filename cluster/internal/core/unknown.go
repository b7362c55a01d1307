package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A lost partition's spend is marked as unknown: see store.Store.SetUnknown. Returning copies are
// added, and the first that is full and recent enough clears the mark.

// updateRecovery tells the store which lost buckets may return: those lost while a holder was silent.
// Without a journal, no others can.
func updateRecovery(n *Core, now bucket.Instant) {
	since, isSilent := n.roster.Silence(now, sharesView(n.order, n.epoch))
	store.SetRecovery(n.Store, store.Recovery{MayReturn: isSilent, Since: since, WritesOff: n.Journal == nil})
}

// startCold marks p as lost at now.
func (n *Core) startCold(now bucket.Instant, p int) {
	q := &n.parts[p]
	// A Loss is the version of the missing buckets; its Round is a sequence number.
	lost := q.floor.get().highest().Later(versionAt(max(q.term, 1), 0))
	_ = n.Store.SetUnknown(now, p, store.Loss{Term: uint64(lost.Term), Round: lost.Seq}) // on failure, it only marks a cold start
}

// setKnown gives up on the lost buckets of p, which this node holds.
func (n *Core) setKnown(now bucket.Instant, p int) {
	n.Store.SetKnown(p)
	delete(n.returned, p)
	n.queueReplica(p) // the heir's replica has the same mark
	n.recordCopy(now, p)
}

// BeginAnew abandons the lost buckets of held unknown partitions, and returns the partition count.
// Keys continue from their known spend.
func (n *Core) BeginAnew(now bucket.Instant) int {
	n.fence.endIdle()
	parts := n.Store.UnknownPartitions()
	for _, p := range parts {
		n.setKnown(now, p)
	}
	return len(parts)
}
