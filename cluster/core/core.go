// Package core decides which node holds each partition of a cluster. The holder alone decides on the keys of a partition.
//
// This package is part of Noria's engine. Applications do not need it.
//
// A [Core] has no goroutines, no clock and no network. Its owner passes it the time, the membership and each message that
// arrives, and sends the messages that it returns. Package cluster and the simulator in the tests run the same code:
//
//	c.View(now, view)               // when the membership changes
//	c.Tick(now)                     // every Config.Tick, or less often: see Rest
//	reply := c.Tell(now, from, msg) // when a message arrives
//	for _, out := range c.Outbox() {
//		// Send out.Msg to out.To, and call c.Done(now, out, reply) with the reply, or nil if there is none.
//	}
//
// # Rules
//
//  1. The ring names a target for each partition. A target may decide only after it has become the holder.
//  2. Terms count the holders of a partition. A holder that hears of a higher term stops deciding.
//  3. A target claims its partitions from all members. A holder hands a partition over only if its own view names the same
//     target, and it stops deciding before it sends the buckets.
//  4. If the sender does not know whether a handoff has arrived, it does not decide again. It repeats the handoff until the
//     receiver answers. If the receiver rejects the latest try and has never had its term, the sender decides again.
//  5. A partition is an orphan if all members have the same view and each answers that it does not have the partition. The
//     target then starts the partition from the replicas of the last term.
//  6. A holder sends changes to its heir, which keeps the replica. Once a member has a whole replica, the holder announces the
//     version of that replica to all members. A target starts an orphan only from a replica that is at least as new.
//  7. If no replica is new enough, the partition is lost: its keys follow their cold start rule. It is also lost if no member
//     knows a holder of it although every partition has had one. Members learn by gossip that every partition has had one.
//  8. A node that leaves stays until another member has the replicas that it keeps.
//  9. A node stops deciding [Config].Fence after the last moment at which a quorum heard it. Unless it resumes by rule 14, its
//     buckets are stale: a node that claims them merges them, but does not become the holder that way. Package internal/quorum
//     has the rules by which members vote. A node need not vote in order to hold partitions.
//  10. A member that disappears may decide until its fence ends. Until then the others start no orphan, unless evidence of its
//     exit makes it stop counting.
//  11. Two copies of a bucket are merged by taking the larger debt, so messages may arrive late, twice and in any order.
//     If two nodes gave out tokens at the same time, only the larger amount counts. A former holder whose heir had all its
//     changes has nothing to add, and drops its copy. Debt that a cold start has assumed is dropped when the lost buckets return.
//  12. A gateway holds no partition, keeps no replica and does not count for the majority. It asks the holders which members
//     are missing. If a holder is lost, several nodes answer in its place, and each must know how many do so.
//  13. A gateway becomes a holder when its view names it as one. Answers that it gave or got as a gateway are no votes. A holder
//     never becomes a gateway in the same run: in a view that says so, it is missing.
//  14. The end of a fence is first only a lapse, in which the node neither decides nor sends buckets. It resumes with its partitions if
//     a majority answers that has had it in every view since before the lapse. No orphan can have been started then, because that
//     takes a majority whose views lack the node. Otherwise its buckets become stale.
//  15. A node with a journal records each copy of a partition that it gets, and each change. If it starts and the fleet does not run,
//     its copies count as replicas. A handoff is on the sender's disk, as the receiver's replica, before it is sent.
//  16. At a node with a journal a lost partition is unknown. It begins a branch, as do a new partition, one from a single disk, and
//     all partitions of a side that has a majority only because missing holders have stopped counting. The quotas of different
//     branches are added, in place of rule 11.
//  17. A node with a journal confirms a sync change only if a quorum can tell that the replicas of former heirs lack it: by rule 6,
//     or by a watermark. That includes a change that only a handoff has carried.
//
// # Simulator
//
// TestSim runs clusters through crashes, network cuts and moves, one for each seed. To see what happens in one of them:
//
//	go test ./cluster/core -run 'TestSim$' -v -seed 42
package core

