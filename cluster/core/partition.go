package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/ring"
)

// A partition is a node's state of one partition. The fields that each replicated change needs come first, in 64 bytes. Then
// come those that a change of the view needs, which visits all partitions.
type partition struct {
	state          state
	othersMayHave  bool    // this node has the buckets, and another member may have some too
	sentStale      bool    // the buckets that are on their way were stale before they were sent
	heirMissedSome bool    // the next heir has missed some changes that the former heir got
	isClosed       bool    // this node has taken the partition over, and does not decide yet: see Takeovers
	isInDoubt      bool    // this node has stood still while it held the partition: see DoubtsSince
	maybeLastCopy  bool    // the replica here may be the only one, because its holder is gone
	wasHandedOver  bool    // this node decided on the partition until its handoff, and the receiver has confirmed that
	isDiscarded    bool    // Replicas still has the buckets of a replica that was dropped: see replicaStore.drop
	isInexact      bool    // a copy was merged that may lack changes although it seems whole
	isFromDisk     bool    // a saved copy was merged into the frozen buckets here
	heirHadAll     bool    // when this node stopped holding the partition, no change was left to be sent to an heir with a whole replica
	wasFenced      bool    // the holder of the buckets here lost its quorum while its heir had a whole replica
	term           Term    // the highest term of which this node has heard; its own term while it holds the partition
	holder         *member // the member that this node believes to be the holder, nil if unknown
	formerHeir     *member // while heir is nil: the last heir or last holder, if it still has a whole replica; otherwise nil
	releasedTerm   Term    // the term of the last holder that allowed this node to drop its replica, 0 if there was none
	replicaTerm    Term    // the term of the replica here, 0 without one
	replicaFrom    *member // the holder from which the replica came, nil if unknown
	replicaSeq     uint64  // the number of the last message that was applied to the replica here

	claimRound    uint64               // the round of this node's last claim
	promisedBy    *member              // the member that promised to send the partition
	partialFrom   *member              // the member from which this node has requested an incomplete replica
	promisedUntil bucket.Instant       // when to claim the partition again if nothing has arrived
	heir          *member              // while this node holds the partition: the heir, once it has the whole replica; otherwise nil
	mergedTerms   map[ring.Member]Term // the terms of the replicas that this node has merged, by sender

	ownTerm      Term // the term at which this node last held the partition
	completeTerm Term // the highest term for which this node has all buckets
	heldTerm     Term // the term of the holder, this node or another, whose last buckets are here; 0 if there is none
	lostTerm     Term // if buckets were lost when this node became the holder: their term; otherwise 0
	lastLoss     Term // the highest lostTerm of any holder that this node has heard of

	decidedUntil bucket.Instant // while the buckets here are frozen: nobody has decided on them after this time

	// These fields are for a partition that this node claims.
	acceptedRound uint64  // the round of the last accepted handoff
	incoming      *chunks // the parcels of the handoff that is arriving, nil if there is none
	acceptedFrom  uint32  // the route of that handoff's sender; after a cut in which both sides decided, two holders answer one claim

	// These fields are for a partition that this node hands over.
	parcelsOut    int32   // the number of sent parcels that are not acknowledged
	parcelsSent   int32   // the number of parcels of the last try in receiverRound; 0 before the first
	receiver      *member // the member that gets the partition
	receiverRound uint64  // the round of the receiver's claim
	receiverTerm  Term
	queuedFor     *member // the member whose handoff queue has the partition

	// These fields are for the replica that this node keeps, and for the replica at its heir.
	replicaWhole  uint64  // the number of the last whole replica at replicaTerm that has arrived completely, 0 if none has
	replicaComing *chunks // the parcels of a whole replica that is arriving, nil if there is none
	releasedSeq   uint64  // the number of the message in which the holder at releasedTerm released the replica here
	namedVersion  version // the newest whole replica that a holder has announced
	namedBy       *member // the holder that announced it; nil if another member relayed it
	fillFor       *member // the member whose replica queue has the partition
	fillRound     uint64  // the number of the whole replica that was sent last
	heirRound     uint64  // the number of the whole replica that the heir has
	fillLeft      int32   // the number of parcels of the last whole replica that are not acknowledged
	unconfirmed   int32   // the parcels with changes at ownTerm that are on their way to the heir

	lineage      *bucket.Lineage // cache of unreplicatedLineage
	announcement announcement    // of the replica's keeper, while this node holds the partition
	notice       *handoffNotice  // of this node's last handoff; nil without a journal
	watermark    version         // the newest one that a holder has announced
	origin       origin          // of the orphan that this node has last claimed
	changeSeq    uint64          // the number of this holder's last message with the buckets, or a later one if it has more

	// These fields are for buckets that this node saved in an earlier run.
	saved      savedCopy
	savedLeft  int32   // the number of sent parcels that are not acknowledged
	savedTerm  Term    // the term at which the node held these buckets, 0 if there are none
	savedFor   *member // the holder to which this node offers them
	savedRound uint64  // the number of the message with the buckets, 0 while they are only offered
}

