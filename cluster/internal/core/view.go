package core

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// This file applies membership changes, and keeps each peer's outgoing queues.

// A View is the membership as one node sees it.
type View struct {
	Members []Member    // all live members, including this node
	Table   *ring.Table // the ring of targets, without gateways and draining nodes
	Heirs   *ring.Table // the ring for this node's replicas, or nil

	Finishing bool // draining, but may stay for minutes to finish requests

	// ExpectsLoad means that many holders are being replaced together. A holder then extends its fence
	// in advance.
	ExpectsLoad bool
}

// epoch hashes the ring and the incarnations of all non-gateways.
func (v View) epoch() uint64 {
	members := slices.Clone(v.Members)
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	b := binary.LittleEndian.AppendUint64(nil, v.Table.Epoch())
	for _, m := range members {
		if m.Gateway {
			continue
		}
		b = binary.LittleEndian.AppendUint64(b, m.Boot)
		b = binary.AppendUvarint(b, uint64(len(m.ID)))
		b = append(b, m.ID...)
	}
	return xxhash.Sum64(b)
}

// A Member is one live node.
type Member struct {
	ID       ring.Member
	Boot     uint64
	Draining bool // leaves once it has no partitions
	Gateway  bool // holds no partitions, but a later view may promote it
}

// A member is the state kept for a non-gateway peer.
type member struct {
	id         ring.Member
	boot       uint64
	route      uint64 // its number in routeTable.names
	draining   bool
	hasContact bool // it has sent a message or response
	gone       bool // left the view, or restarted
	hasFiles   bool // restarting the cluster from disk

	misses  []quorum.Incarnation // reported missing since the last heartbeat to it
	movedTo []*member            // members presumed to have taken over its partitions in this view

	mergeState mergeState // in its last heartbeat
	mergeEpoch uint64     // of that heartbeat

	upgradeHolders int // the holder count in its stored data from a pre-journal release, or 0

	// A session lasts while one node keeps another in every view. A node that loses its quorum is
	// first suspended: it keeps its partitions without serving them. It resumes if a quorum of
	// witnesses, peers whose sessions are unbroken, shows that nobody has failed it over.
	localSession  uint64 // this node's session ID for it, sent as Reply.SessionID
	remoteSession uint64 // its session ID for this node
	isWitness     bool   // it had a session when the suspension began

	ackedAt     bucket.Instant // send time of the last message that it acknowledged
	respondedAt bucket.Instant // when this node last responded to it
	heardAt     bucket.Instant // of its last message or response; see IsResponsive
	epoch       uint64         // of its last known view; 0 while it defers failover
	lastEpoch   uint64         // of its last known view, even then
	shared      sharedView     // the last past view that both had
	heartbeatAt bucket.Instant // last sent
	gatewaysAt  bucket.Instant // when missing gateways were last sent
	rechecked   bool           // queried about all held partitions since it joined or began draining
	recheckAt   bucket.Instant // next query, if still draining
	inflight    int            // messages awaiting a response
	bulk        int            // of those: handoffs, replicas and merges
	changing    int            // of those: incremental changes
	isReleasing bool           // a release awaits its response

	handoffs []int // unserved partitions first, then in claim order
	replicas []int // full replicas to send
	urgent   []int // those of them that bypass the transfer rate limit: see newer.go
	fetches  fetchQueue
	offers   []int            // partitions with buckets from disk, or set aside, to offer
	saved    []int            // accepted offers to send
	releases []ring.Partition // replicas that it may drop
	handedAt bucket.Instant   // its last handoff to this node
	resumeAt bucket.Instant   // end of backoff for handoffs, full replicas and releases
	offerAt  bucket.Instant   // end of backoff for offers

	backoff    backoff
	watermarks watermarkQueue

	changes     [][]store.Change // to send, grouped by partition
	behindSince bucket.Instant   // send time of the oldest unacknowledged change, or 0
	ackLatency  time.Duration
}

func (m *member) name() ring.Member {
	if m == nil {
		return ""
	}
	return m.id
}

func (v View) peers() []quorum.Peer {
	peers := make([]quorum.Peer, len(v.Members))
	for i, m := range v.Members {
		peers[i] = quorum.Peer{ID: m.ID, Boot: m.Boot, Draining: m.Draining, Gateway: m.Gateway}
	}
	return peers
}

// View replaces the membership view. A voter missing from v counts until the others remove it.
func (n *Core) View(now bucket.Instant, v View) {
	n.fence.endIdle()
	n.expireContacts(now)
	if n.rings.table == nil {
		n.beginRestart(now)
	}
	if i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == n.Self }); i >= 0 {
		n.leaving = v.Members[i].Draining
		if n.Gateway && !v.Members[i].Gateway {
			n.promote(now)
		}
	}
	n.forks.view = slices.Clone(v.Members)
	n.forks.checkBy(now)
	n.agreement.SetFinishing(v.Finishing)
	n.roster.Fences().Anticipate(v.ExpectsLoad && !n.Gateway)
	// The fence is the deadline at which this node stops serving, Config.Fence after a quorum last
	// heard it. Enforce it under the old view, and recompute it at the end.
	n.checkFence(now)
	if !n.hasSameHolders(v) {
		n.changeHolders(now, v)
	} else { // same targets, so claims and handoffs stay valid
		for _, o := range v.Members {
			if m := n.members[o.ID]; m != nil && m.draining != o.Draining {
				m.draining, n.viewAt = o.Draining, now
				n.claim.recheckWith(now, m, n.parts)
				n.nothingToClaim = false
			}
		}
		n.roster.View(now, v.peers())
	}
	n.updateFence(now)
}

