package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A partition is a node's state for one partition. Fields with the same lifetime form a group: a
// type that only its own methods write, and that a transition resets as a whole.
//
// Those that replication reads on every Tick come first, to share cache lines.
type partition struct {
	state         state
	closure       closure
	othersMayHave bool    // another member may have a duplicate
	term          Term    // highest known; this node's own while holding
	ownTerm       Term    // of the buckets that are or were last in Config.Store
	holder        *member // presumed, or nil

	replica     localReplica
	floor       versionFloor
	replication replication

	claim        claimProgress
	incoming     *assembly // a handoff, or nil
	accepted     handoffID // the last one from a holder, to recognize duplicates
	announcement announcement
	outgoing     outgoingHandoff
	frozen       frozenCopy
	receipt      handoffReceipt
	saved        savedCopy
	queued       queueMarks

	branchBase version // after a failover in a minority, until branchHeld: the version that it started from
}

// A state says what a node may do with a partition's buckets in Config.Store.
type state uint8

const (
	absent  state = iota // there are none, except for part of an incoming handoff
	holding              // served here
	stale                // frozen, and conferring no ownership; another node may serve
	sending              // frozen for a handoff
)

// A closure is why a held partition is not served: other nodes may have admitted requests while
// degraded, and those charges have yet to arrive.
type closure uint8

const (
	notClosed closure = iota
	afterFailover
	afterStall
)

// A prefetcher warms the CPU cache. Loads overlap in a tight loop; serial misses would dominate the work.
type prefetcher struct {
	sum uint64 // keeps the compiler from eliding the loads
}

func (f *prefetcher) load(q *partition) {
	f.sum += uint64(q.state) + uint64(q.floor.released.Term) + q.replication.changeSeq
}

// Held returns how many partitions this node holds.
func (n *Core) Held() int { return n.held }

// Drained reports whether this node is leaving and has no buckets left.
func (n *Core) Drained() bool {
	if n.rings.self != noIndex || n.held > 0 {
		return false
	}
	for p := range n.parts { // every message asks, so stop at the first
		if n.parts[p].state != absent {
			return false
		}
	}
	return true
}

// Has returns how many partitions have buckets here.
func (n *Core) Has() (count int) {
	for p := range n.parts {
		if n.parts[p].state != absent {
			count++
		}
	}
	return count
}

// Kept returns how many local replicas may be the only ones. A leaving node should wait for 0.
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

// Keeps reports whether a leaving holder should stay: Kept or Unsaved is positive, or views have
// not converged. It resumes its last scan, so polling is cheap.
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

// isReplicaNeeded is true until another member, if any, has a replica or, after holder loss, until
// the next holder has fetched it. A holder that is leaving too may yet fail before it hands off.
func (n *Core) isReplicaNeeded(p int) bool {
	q := &n.parts[p]
	if q.state != absent || !q.replica.Exists() {
		return false
	}
	if q.replica.maybeLastCopy {
		return true
	}
	return q.holder != nil && !q.holder.gone && (q.holder.draining || n.rings.countStaying() >= 2)
}

// Lacks reports whether Wants is positive, and is cheap to poll.
func (n *Core) Lacks() bool {
	return n.rings.table != nil && n.rings.self != noIndex && n.held < n.rings.table.Count(n.rings.self) || n.Wants() > 0
}

// Wants returns how many target partitions this node does not hold yet.
func (n *Core) Wants() (count int) {
	for p := range n.parts {
		if n.wantsPartition(p) {
			count++
		}
	}
	return count
}

func (n *Core) wantsPartition(p int) bool {
	return n.parts[p].state != holding && n.rings.isTarget(p)
}

