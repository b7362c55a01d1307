package core

import (
	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A handoff may carry sync changes that the heir lacks. If sender and receiver were partitioned
// away together, the others would trust the heir's replica. So the sender confirms such changes
// only after a quorum knows that a failover needs the receiver's first full replica (a watermark:
// see watermark.go), and only if it was not fenced meanwhile.

// A handoffNotice tracks which members know of a completed handoff. Its keeper, which acknowledges
// changes, is the receiver. Nothing is sent unless a change waits.
type handoffNotice struct {
	announcement      // the members informed so far, and whether they are a quorum
	term         Term // of the receiver
}

// A handoffReceipt lets sync changes be confirmed after their partition has left. It lasts until
// this node holds the partition again.
type handoffReceipt struct { //nolint:recvcheck // readers get a copy from sparse.get
	receiver *member        // nil unless the partition was served until an acknowledged handoff
	term     Term           // of the receiver
	notice   *handoffNotice // nil until a change waits for it, which is rare
}

func (r *handoffReceipt) issue(o outgoingHandoff) {
	*r = handoffReceipt{receiver: o.receiver, term: o.term}
}

func (r handoffReceipt) awaitsQuorum() bool {
	return r.receiver != nil && (r.notice == nil || !r.notice.hasQuorum)
}

// needNotice returns the notice that changes wait for.
func (r *handoffReceipt) needNotice() *handoffNotice {
	if r.notice == nil {
		r.notice = &handoffNotice{announcement{keeper: r.receiver, watermark: copies.First}, r.term}
	}
	return r.notice
}

// keeper is SyncChange.Keeper after a handoff.
func (r handoffReceipt) keeper() (keeper ring.Member, ok bool) {
	if r.awaitsQuorum() {
		return r.receiver.id, !r.receiver.gone
	}
	return "", r.receiver != nil
}

// abandon fails the changes that wait for a quorum to learn of the handoff.
func (r *handoffReceipt) abandon() {
	if r.awaitsQuorum() {
		*r = handoffReceipt{}
	}
}

// An awaitedNotice is a linked list of the notices that a Batch waits for.
type awaitedNotice struct {
	partition ring.Partition
	notice    *handoffNotice
	next      *awaitedNotice
}

// await marks as unconfirmed in r each partition whose handoff no quorum knows of yet, so that its
// changes are retried, and queues watermarks. The list may be empty.
func (w *awaitedNotice) await(n *Core, now bucket.Instant, r *Reply) {
	for ; w != nil; w = w.next {
		h := w.notice
		if h.hasQuorum || !r.Confirms(w.partition) {
			continue
		}
		if n.parts[w.partition].receipt.get().notice == h && !h.keeper.gone && n.IsDeciding(now) && !n.keepsForNewer(int(w.partition), h.keeper) {
			if h.checkQuorum(n, "") {
				continue
			}
			h.queueWatermarks(n.order, w.partition, h.term)
		}
		r.unconfirmed = append(r.unconfirmed, w.partition)
	}
}
