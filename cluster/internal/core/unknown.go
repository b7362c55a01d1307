package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
)

// A failover that finds no up-to-date copy of a partition sets two marks. Cold means that the usage
// is lost, so keys restart full or empty, as configured. Unknown adds that the lost copy may still
// turn up, so some requests wait or are rejected meanwhile: see store.Store.SetUnknown.
//
// A copy turns up when a node reconnects or restarts from its disk. The holder merges it
// (merge.go), adding the quota spend that it lacked. A copy with all buckets, at the lost version
// or later, clears both marks.

// updateRecovery tells the store which lost buckets may return: those lost while a holder was
// silent, that is, missing without evidence of its exit. Without a journal no others can, so the
// store may stop waiting for them (WritesOff).
func updateRecovery(n *Core, now bucket.Instant) {
	since, isSilent := n.roster.Silence(now, sharesView(n.order, n.epoch))
	store.SetRecovery(n.Store, store.Recovery{MayReturn: isSilent, Since: since, WritesOff: n.Journal == nil})
}

// startCold marks p as cold and unknown since now.
func (n *Core) startCold(now bucket.Instant, p int) {
	q := &n.parts[p]
	// The lost copy had reached the newest version that its holder announced (q.floor), and at
	// least the last known term. A version is a term and a sequence number, which Loss calls Round.
	lost := q.floor.get().highest().Later(versionAt(max(q.term, 1), 0))
	_ = n.Store.SetUnknown(now, p, store.Loss{Term: uint64(lost.Term), Round: lost.Seq}) // on failure, p is only cold
}

// setKnown gives up on the lost buckets of p, which this node holds.
func (n *Core) setKnown(now bucket.Instant, p int) {
	n.Store.SetKnown(p)
	delete(n.returned, p)
	n.queueReplica(p) // the heir's replica has the same mark
	n.recordCopy(now, p)
}

// BeginAnew accepts the loss in all unknown partitions that this node holds, at an operator's
// request, and returns their count. Keys continue from their known spend.
func (n *Core) BeginAnew(now bucket.Instant) int {
	n.fence.endIdle()
	parts := n.Store.UnknownPartitions()
	for _, p := range parts {
		n.setKnown(now, p)
	}
	return len(parts)
}