func (n *Core) becomeHolder(now bucket.Instant, p int, term Term) {
	q := &n.parts[p]
	if q.state != holding {
		n.held++
	}
	n.bootstrapped, n.restart.isActive = true, false
	n.clusterID = cmp.Or(n.clusterID, n.recorder.clusterID, unknownClusterID)
	q.state, q.term, q.ownTerm, q.holder, q.incoming = holding, term, term, n.me, nil
	q.outgoing.reset()
	q.frozen.reset()
	q.replication.reset()
	q.announcement.reset()
	q.receipt.reset()
	q.claim.fulfill()
	q.floor.clearWatermark()
	_ = n.Store.Branch(now, p, bucket.Trunk) // copies from older releases may have no branch
	n.recordCopy(now, p)                     // before any request can change the buckets
	n.Store.Hold(p)
	n.queueReplica(p)
	n.routes.publish(p)
}

// stopHolding freezes p, and makes it stale or sending.
func (n *Core) stopHolding(p int, to state) {
	q := &n.parts[p]
	if q.state == holding {
		n.held--
		n.nothingToClaim = false
		q.frozen.freeze(q.ownTerm, bucket.Instant(n.fence.until.Load()))
		if to == stale {
			q.frozen.onStopped(q.announcement.leadsTo(q.replication.heir), n.Store.FreezeChanged(p), q.replication.confirmedSeq)
			n.claim.distrustReplies()
		} else {
			n.Store.Freeze(p)
		}
	}
	q.state, q.closure, q.branchBase = to, notClosed, version{}
	if to == stale && q.holder == n.me {
		q.holder = nil
	}
	n.routes.publish(p)
}

// makeStale aborts a handoff whose outcome is unknown.
func (n *Core) makeStale(p int) {
	q := &n.parts[p]
	q.state = stale
	q.outgoing.cancel()
	if !q.outgoing.isStale {
		n.recordTerm(p, q.outgoing.term)
	}
	n.routes.publish(p)
}

// dropBuckets makes the frozen partition p absent, and resets every group that describes its buckets.
func (n *Core) dropBuckets(p int) {
	q := &n.parts[p]
	n.Store.Drop(p)
	q.state, q.incoming = absent, nil
	q.outgoing.reset()
	q.frozen.reset()
	q.replication.reset()
	delete(n.returned, p)
	if q.othersMayHave {
		q.othersMayHave, n.nothingToClaim = false, false
	}
	n.routes.publish(p)
}

// keepAsReplica turns p's buckets into a replica for the new holder, which releases it once its heir has one.
func (n *Core) keepAsReplica(now bucket.Instant, p int, holder *member, term Term) {
	q := &n.parts[p]
	isRecorded := !q.outgoing.isStale && q.outgoing.term == term && !q.replica.Exists() && !q.saved.Exists()
	own := q.describeOwn(now)
	// Stale buckets keep their term, in which an earlier release says nothing about them.
	if q.floor.released.Term < term || q.outgoing.isStale && own.Newest().Compare(q.floor.released) > 0 {
		c := n.exportLocal(now, p, inStore)
		if first := versionAt(term, copies.First); !q.outgoing.isStale || term > c.Term() { // the holder began with these buckets
			c.Description = description{Last: first, Full: first}
		}
		n.mergeCopy(now, p, inReplicas, c)
		q.replica.retain(holder, q.outgoing.isStale)
	} else if q.isReleased() {
		n.replicas.drop(p)
	}
	q.holder = holder
	n.recordTerm(p, term)
	n.dropBuckets(p)
	if !isRecorded {
		n.recordCopy(now, p)
	}
}

func (n *Core) recordTerm(p int, term Term) {
	if q := &n.parts[p]; term > q.term {
		q.term = term
		n.bootstrapped = true
	}
}

// LastCopy returns the store with the last holder's state of p: Store on that holder, Replicas on
// its heir. It returns nil if there is none or this node serves p.
func (n *Core) LastCopy(p ring.Partition) *bucket.Store {
	switch q := &n.parts[p]; {
	case q.state == stale && q.frozen.Term() >= q.term:
		return n.Store
	case q.state == absent && q.replica.Exists() && q.replica.Term() >= q.term:
		return n.Replicas
	}
	return nil
}
