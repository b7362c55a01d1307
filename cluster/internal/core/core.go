package core

import (
	"math"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A Term counts a partition's holders. A higher term supersedes a lower one.
type Term uint64

// A Core is one node's state machine. Methods are not safe for concurrent use unless documented so.
// Times passed to them must be monotonic.
type Core struct {
	Config
	rings  rings
	me     *member // marked gone, because it is not in members
	epoch  uint64  // hash of the view
	viewAt bucket.Instant

	leaving      bool // draining, in its own view
	bootstrapped bool // some partition is known to have had a holder
	allHeld      bool // every partition has had a holder

	members map[ring.Member]*member // the other live members
	order   []*member               // members, sorted by ID
	parts   []partition             // shared with components, so never reallocated

	roster      *quorum.Table // present and missing members
	voters      *quorum.Electorate
	agreement   *quorum.Agreement
	shutdown    *quorum.Shutdown
	reporter    reporter       // adds membership information to messages
	isPromoted  bool           // this incarnation began as a gateway
	isPolling   bool           // see SetPolling
	nonMemberAt bucket.Instant // last message from outside the view

	saved        savedStore // saved buckets: from disk, or set aside, until merged
	sealed       bool       // stopped serving permanently
	hasEvacuated bool       // sent its copies to a staying member, so later changes would exit with it

	upgradeHolders int    // the holder count in a snapshot from a release without journals, or 0
	upgradeEpoch   uint64 // of the view in which Upgrade last marked a partition

	assemblies assemblies              // partition copies whose chunks are still arriving
	returned   map[int][]partitionCopy // by partition with lost buckets: the copies merged so far

	recorder  recorder // writes the journal
	restart   restart
	minority  minority // set while this node may be serving without a true quorum
	forks     forkTracker
	clusterID Term // 0 if unknown

	held           int  // partitions in the holding state
	nothingToClaim bool // beginRound found no work, and nothing has changed since

	replicas     replicaStore
	claim        claim
	claimBackoff claimBackoff
	backlog      backlog // work deferred to later Ticks
	stall        stallTracker
	suspension   suspension // grace period after losing the quorum
	blindSpot    blindSpot
	lastSession  uint64 // the last member.localSession
	stats        stats
	pacers       pacers // throttle handoffs and full replicas
	sizes        transferSizes
	keptFrom     int // where MustStay resumes its scan
	ticks        int
	seq          uint64 // the last claim round or replication sequence number
	out          []Envelope

	routes    routeTable
	feed      changeFeed
	fence     fence        // the deadline for serving, which a quorum's responses extend
	stopped   bool         // fenced
	counted   atomic.Int64 // nodes that may serve degraded responses
	takeovers []Takeover   // since the last call of Takeovers
}

// An Envelope is an outgoing message.
type Envelope struct {
	To   ring.Member
	Boot uint64 // the recipient's incarnation
	Msg  *Message

	Sent bucket.Instant // for Done

	uncounted  bool              // excluded from member.inflight
	formerOnly bool              // the next heir still needs these changes
	notices    *awaitedNotice    // handoffs that a quorum must know of to confirm a Batch
	withheld   *[]ring.Partition // partitions that a Batch omits, to be retried; a pointer keeps Envelope comparable

	queryRound uint64 // of a query-only claim: see queueMessage
}

// New returns a Core, which holds nothing before the first View. The error names the invalid field.
func New(c Config) (*Core, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	n := &Core{
		Config: c.withDefaults(), members: map[ring.Member]*member{}, me: &member{id: c.Self, boot: c.Boot, route: routeSelf, gone: true},
		parts: make([]partition, c.Partitions), assemblies: assemblies{}, returned: map[int][]partitionCopy{},
		minority: minority{dropped: map[ring.Member]bool{}},
		forks:    forkTracker{departed: map[ring.Member]departure{}},
		sizes:    transferSizes{parcelEntries: maxParcelEntries, messageParcels: maxMessageParcels},
	}
	n.routes.init(n.parts, &n.rings, n.me)
	n.fence.config, n.backlog.parts = &n.Config, n.parts
	n.stall = stallTracker{parts: n.parts, routes: &n.routes}
	n.recorder = recorder{config: &n.Config, parts: n.parts}
	n.feed = changeFeed{config: &n.Config, parts: n.parts}
	n.replicas = replicaStore{config: &n.Config, parts: n.parts, backlog: &n.backlog, isDiscarded: make([]bool, c.Partitions)}
	n.saved = savedStore{config: &n.Config, parts: n.parts, isPersistent: c.Saved != nil}
	n.roster = quorum.NewTable(quorum.Config{
		Self: quorum.Peer{ID: c.Self, Boot: c.Boot, Gateway: c.Gateway}, Durable: c.Journal != nil, Save: c.SaveVoters,
		Fence: n.Fence, MaxFence: c.maxFence(), GatewayHeartbeat: n.GatewayHeartbeat, ForgetAfter: c.ForgetAfter,
	})
	n.voters, n.agreement = n.roster.Electorate(), quorum.NewAgreement(n.roster)
	n.shutdown = quorum.NewShutdown(n.agreement)
	n.reporter = reporter{self: c.Self, roster: n.roster, agreement: n.agreement}
	n.Store.OnChange(n.fence.onChange)
	n.fence.tickBy.Store(math.MaxInt64)
	n.fence.set(math.MaxInt64)
	if c.Gateway {
		n.stopped = true // it never served, so do not count a fencing
		n.fence.set(0)
	}
	clear(n.parts) // prefault, or thousands of page faults would delay heartbeats in a view change
	for p := range n.parts {
		n.Store.Freeze(p)
		n.Replicas.Freeze(p)
		if n.Saved != nil {
			n.Saved.Freeze(p)
		}
	}
	n.pacers.refill(math.MaxInt64, &n.Config)
	n.pacers.normal.last, n.pacers.leaving.last = 0, 0
	return n, nil
}

// queueMessage adds a message to the outbox. A joining node cannot serve until it reaches a quorum,
// so until then its claims (requests for partitions) have round 0: queries that trigger no handoff.
func (n *Core) queueMessage(now bucket.Instant, m *member, msg *Message) {
	msg.Boot, msg.Epoch = n.Boot, n.epoch
	if msg.hasClusterID() {
		msg.Fleet = n.clusterID
	}
	m.inflight++
	switch {
	case !msg.hasStage():
	case n.Gateway: // m may already see a holder, but must not count it
		msg.Stage = Joining
	default:
		msg.Stage, msg.Inherits = n.reporter.stage(), n.restart.hasFiles && !n.allHeld
	}
	o := Envelope{To: m.id, Boot: m.boot, Msg: msg, Sent: now}
	if msg.Kind == Claim && n.stopped && (!n.IsAdmitted() || n.stats.counts.Fenced == 0) {
		o.queryRound, msg.Round = msg.Round, 0
	}
	n.out = append(n.out, o)
}

// Outbox drains the outgoing messages. The caller must call Done for each.
func (n *Core) Outbox() []Envelope {
	out := n.out
	n.out = nil
	return out
}

// Decides reports whether this node may serve its partitions at now. Like WakeIfIdle, it wakes an
// idle Core, whose Ticks then notice even a short stall. It is safe for concurrent use.
func (n *Core) Decides(now bucket.Instant) bool {
	return int64(now) < n.fence.fastUntil.Load() || n.fence.decidesSlow(now)
}

// DecidesQuietly is Decides for a request to which a stall between two heartbeats does not matter. It
// leaves an idle Core to be woken by a bucket's change.
func (n *Core) DecidesQuietly(now bucket.Instant) bool {
	return n.fence.isDeciding(now) && !n.fence.isLate(now)
}

// IsLate reports whether this node has probably stalled: see Config.StallAfter. It is safe for
// concurrent use.
func (n *Core) IsLate(now bucket.Instant) bool { return n.fence.isLate(now) }

// IsDeciding is Decides without WakeIfIdle, for read-only callers.
func (n *Core) IsDeciding(now bucket.Instant) bool { return n.fence.isDeciding(now) }

// Holder returns p's presumed holder, or "", and its highest known term.
func (n *Core) Holder(p ring.Partition) (ring.Member, Term) {
	m, term := n.routes.holderOf(int(p))
	return m.name(), term
}

// MarkSavedLost records that the saved state is unreadable, so partitions that start empty count as
// lost.
func (n *Core) MarkSavedLost() { n.saved.isLost = true }

// RecordRedirect records a redirect for p: the holder that another node named, or "", and the
// highest term it knows.
func (n *Core) RecordRedirect(p ring.Partition, holder ring.Member, term Term) {
	q := &n.parts[p]
	if q.state != absent || term < q.term || term > maxTerm {
		return
	}
	if to := n.members[holder]; n.Gateway && q.holder != nil && q.holder != to && to != nil && to == n.rings.targetOf(int(p)) {
		n.routes.assumeMoved(q.holder, to)
	}
	q.holder = n.members[holder] // if nil, Holder returns the target
	if q.holder != n.rings.targetOf(int(p)) {
		n.routes.isOutdated = true
	}
	n.recordTerm(int(p), term)
	n.routes.publish(int(p))
}

// ClearRedirect routes p to its target. It breaks redirect loops after the real holder is gone.
func (n *Core) ClearRedirect(p ring.Partition) {
	if q := &n.parts[p]; q.state == absent {
		q.holder = nil
		q.replica.update((*localReplica).onHolderLost) // it may be gone
		n.routes.publish(int(p))
	}
}

// Lost records that holder has exited. If it was p's presumed holder, p is routed to its target.
func (n *Core) Lost(p ring.Partition, holder ring.Member) {
	if q := &n.parts[p]; q.holder.name() == holder {
		q.holder = nil
		q.replica.update((*localReplica).onHolderLost)
		n.routes.publish(int(p))
	}
}
