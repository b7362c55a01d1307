package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// Requests with sync durability wait until their changes are journaled and replicated. This file
// batches those changes, with one Parcel per partition. A full replica is the snapshot that a new
// heir gets first.

// maxBatchBytes bounds a Batch's payload, leaving room in protocol.MaxBody for other fields.
const maxBatchBytes = 240 << 10

// A SyncChange is a local bucket change whose request waits for the journal and the heir.
type SyncChange struct {
	Partition ring.Partition
	Key       string
	ID        string // request or reservation ID, or ""
	Lowers    bool   // tokens were refunded

	term Term // at the first call of Keeper
}

// Keeper returns the member that keeps the replica and must acknowledge c: the heir or, until that
// has a full replica, the former heir or holder. It returns "" if no other member can hold
// partitions, or if an acknowledged handoff included c. The handoff's receiver is the keeper until
// a quorum knows of it. ok is false, permanently, if another node may have served the partition
// without c.
//
// The caller must have exclusive access to n.
func (c *SyncChange) Keeper(n *Core) (keeper ring.Member, ok bool) {
	q := &n.parts[c.Partition]
	switch c.term = cmp.Or(c.term, q.ownTerm); {
	case q.state == absent && c.term == q.ownTerm: // handed off since the change
		return q.receipt.get().keeper()
	// Stale buckets may have another holder by now, and a suspended node has lost its quorum
	// (suspension.go).
	case q.state == stale, q.state == sending && q.outgoing().get().isStale, n.suspension.isActive, c.term != q.ownTerm:
		return "", false
	}
	if m := n.rings.heirOf(int(c.Partition)); m != nil {
		return cmp.Or(q.replication.get().formerHeir, m).id, true
	}
	q.onConfirmed(copies.Final) // no replica has it
	return "", true
}

// A Batch groups sync changes with the same keeper into one journal record and one message. The
// caller sends Out and passes the result to Core.Done. Until then, Ticks skip the keys that have
// holds (refundable charges) or reservations in it.
type Batch struct {
	Out Envelope // Msg is nil without a keeper
	Has []bool   // whether each change fit; the first always does
}

// NewBatch journals one or more changes and returns their Batch. Keeper must just have returned the
// same member for all. The message is exempt from in-flight limits.
func NewBatch(n *Core, now bucket.Instant, changes []*SyncChange) Batch {
	b := batchBuilder{core: n, now: now, changes: changes, has: make([]bool, len(changes))}
	for _, indexes := range groupByKey(changes) {
		if len(b.parcels) == maxMessageParcels || !b.addKey(indexes) {
			break
		}
	}
	batch := Batch{Out: b.finish(), Has: b.has}
	// formerOnly means that the keeper is a former heir, whose successor has no full replica yet.
	if !batch.Out.formerOnly { // otherwise the next heir depends on Ticks
		deferChanges(n.Store, batch.Out.Msg, true)
	}
	return batch
}

// OnLate lets Ticks replicate and journal b's keys before its reply arrives.
func (b *Batch) OnLate(n *Core) {
	deferChanges(n.Store, b.Out.Msg, false)
	n.fence.endIdle() // wakes the tick loop
}

// Confirms reports whether r, the possibly nil reply to a Batch, confirms the changes to p. Call
// Done first, which may revoke a confirmation.
func (r *Reply) Confirms(p ring.Partition) bool {
	return r != nil && r.Known && !slices.Contains(r.unconfirmed, p) && placeOf(r.DeposedBy, p) == nil
}

// deferChanges sets whether Ticks skip the keys with holds or reservations in msg, which may be
// nil.
func deferChanges(store *store.Store, msg *Message, on bool) {
	if msg == nil {
		return
	}
	for i := range msg.Parts {
		for k := range msg.Parts[i].Changes {
			if c := &msg.Parts[i].Changes[k]; len(c.Reserved) > 0 {
				store.DeferChanges(c.Partition, c.Key, on)
			}
		}
	}
}

