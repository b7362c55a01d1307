package core

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A View is the membership as one node sees it.
type View struct {
	Members []Member    // all live members, this node among them
	Table   *ring.Table // the ring of the members that should hold partitions, which excludes gateways and leaving nodes
	Heirs   *ring.Table // a ring of the members that should keep this node's replicas; nil if there is none

	Finishing bool // this node is draining, and may stay for minutes to finish requests
}

// epoch returns a hash of the table and of all members and their runs, without gateways.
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
	Draining bool // it leaves as soon as it has no partitions
	Gateway  bool // it holds no partitions; a later view may name the same run as a holder

	// Deprecated: Legacy has no effect. Nodes before protocol 7 cannot be members.
	Legacy bool

	// Deprecated: Unnumbered has no effect. Nodes without voter sets cannot be members.
	Unnumbered bool
}

// A member is the state that a Core keeps for another node that is not a gateway.
type member struct {
	id        ring.Member
	boot      uint64
	route     uint64 // its number in routeTable.names
	draining  bool
	hasSpoken bool // it has sent this node a message, or answered one
	gone      bool // it has disappeared from the view, or another run has replaced it
	hasFiles  bool // it restarts the fleet from its files

	misses  []quorum.Run // members that it has reported as missing since the last beat to it
	movedTo []*member    // the arguments of assumeMoved for it in the present view

	upgradeHolders int // see Reply.UpgradeHolders

	ownMeeting uint64 // numbers this node's meetings with members; the member gets it in Reply.Meeting
	meeting    uint64 // the last Reply.Meeting of the member
	isWitness  bool   // the member had answered with a meeting when the lapse began

	heardAt    bucket.Instant // the last time at which it certainly heard this node: the time at which its last answered message was sent
	answeredAt bucket.Instant // when this node last answered it
	epoch      uint64         // the epoch of its view, as far as this node knows
	shared     sharedView
	beatAt     bucket.Instant // when the last beat was sent
	gatewaysAt bucket.Instant // when the last beat with missing gateways was sent
	rechecked  bool           // since it joined or began to leave, this node has asked it about all partitions that this node holds
	recheckAt  bucket.Instant // when this node asks it once more if it is still leaving
	inflight   int            // the number of messages to it that have no answer yet
	bulk       int            // the number of handoffs, replicas and merges among these messages
	changing   int            // the number of messages with changes among those that bulk counts

	handoffs []int            // partitions to hand over to it; first come those on which no node decides, then the others in the order of its claims
	replicas []int            // partitions of which it has to get a whole replica
	fetches  fetchQueue       // replicas that it asked for
	offers   []int            // partitions whose saved buckets this node has to offer to it
	saved    []int            // partitions whose saved buckets it has asked for
	releases []ring.Partition // partitions whose replicas it may drop
	handedAt bucket.Instant   // when it last handed over a partition to this node
	resumeAt bucket.Instant   // when the next handoff, whole replica or release may be sent to it
	offerAt  bucket.Instant   // when the next offer may be made to it

	backoff    backoff
	watermarks watermarkQueue

	changes     [][]bucket.Change // changes to send to it, by partition
	behindSince bucket.Instant    // when the oldest unacknowledged changes were sent, 0 if there are none
	ackTook     time.Duration     // how long the last acknowledgment took
}

// name returns the member's ID, "" if m is nil.
func (m *member) name() ring.Member {
	if m == nil {
		return ""
	}
	return m.id
}

// peers returns the members of v for the roster.
func (v View) peers() []quorum.Peer {
	peers := make([]quorum.Peer, len(v.Members))
	for i, m := range v.Members {
		peers[i] = quorum.Peer{ID: m.ID, Boot: m.Boot, Draining: m.Draining, Gateway: m.Gateway}
	}
	return peers
}