// sharesView is like Core.viewsAgree, but includes members that defer failover.
func sharesView(members []*member, epoch uint64) bool {
	return !slices.ContainsFunc(members, func(m *member) bool { return m.lastEpoch != epoch })
}

// Divergent returns the hash of n's view, and the holders that are not known to share it. It requires
// exclusive access to n.
func Divergent(n *Core) (view uint64, holders []ring.Member) {
	for _, m := range n.order {
		if m.lastEpoch != n.epoch {
			holders = append(holders, m.id)
		}
	}
	return n.epoch, holders
}

// promote turns this gateway into a holder, discarding earlier responses, which were not votes.
func (n *Core) promote(now bucket.Instant) {
	n.Gateway, n.stopped, n.isPromoted = false, true, true
	n.roster.Join(now) // this node must be admitted before it votes
	for _, m := range n.order {
		m.ackedAt, m.respondedAt, m.heartbeatAt = -bucket.Instant(n.Fence), now, math.MinInt64/2
		m.epoch, m.rechecked = 0, false
	}
}

// hasSameHolders compares holders and rings, ignoring which are draining.
func (n *Core) hasSameHolders(v View) bool {
	if n.rings.table == nil || n.rings.table.Epoch() != v.Table.Epoch() || n.epoch != v.epoch() {
		return false
	}
	if n.rings.heirs == nil || v.Heirs == nil {
		return n.rings.heirs == v.Heirs
	}
	return n.rings.heirs.Epoch() == v.Heirs.Epoch()
}

func (n *Core) changeHolders(now bucket.Instant, v View) {
	hasLostVoter := false // that was not leaving
	for id, m := range n.members {
		m.movedTo, m.urgent = nil, nil
		i := slices.IndexFunc(v.Members, func(o Member) bool { return o.ID == id })
		if i >= 0 && v.Members[i].Boot == m.boot && !v.Members[i].Gateway {
			m.rechecked = m.rechecked && m.draining == v.Members[i].Draining
			m.draining = v.Members[i].Draining
			if m.epoch == n.epoch {
				m.shared = sharedView{m.epoch, now}
			}
			continue
		}
		hasLostVoter = hasLostVoter || i < 0 && !m.draining && n.voters.Votes(id)
		delete(n.members, id)
		m.gone, n.claim.hasShownFences = true, false
		n.awaitFence(now, m) // delays failover until m must have stopped serving
		n.dropMember(m)
		n.forks.onDeparture(now, m, n.ForgetAfter)
	}
	var fresh []*member
	for _, o := range v.Members {
		if o.ID != n.Self && n.members[o.ID] == nil && !o.Gateway {
			m := &member{
				id: o.ID, boot: o.Boot, draining: o.Draining,
				ackedAt: now - bucket.Instant(n.Fence), respondedAt: now, route: uint64(n.routes.numberOf(o.ID)),
				heartbeatAt: math.MinInt64 / 2, gatewaysAt: math.MinInt64 / 2,
			}
			n.members[o.ID], fresh = m, append(fresh, m)
			n.lastSession++
			m.localSession = n.lastSession
		}
	}
	if lostVoter := n.roster.View(now, v.peers()); lostVoter && !n.voters.IsInView() {
		n.stopDeciding(now) // further changes would reach no member of a quorum
	}
	n.order = n.order[:0]
	for _, id := range sortedKeys(n.members) {
		n.order = append(n.order, n.members[id])
	}
	n.Store.Track(len(n.order) > 0 || n.Journal != nil) // must precede queueReplica
	n.routes.assumeTargets()                            // unknown holders default to the old ring's targets
	n.rings, n.epoch, n.viewAt = newRings(v, n.me, n.members), v.epoch(), now
	n.routes.publishAll()
	n.claimAll(now)
	for p := range n.parts {
		if heir := n.parts[p].replication.get().heir; n.parts[p].state == holding && (heir == nil || heir != n.rings.heirOf(p)) {
			n.queueReplica(p)
		}
	}
	for _, m := range fresh {
		n.queueReleasesTo(m)
	}
	if hasLostVoter {
		n.onMissing(now)
	}
}

// dropMember clears all references to m.
func (n *Core) dropMember(m *member) {
	for p := range n.parts {
		q := &n.parts[p]
		if q.holder == m || q.replica.get().from == m { // Lost may have cleared q.holder already
			q.replica.update((*localReplica).onHolderLost)
		}
		clearIf(&q.holder, m)
		q.claim().update(func(c *claimProgress) { c.dropMember(m) })
		q.replication.update(func(r *replication) { r.dropMember(m) })
		unmarkQueued(q.handoffMark(), m)
		unmarkQueued(q.replicaMark(), m)
		if q.saved().get().offeredTo == m {
			q.saved().edit().offerTo(nil)
		}
		if q.state == sending && q.outgoing().get().receiver == m {
			q.holder = nil
			n.makeStale(p)
		}
	}
}