// groupByKey returns the indexes of each key's changes, in order of first appearance.
func groupByKey(changes []*SyncChange) (groups [][]int) {
	places := make(map[SyncChange]int)
	for i, c := range changes {
		key := SyncChange{Partition: c.Partition, Key: c.Key}
		at, ok := places[key]
		if !ok {
			at, places[key] = len(groups), len(groups)
			groups = append(groups, nil)
		}
		groups[at] = append(groups[at], i)
	}
	return groups
}

type batchBuilder struct {
	core     *Core
	now      bucket.Instant
	changes  []*SyncChange
	has      []bool
	keeper   *member
	parcels  []Parcel // one per partition; the heir would treat a second as out of order
	size     int
	notices  *awaitedNotice   // handoffs that a quorum must know of before the batch is confirmed
	withheld []ring.Partition // see Envelope
}

// addKey adds one key's changes, and reports whether the key fit.
func (b *batchBuilder) addKey(indexes []int) bool {
	n, first := b.core, b.changes[indexes[0]]
	p, q := int(first.Partition), &n.parts[first.Partition]
	if q.state != absent {
		b.keeper = n.replicaKeeper(p)
	} else if q.receipt.get().awaitsQuorum() { // the receiver already has the change
		h := q.receipt.edit().needNotice()
		b.keeper, b.notices = h.keeper, &awaitedNotice{first.Partition, h, b.notices}
	}
	count := len(indexes)
	switch {
	case q.state == absent:
	case n.isConfinedToNewer(p):
		n.expediteReplica(p)
		b.withheld = append(b.withheld, first.Partition)
	case b.keeper != nil || n.Journal != nil:
		ids, lowers := make([]string, len(indexes)), false
		for k, i := range indexes {
			ids[k], lowers = b.changes[i].ID, lowers || b.changes[i].Lowers
		}
		pl := Parcel{Partition: first.Partition, Term: q.ownTerm, baseSeq: q.replication.get().baseSeqFor(b.keeper)}
		pl.Changes, count = n.Store.TakeChanges(b.now, p, first.Key, ids, lowers)
		if !b.addParcel(&pl) {
			n.feed.retry(pl.Changes)
			return false
		}
	}
	for _, i := range indexes[:count] {
		b.has[i] = true
	}
	return true
}

// addParcel reports whether pl fit.
func (b *batchBuilder) addParcel(pl *Parcel) bool {
	if b.keeper != nil {
		b.core.parts[pl.Partition].attachLineage(b.now, b.core.Store, pl)
	}
	b.size += pl.size()
	if b.size > maxBatchBytes && len(b.parcels) > 0 {
		return false
	}
	for i := range b.parcels {
		if same := &b.parcels[i]; same.Partition == pl.Partition {
			same.Changes, same.States = append(same.Changes, pl.Changes...), append(same.States, pl.States...)
			return true
		}
	}
	b.parcels = append(b.parcels, *pl)
	return true
}

// finish journals the batch and returns its message.
func (b *batchBuilder) finish() Envelope {
	if len(b.parcels) == 0 && b.notices == nil && b.withheld == nil {
		return Envelope{}
	}
	n, formerOnly := b.core, false
	var all []store.Change
	for i := range b.parcels {
		pl := &b.parcels[i]
		all = append(all, pl.Changes...)
		if b.keeper != n.rings.heirOf(int(pl.Partition)) {
			formerOnly = true
			n.feed.retry(pl.Changes) // the next heir also needs them
		}
	}
	n.seq++
	n.recorder.recordChanges(all, n.seq, n.seq)
	if b.keeper == nil {
		n.feed.confirm(all)
		return Envelope{}
	}
	msg := &Message{Kind: Replicate, Boot: n.Boot, Epoch: n.epoch, Round: n.seq, Awaited: true, Parts: b.parcels}
	n.feed.countUnconfirmed(msg)
	out := Envelope{To: b.keeper.id, Boot: b.keeper.boot, Msg: msg, Sent: b.now, uncounted: true, formerOnly: formerOnly, notices: b.notices}
	if b.withheld != nil {
		out.withheld = new(b.withheld)
	}
	return out
}

// confirmsAll reports whether the recipient has kept all changes of a Replicate message. r may be nil.
func (r *Reply) confirmsAll() bool {
	return r != nil && r.Known && len(r.unconfirmed)+len(r.DeposedBy) == 0
}