// A state is the relation of this node to a partition.
type state uint8

const (
	away    state = iota // this node does not have the buckets
	holding              // this node has the buckets and decides
	stale                // this node has the buckets, frozen; another node may decide
	sending              // the buckets are frozen and on their way to another node
)

// A prefetcher loads partitions into the processor's cache. In a short loop these loads overlap. Later they would be made one by
// one, and take longer than the work on the partition.
type prefetcher struct {
	sum uint64 // only keeps the compiler from dropping the loads
}

// load loads the fields of q that replication needs.
func (f *prefetcher) load(q *partition) { f.sum += uint64(q.state) + q.replicaSeq }

// Held returns how many partitions this node decides on.
func (n *Core) Held() int { return n.held }

// Drained reports whether this node is leaving and has no buckets left.
func (n *Core) Drained() bool { return n.rings.self == noIndex && n.held == 0 && n.Has() == 0 }

// Has returns the number of partitions whose buckets are on this node.
func (n *Core) Has() (count int) {
	for p := range n.parts {
		if n.parts[p].state != away {
			count++
		}
	}
	return count
}

// Kept returns how many replicas on this node may be the only ones. A leaving node should stay until Kept returns 0.
func (n *Core) Kept() (count int) {
	if n.rings.countStaying() == 0 {
		return 0
	}
	for p := range n.parts {
		if n.isReplicaNeeded(p) {
			count++
		}
	}
	return count
}

// Keeps reports whether a leaving holder should stay. It should if Kept or Unsaved returns more than 0, or if other members have not
// confirmed the same view yet. Keeps is cheap enough to poll, because it starts with the partition at which it last found a replica.
func (n *Core) Keeps() bool {
	others := n.rings.countStaying()
	if others == 0 || n.Gateway {
		return false
	}
	if n.Unsaved() > 0 || others > 1 && slices.ContainsFunc(n.order, func(m *member) bool { return m.epoch != n.epoch }) {
		return true
	}
	for range n.parts {
		if n.isReplicaNeeded(n.keptFrom) {
			return true
		}
		n.keptFrom = (n.keptFrom + 1) % len(n.parts)
	}
	return false
}

// isReplicaNeeded reports whether other nodes still need this node's replica of p. While the holder lives, they need it until
// another member has a replica, if there is such a member. If the holder is gone, they need it until the next holder has got the
// replica.
func (n *Core) isReplicaNeeded(p int) bool {
	q := &n.parts[p]
	if q.state != away || q.replicaTerm == 0 {
		return false
	}
	if q.maybeLastCopy {
		return true
	}
	return n.rings.countStaying() >= 2 && q.holder != nil && !q.holder.gone
}

// Lacks reports whether Wants would return more than 0. It is cheap enough to poll, because it rarely has to check each
// partition.
func (n *Core) Lacks() bool {
	return n.rings.table != nil && n.rings.self != noIndex && n.held < n.rings.table.Count(n.rings.self) || n.Wants() > 0
}

// Wants returns the number of partitions that this node should hold and does not hold yet.
func (n *Core) Wants() (count int) {
	for p := range n.parts {
		if n.wantsPartition(p) {
			count++
		}
	}
	return count
}

// wantsPartition reports whether this node is the target of p and does not hold it.
func (n *Core) wantsPartition(p int) bool {
	return n.parts[p].state != holding && n.rings.isTarget(p)
}