// View replaces this node's view of the membership by v. A voter that is not in v still counts, until the others remove it.
func (n *Core) View(now bucket.Instant, v View) {
	n.fence.endRest()
	if n.rings.table == nil {
		n.beginRestart(now)
	}
	if i := slices.IndexFunc(v.Members, func(m Member) bool { return m.ID == n.Self }); i >= 0 {
		n.leaving = v.Members[i].Draining
		if n.Gateway && !v.Members[i].Gateway {
			n.promote(now)
		}
	}
	n.agreement.SetFinishing(v.Finishing)
	n.checkFence(now)
	if !n.hasSameHolders(v) {
		n.changeHolders(now, v)
	} else { // no target changes, so claims and the handoffs that answer them stay valid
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

// promote turns this gateway into a holder. It keeps its record of the members, but not their answers, which were no votes.
func (n *Core) promote(now bucket.Instant) {
	n.Gateway, n.stopped, n.isPromoted = false, true, true
	n.roster.Join(now)
	for _, m := range n.order {
		m.heardAt, m.answeredAt, m.beatAt = -bucket.Instant(n.Fence), now, math.MinInt64/2
		m.epoch, m.rechecked = 0, false
	}
}

// hasSameHolders reports whether v has the same holders and rings as this node's view. Which holders drain may differ.
func (n *Core) hasSameHolders(v View) bool {
	if n.rings.table == nil || n.rings.table.Epoch() != v.Table.Epoch() || n.epoch != v.epoch() {
		return false
	}
	if n.rings.heirs == nil || v.Heirs == nil {
		return n.rings.heirs == v.Heirs
	}
	return n.rings.heirs.Epoch() == v.Heirs.Epoch()
}

// changeHolders applies a view with other holders or rings.
func (n *Core) changeHolders(now bucket.Instant, v View) {
	for id, m := range n.members {
		m.movedTo = nil
		i := slices.IndexFunc(v.Members, func(o Member) bool { return o.ID == id })
		if i >= 0 && v.Members[i].Boot == m.boot && !v.Members[i].Gateway {
			m.rechecked = m.rechecked && m.draining == v.Members[i].Draining
			m.draining = v.Members[i].Draining
			if m.epoch == n.epoch {
				m.shared = sharedView{m.epoch, now}
			}
			continue
		}
		delete(n.members, id)
		m.gone = true
		n.awaitFence(now, m)
		n.dropMember(m)
	}
	var fresh []*member
	for _, o := range v.Members {
		if o.ID != n.Self && n.members[o.ID] == nil && !o.Gateway {
			m := &member{
				id: o.ID, boot: o.Boot, draining: o.Draining, heardAt: now - bucket.Instant(n.Fence), answeredAt: now, route: uint64(n.routes.numberOf(o.ID)),
				beatAt: math.MinInt64 / 2, gatewaysAt: math.MinInt64 / 2,
			}
			n.members[o.ID], fresh = m, append(fresh, m)
			n.meetings++
			m.ownMeeting = n.meetings
		}
	}
	if lostVoter := n.roster.View(now, v.peers()); lostVoter && !n.voters.IsInView() {
		n.stopDeciding(now) // for the rest of its fence, its changes would reach no member of a quorum
	}
	n.order = n.order[:0]
	for _, id := range keysOf(n.members) {
		n.order = append(n.order, n.members[id])
	}
	n.Store.Track(len(n.order) > 0 || n.Journal != nil) // must precede the queuing of replicas
	n.routes.assumeTargets()
	n.rings, n.epoch, n.viewAt = newRings(v, n.me, n.members), v.epoch(), now
	n.routes.publishAll()
	n.claimAll(now)
	for p := range n.parts {
		if q := &n.parts[p]; q.state == holding && q.heir != n.rings.heirOf(p) {
			n.queueReplica(p)
		}
	}
	for _, m := range fresh {
		n.queueReleasesTo(m)
	}
}

// dropMember clears all references to m, whose run has ended.
func (n *Core) dropMember(m *member) {
	for p := range n.parts {
		q := &n.parts[p]
		if q.holder == m || q.replicaFrom == m { // Lost may have cleared q.holder already
			q.maybeLastCopy = q.replicaTerm > 0
		}
		if q.holder == m {
			q.holder = nil
		}
		if q.promisedBy == m {
			q.promisedBy = nil
		}
		if q.heir == m {
			q.heir = nil
		}
		if q.formerHeir == m {
			q.formerHeir = nil
		}
		if q.queuedFor == m {
			q.queuedFor = nil
		}
		if q.fillFor == m {
			q.fillFor = nil
		}
		if q.savedFor == m {
			q.savedFor = nil
		}
		if q.state == sending && q.receiver == m { // the partition may have arrived at m, and m may have admitted requests before it crashed
			q.holder = nil
			if !q.sentStale { // the buckets that were sent to m are still here, and the replica has m's later changes
				q.ownTerm, q.completeTerm = q.receiverTerm, q.receiverTerm
			}
			n.makeStale(p)
		}
	}
}

// makeStale sets the state of p to stale, because p may have arrived at the node to which it was sent.
func (n *Core) makeStale(p int) {
	q := &n.parts[p]
	q.state, q.receiver, q.receiverRound, q.parcelsOut = stale, nil, 0, 0
	if !q.sentStale {
		n.recordTerm(p, q.receiverTerm)
	}
	n.routes.publish(p)
}