import (
	"math"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A Term counts the holders that a partition has had. A higher term replaces a lower one.
type Term uint64

// A Core is the state of one node. Only the methods whose comments say so are safe for concurrent use. The times passed to its
// methods must not go back.
type Core struct {
	Config
	rings  rings
	me     *member        // this node, for fields that name a member; marked as gone, because it is not in n.members
	epoch  uint64         // a hash of the view, with everything that nodes must agree on
	viewAt bucket.Instant // when the view came

	leaving bool // this node is draining in its own view
	founded bool // this node has heard that some partition has had a holder
	allHeld bool // see AllHeld

	members map[ring.Member]*member // the other live members
	order   []*member               // the members, sorted by ID
	parts   []partition             // never reallocated, because components such as routes and replicas share it

	roster     *quorum.Table
	voters     *quorum.Electorate
	agreement  *quorum.Agreement
	reporter   reporter
	isPromoted bool           // this node has been a gateway in this run
	strangerAt bucket.Instant // the last time at which a node that is not in the view sent a message

	saved  savedStore
	sealed bool // this node has stopped deciding for good

	upgradeHolders int    // see Upgrade.Begin
	upgradeEpoch   uint64 // of the view in which Upgrade last marked a partition

	returning returningCopies
	returned  map[int][]returnedCopy // by partition, while its spend is unknown

	recorder recorder
	restart  restart
	minority minority
	fleet    Term // the identity of the fleet, 0 until it is known

	held           int  // partitions that this node decides on
	nothingToClaim bool // at the last call of beginRound no partition was missing or had to be rechecked, and nothing has changed since

	replicas replicaStore
	claim    claim
	stall    stall
	backlog  backlog
	doubt    doubt
	lapse    lapse
	meetings uint64 // the last member.ownMeeting
	tally    tally
	paces    paces
	keptFrom int    // the partition at which the next call of Keeps begins
	turn     int    // number of the Tick
	seq      uint64 // the last number of a round or of a message about replicas
	out      []Out

	routes    routeTable
	feed      changeFeed
	fence     fence
	stopped   bool         // this node has stopped deciding, because its fence ended
	counted   atomic.Int64 // what Counted returns
	takeovers []Takeover   // since the last call of Takeovers
}

// Out is a message that the owner of a Core sends to a member.
type Out struct {
	To   ring.Member
	Boot uint64 // the member's run
	Msg  *Message

	Sent bucket.Instant // for Done

	uncounted  bool           // the message does not count in the member's inflight
	formerOnly bool           // the message goes to the former heir only; the next heir still needs these changes
	notices    *awaitedNotice // of a Batch with changes of partitions that were handed over

	askedRound uint64 // the round of a claim that was sent as a question: see queueMessage
}

// New returns the core of a node without members. Before the first View it holds no partitions. The error names the field of c
// that is wrong.
func New(c Config) (*Core, error) {
	if err := c.check(); err != nil {
		return nil, err
	}
	n := &Core{
		Config: c.withDefaults(), members: map[ring.Member]*member{}, me: &member{id: c.Self, route: routeSelf, gone: true},
		parts: make([]partition, c.Partitions), returning: returningCopies{}, minority: minority{dropped: map[ring.Member]bool{}},
	}
	n.routes.init(n.parts, &n.rings, n.me)
	n.fence.config, n.backlog.parts = &n.Config, n.parts
	n.doubt = doubt{parts: n.parts, routes: &n.routes}
	n.recorder = recorder{config: &n.Config, parts: n.parts}
	n.feed = changeFeed{config: &n.Config, parts: n.parts}
	n.replicas = replicaStore{config: &n.Config, parts: n.parts, backlog: &n.backlog}
	n.saved = savedStore{config: &n.Config, parts: n.parts, backlog: &n.backlog}
	n.roster = quorum.NewTable(quorum.Config{
		Self: quorum.Peer{ID: c.Self, Boot: c.Boot, Gateway: c.Gateway}, Durable: c.Journal != nil, Save: c.SaveVoters,
		Fence: n.Fence, Call: n.Call, Forget: c.Forget,
	})
	n.voters, n.agreement = n.roster.Electorate(), quorum.NewAgreement(n.roster)
	n.replicas.isMerging = n.agreement.IsMerging
	n.reporter = reporter{self: c.Self, roster: n.roster, agreement: n.agreement}
	n.fence.tickBy.Store(math.MaxInt64)
	n.fence.set(math.MaxInt64)
	if c.Gateway {
		n.stopped = true // it has never decided, so it does not count as fenced
		n.fence.set(0)
	}
	clear(n.parts) // takes thousands of page faults now, instead of in a view change that delays heartbeats
	for p := range n.parts {
		n.Store.Freeze(p)
		n.Replicas.Freeze(p)
		if n.Saved != nil {
			n.Saved.Freeze(p)
		}
	}
	n.paces.refill(math.MaxInt64, &n.Config)
	n.paces.normal.last, n.paces.leaving.last = 0, 0
	return n, nil
}

// queueMessage adds a message for m to the outbox.
//
// A node that joins must get no partition before a majority hears it, because it could not decide. Until then it sends its claims
// with the round 0. Members answer such a claim, and hand nothing over.
func (n *Core) queueMessage(now bucket.Instant, m *member, msg *Message) {
	msg.Boot = n.Boot
	msg.Epoch = n.epoch
	if msg.hasFleet() {
		msg.Fleet = n.fleet
	}
	m.inflight++
	switch {
	case !msg.hasStage():
	case n.Gateway: // m may see this node as a holder already, and must not count it
		msg.Stage = Joining
	default:
		msg.Stage, msg.Inherits = n.reporter.stage(), n.restart.hasFiles && !n.allHeld
	}
	o := Out{To: m.id, Boot: m.boot, Msg: msg, Sent: now}
	if msg.Kind == Claim && n.stopped && (!n.IsAdmitted() || n.tally.counts.Fenced == 0) {
		o.askedRound, msg.Round = msg.Round, 0
	}
	n.out = append(n.out, o)
}

// Outbox returns the messages to send, and clears them. The caller must call Done for each.
func (n *Core) Outbox() []Out {
	out := n.out
	n.out = nil
	return out
}

// Decides reports whether this node may decide at now on the partitions that it holds. The caller must call it before each change
// of a bucket, because it also calls Stir. It is safe for concurrent use.
func (n *Core) Decides(now bucket.Instant) bool {
	return int64(now) < n.fence.quick.Load() || n.fence.decidesAndStirs(now)
}

// IsLate reports whether this node has probably stood still: see Config.Pause. It is safe for concurrent use.
func (n *Core) IsLate(now bucket.Instant) bool { return n.fence.isLate(now) }

// IsDeciding is Decides for callers that do not change a bucket. It does not call Stir.
func (n *Core) IsDeciding(now bucket.Instant) bool { return n.fence.isDeciding(now) }

// Holder returns the member that this node believes to hold p, "" if it does not know, and the highest term that it has
// heard of.
func (n *Core) Holder(p ring.Partition) (ring.Member, Term) {
	m, term := n.routes.holderOf(int(p))
	return m.name(), term
}

// LostSaved records that the saved state of this node cannot be read. If it then starts a partition without buckets, the buckets
// count as lost.
func (n *Core) LostSaved() { n.saved.isLost = true }

// Learn records the answer of another node to a request for p. The arguments are the holder of p according to that node, or "" if
// it knows none, and the highest term of p that it has heard of.
func (n *Core) Learn(p ring.Partition, holder ring.Member, term Term) {
	q := &n.parts[p]
	if q.state != away || term < q.term || term > maxTerm {
		return
	}
	if to := n.members[holder]; n.Gateway && q.holder != nil && q.holder != to && to != nil && to == n.rings.targetOf(int(p)) {
		n.routes.assumeMoved(q.holder, to)
	}
	q.holder = n.members[holder] // nil if that member has left; then Holder returns the target
	n.recordTerm(int(p), term)
	n.routes.publish(int(p))
}

// Unlearn makes this node forget the holder of p. Holder and Route then return the target. It is used when two members name each
// other as the holder, which happens after the real holder is gone.
func (n *Core) Unlearn(p ring.Partition) {
	if q := &n.parts[p]; q.state == away {
		q.holder, q.maybeLastCopy = nil, q.maybeLastCopy || q.replicaTerm > 0 // the holder may be gone
		n.routes.publish(int(p))
	}
}

// Lost records that the given member does not answer requests for p because its process has ended. If this node believed it to be
// the holder of p, Holder and Route then return the target.
func (n *Core) Lost(p ring.Partition, holder ring.Member) {
	if q := &n.parts[p]; q.holder.name() == holder {
		q.holder, q.maybeLastCopy = nil, q.replicaTerm > 0
		n.routes.publish(int(p))
	}
}
