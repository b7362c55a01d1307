package core

import (
	"cmp"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/copies"
	"github.com/noriahq/noria/ring"
)

// A partition is a node's state for one partition. Fields with the same lifetime form a group: a
// type that only its own methods write, and that a state change resets as a whole. Most groups are
// sparse, because they concern only the partition's holder or heir, or a running transfer.
//
// Those that replication reads on every Tick come first, to share cache lines.
type partition struct {
	state         state
	closure       closure
	othersMayHave bool    // another member may have a duplicate
	term          Term    // highest known; this node's own while holding
	ownTerm       Term    // of the buckets that are or were last in Config.Store
	holder        *member // presumed, or nil

	replica     sparse[localReplica]
	floor       sparse[versionFloor]
	replication sparse[replication]

	claimRound   uint64            // of the last request for it in this view, or 0; handoffs for any other are rejected
	accepted     sparse[handoffID] // the last one from a holder, to recognize duplicates
	announcement sparse[announcement]
	receipt      sparse[handoffReceipt]
	transition   sparse[transition]
}

// A state says what a node may do with a partition's buckets in Config.Store.
type state uint8

const (
	absent  state = iota // there are none, except for part of an incoming handoff
	holding              // served here
	stale                // frozen (read-only), and conferring no ownership; another node may serve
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
	f.sum += uint64(q.state) + uint64(q.floor.get().released.Term) + q.replication.get().changeSeq + q.replica.get().Last.Seq
}

// Held returns how many partitions this node holds.
func (n *Core) Held() int { return n.held }

// Drained reports whether this node is leaving and has no buckets left.
func (n *Core) Drained() bool {
	if n.rings.self != noIndex || n.held > 0 {
		return false
	}
	for p := range n.parts { // called for every message, so stop at the first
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

// MustStay reports whether a leaving holder should stay: Kept or Unmerged is positive, or views have
// not converged. It resumes its last scan, so polling is cheap.
func (n *Core) MustStay() bool {
	others := n.rings.countStaying()
	if others == 0 || n.Gateway {
		return false
	}
	if n.Unmerged() > 0 || others > 1 && slices.ContainsFunc(n.order, func(m *member) bool { return m.epoch != n.epoch }) {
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
	if q.state != absent || !q.replica.get().Exists() {
		return false
	}
	if q.replica.get().maybeLastCopy {
		return true
	}
	return q.holder != nil && !q.holder.gone && (q.holder.draining || n.rings.countStaying() >= 2)
}

// LacksPartitions reports whether Wants is positive, and is cheap to poll.
func (n *Core) LacksPartitions() bool {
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
	q.state, q.term, q.ownTerm, q.holder = holding, term, term, n.me
	q.incoming().clear()
	q.outgoing().clear()
	q.frozen().clear()
	q.replication.clear()
	q.announcement.clear()
	q.receipt.clear()
	q.claim().clear() // other copies for the same round are still accepted, and merged
	q.floor.update((*versionFloor).clearWatermark)
	_ = n.Store.Branch(now, p, store.Trunk) // stored data of older releases may have no branch
	n.recordCopy(now, p)                    // before any request can change the buckets
	n.Store.Hold(p)
	n.watchForks(now, p)
	n.queueReplica(p)
	n.routes.publish(p)
}

// stopHolding freezes p, and makes it stale or sending.
func (n *Core) stopHolding(p int, to state) {
	q := &n.parts[p]
	if q.state == holding {
		n.held--
		n.nothingToClaim = false
		q.frozen().edit().freeze(q.ownTerm, bucket.Instant(n.fence.until.Load()))
		r := q.replication.get()
		q.frozen().edit().onStopped(to == stale && q.announcement.get().leadsTo(r.heir), n.Store.FreezeChanged(p), r.confirmedSeq)
		if to == stale {
			n.claim.distrustReplies()
		}
	}
	q.state, q.closure = to, notClosed
	q.branchBase().clear()
	if to == stale && q.holder == n.me {
		q.holder = nil
	}
	n.routes.publish(p)
}

// makeStale aborts a handoff whose outcome is unknown.
func (n *Core) makeStale(p int) {
	q := &n.parts[p]
	q.state = stale
	clearIf(&q.holder, n.me) // if the handoff has arrived, nobody claims these buckets or corrects the route
	q.outgoing().edit().cancel()
	if !q.outgoing().get().isStale {
		n.recordTerm(p, q.outgoing().get().term)
	}
	n.routes.publish(p)
}

// dropBuckets makes the frozen partition p absent, and resets every group that describes its buckets.
func (n *Core) dropBuckets(p int) {
	q := &n.parts[p]
	n.Store.Drop(p)
	q.state = absent
	q.incoming().clear()
	q.outgoing().clear()
	q.frozen().clear()
	q.replication.clear()
	delete(n.returned, p)
	if q.othersMayHave {
		q.othersMayHave, n.nothingToClaim = false, false
	}
	n.routes.publish(p)
}

// keepAsReplica turns p's buckets into a replica for the new holder, which lets this node drop it
// (a Release) once its heir has one.
func (n *Core) keepAsReplica(now bucket.Instant, p int, holder *member, term Term) {
	q := &n.parts[p]
	if !q.outgoing().get().isStale && q.hasReplicaOfOther(holder, term) {
		n.displaceRival(now, p, term, n.Store.BranchOf(p), true)
	}
	isRecorded := !q.outgoing().get().isStale && q.outgoing().get().term == term && !q.replica.get().Exists() && !q.saved().get().Exists()
	own := q.describeOwn(now)
	// Stale buckets keep their term, so a Release at that term may not cover them.
	if q.floor.get().released.Term < term || q.outgoing().get().isStale && own.Newest().Compare(q.floor.get().released) > 0 {
		c := n.exportLocal(now, p, inStore)
		if first := versionAt(term, copies.First); !q.outgoing().get().isStale || term > c.Term() { // the holder began with these buckets
			c.Description = description{Last: first, Full: first}
		}
		n.mergeCopy(now, p, inReplicas, c)
		q.replica.edit().retain(holder, q.outgoing().get().isStale)
		if saved := q.saved().get(); q.outgoing().get().isStale && saved.isJournaled && saved.Term() > q.replica.get().Term() {
			n.stashReplica(now, p) // claims and fetches prefer a replica, which must not hide the newer copy
		}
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
func (n *Core) LastCopy(p ring.Partition) *store.Store {
	switch q := &n.parts[p]; {
	case q.state == stale && q.frozen().get().Term() >= q.term:
		return n.Store
	case q.state == absent && q.replica.get().Exists() && q.replica.get().Term() >= q.term:
		return n.Replicas
	}
	return nil
}