// becomeHolder makes this node the holder of p at term.
func (n *Core) becomeHolder(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if q.state != holding {
		n.held++
	}
	n.founded, n.restart.isOn, n.fleet, q.isInexact = true, false, cmp.Or(n.fleet, n.recorder.fleet, unknownFleet), false
	q.state, q.term, q.ownTerm, q.holder, q.promisedBy = holding, term, term, n.me, nil
	q.receiver, q.receiverRound, q.receiverTerm, q.parcelsOut, q.heir, q.formerHeir = nil, 0, 0, 0, nil, nil // there is no handoff of p any more
	q.incoming, q.mergedTerms, q.completeTerm, q.heldTerm, q.heirRound, q.heirMissedSome = nil, nil, 0, 0, 0, false
	q.unconfirmed, q.heirHadAll, q.announcement, q.watermark = 0, false, announcement{}, version{}
	q.notice, q.wasFenced, q.isFromDisk = nil, false, false
	if n.Journal != nil { // buckets of an older release have no branch
		_ = n.Store.Branch(now, p, bucket.Trunk)
	}
	n.recordCopy(now, p) // before any request can change the buckets
	n.Store.Hold(p)
	n.queueReplica(p)
	n.routes.publish(p)
}

// stopHolding makes this node stop deciding on p. The buckets stay here. The last argument is the next state of p.
func (n *Core) stopHolding(p int, to state) {
	q := &n.parts[p]
	if q.state == holding {
		n.held--
		n.nothingToClaim = false
		if to == stale { // other nodes may have gone on without this one, so their last answers do not count any more
			n.claim.orphans = nil
		}
		q.heirHadAll = !n.Store.FreezeChanged(p) && q.heir != nil && to == stale
		q.wasFenced = to == stale && (q.wasFenced || q.heir != nil)
		q.completeTerm, q.heldTerm, q.wasHandedOver = q.ownTerm, q.ownTerm, false
		q.decidedUntil = bucket.Instant(n.fence.until.Load())
	}
	q.state, q.isClosed, q.isInDoubt = to, false, false
	if to == away {
		delete(n.returned, p)
		q.isFromDisk = false
	}
	if to == away && q.othersMayHave {
		q.othersMayHave, n.nothingToClaim = false, false
	}
	if to == stale && q.holder == n.me {
		q.holder = nil
	}
	n.routes.publish(p)
}

// keepAsReplica turns the buckets of p into a replica. The given member has become the new holder at the given term. It will
// allow this node to drop the replica once its own heir has one.
func (n *Core) keepAsReplica(now bucket.Instant, p int, holder *member, term Term) {
	q := &n.parts[p]
	isRecorded := q.isSentAsReplica() && q.receiverTerm == term && q.replicaTerm == 0 && q.savedTerm == 0
	n.stopHolding(p, away)
	if q.releasedTerm < term {
		n.replicas.addOwn(now, p, holder)
		if term > q.replicaTerm {
			q.replicaTerm, q.replicaSeq, q.replicaWhole, q.replicaComing = term, firstWhole, 0, nil
		}
		if q.replicaTerm == term && q.completeTerm > 0 { // changes of that term may have arrived already
			q.replicaWhole = max(q.replicaWhole, firstWhole)
		}
		if q.replicaTerm == term && q.heldTerm >= term { // these are the last buckets of that term, so no replica can have more
			q.replicaSeq, q.replicaWhole = lastWhole, lastWhole
		}
		q.replicaFrom, q.maybeLastCopy = holder, holder == nil || holder.gone
	} else if q.isReleased() {
		n.replicas.drop(p)
	}
	n.Store.Drop(p)
	q.holder, q.receiver, q.receiverRound, q.parcelsOut, q.heir, q.formerHeir, q.completeTerm, q.heldTerm, q.lostTerm = holder, nil, 0, 0, nil, nil, 0, 0, 0
	n.recordTerm(p, term)
	n.routes.publish(p)
	if !isRecorded {
		n.recordCopy(now, p)
	}
}

// recordTerm records that p has had a holder at term.
func (n *Core) recordTerm(p int, term Term) {
	if q := &n.parts[p]; term > q.term {
		q.term = term
		n.founded = true
	}
}

// LastCopy returns the store with the buckets of p as its last holder had them. That is Store if this node was the last holder,
// and Replicas if it is the heir. LastCopy returns nil if this node has no such buckets, or if it decides on p.
func (n *Core) LastCopy(p ring.Partition) *bucket.Store {
	switch q := &n.parts[p]; {
	case q.state == stale && q.ownTerm >= q.term:
		return n.Store
	case q.state == away && q.replicaTerm > 0 && q.replicaTerm >= q.term:
		return n.Replicas
	}
	return nil
}
