package core

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A simNode is one run of a node, which may have ended.
type simNode struct {
	id            ring.Member
	boot          uint64
	core          *Core
	store         *bucket.Store
	replicas      *bucket.Store
	disk          *simDisk // nil without a journal
	alive         bool
	refuses       bool // the node is dead, and its address refuses connections
	paused        time.Duration
	draining      bool
	gateway       bool
	isCalled      bool          // it is a gateway that is about to become a holder
	seat          ring.Member   // its name on the ring, if it has succeeded a holder
	successor     *simNode      // the node that takes its place in the table
	drainingSince time.Duration // when it began to leave
	born          time.Duration
	drift         float64
	sees          map[ring.Member]Member
	dirty         bool // the core has to get a new view
	ready         bool // the node has held all its partitions at some time
	joined        bool // the node has met others, or is the first
	deferred      []func()
	commits       map[ring.Member]*simQueue
	leases        map[*simKey]*simLease
	tickAt        time.Duration // when the next tick is due
	holds         [simPartitions]bool
	unheardSince  time.Duration // when a node stopped hearing this one; the constant open if all hear it
	faults        []span
	keptBy        [simPartitions]ring.Member // by partition: the member with the whole replica when the last fault began
	met           map[ring.Member]uint64     // the last run of each node that this one has seen

	hasExited bool // the others get evidence of its end
	set       *quorum.Set
	savedSeq  uint64 // of the last record of the voters whose write has begun
	health    Health
	down      ring.Member // the holder that has stepped down

	lateBy [simPartitions]time.Duration // by partition: the longest time for which its copies of buckets were on their way
	hadAt  [simPartitions]time.Duration // by partition: the last save at which the node still had it
}

// start starts a node that holds partitions, or a new run of one.
func (s *sim) start(id ring.Member) *simNode { return s.startAs(id, false) }

// startAs starts a node or a gateway.
func (s *sim) startAs(id ring.Member, gateway bool) *simNode {
	first := len(s.nodes) == 0
	n := &simNode{
		id: id, boot: 1, gateway: gateway, met: map[ring.Member]uint64{}, alive: true, joined: first, born: s.now, unheardSince: open,
		drift: (2*s.rng.Float64() - 1) * maxDrift, sees: map[ring.Member]Member{},
		leases: map[*simKey]*simLease{},
	}
	if was := s.nodes[id]; was != nil {
		n.boot, n.seat = was.boot+1, was.seat
		if s.disks[id] != nil { // the copies on its disk are as late as they were
			n.lateBy = was.lateBy
		}
	}
	n.store, n.replicas = simStore(), simStore()
	saved, epoch := s.savedConfig(n)
	config := Config{Saved: saved, Epoch: epoch, Founder: first, Gateway: gateway, Self: id, Boot: n.boot, Store: n.store, Replicas: n.replicas, Partitions: simPartitions, Pace: s.pace, DefersExport: true, Encodes: true, Wake: func() { s.tickWithin(n, simTick) }}
	s.mountDisk(n, &config)
	c, err := New(config)
	if err != nil {
		panic(err)
	}
	plantIn(c, s.bug)
	n.core = c
	s.loadSaved(n)
	s.loadDisk(n)
	s.nodes[id] = n
	s.alive = append(s.alive, n)
	slices.SortFunc(s.alive, func(a, b *simNode) int { return strings.Compare(string(a.id), string(b.id)) })
	n.sees[id] = n.member()
	s.tick(n)
	s.announce(n)
	return n
}

const simTick = 20 * time.Millisecond

// tick makes n's core tick, and schedules the next tick after the core's rest.
func (s *sim) tick(n *simNode) {
	if !n.alive {
		return
	}
	rest := simTick
	if s.now >= n.paused { // a paused node does not tick
		s.reportHealth(n)
		n.core.Tick(s.clock(n))
		rest = n.core.Rest(s.clock(n))
		s.sendOutbox(n)
	}
	n.tickAt = open
	s.tickWithin(n, rest)
}

// tickWithin makes n's core tick after the given time, unless an earlier tick is scheduled.
func (s *sim) tickWithin(n *simNode, wait time.Duration) {
	at := s.now + wait
	if at >= n.tickAt {
		return
	}
	n.tickAt = at
	s.after(wait, func() {
		if n.tickAt == at { // if not, an earlier tick has replaced this one
			s.tick(n)
		}
	})
}

// member returns the Member that describes n to others.
func (n *simNode) member() Member {
	return Member{ID: n.id, Boot: n.boot, Draining: n.draining, Gateway: n.gateway}
}

// endNode ends n.
func (s *sim) endNode(n *simNode, refuses bool) {
	n.alive, n.refuses, n.hasExited, s.refusals.lastEnd = false, refuses, refuses, s.now
	s.alive = slices.DeleteFunc(s.alive, func(o *simNode) bool { return o == n })
	s.updateFaults()
}

func simStore() *bucket.Store {
	s, err := bucket.NewStore(bucket.StoreConfig{Partitions: simPartitions})
	if err != nil {
		panic(err)
	}
	return s
}

// gossipDelay returns how long a change takes to reach a node by gossip.
func (s *sim) gossipDelay() time.Duration {
	return 50*time.Millisecond + s.randomTime(400*time.Millisecond)
}

// detectionDelay returns how long a node takes to notice the death of another one.
func (s *sim) detectionDelay() time.Duration {
	return 1350*time.Millisecond + s.randomTime(1800*time.Millisecond)
}

// runAt runs a function at the node n. If n is paused, the function runs when n resumes. If n has ended, it does not run.
func (s *sim) runAt(n *simNode, do func()) {
	switch {
	case !n.alive:
	case s.now < n.paused:
		if len(n.deferred) < 5000 {
			n.deferred = append(n.deferred, do)
		}
	default:
		do()
	}
}

// announce makes all nodes learn of n after a delay. n learns of the others almost at once, from the node through which it joins.
func (s *sim) announce(n *simNode) {
	for _, o := range s.alive {
		if o != n {
			s.learnLater(o, n, s.gossipDelay())
			s.learnLater(n, o, 20*time.Millisecond) // before any other node learns of n
		}
	}
	s.updateViewLater(n)
}

// learnLater makes o see n after the time d, unless o cannot reach n then.
func (s *sim) learnLater(o, n *simNode, d time.Duration) {
	s.after(d, func() {
		if !o.alive || !n.alive || !s.isProbed(n.id, o.id) {
			return
		}
		if was, ok := o.sees[n.id]; ok && was.Boot > n.boot {
			return
		}
		o.sees[n.id] = n.member()
		if !n.gateway && n.core.AllHeld() {
			o.core.HearAllHeld()
		}
		s.updateViewLater(o)
	})
}

// forgetLater makes o stop seeing that run of n after the time d, if o cannot reach n then.
func (s *sim) forgetLater(o, n *simNode, d time.Duration, gone bool) {
	s.after(d, func() {
		reached := n.alive && s.now >= n.paused && s.isProbed(n.id, o.id)
		if was, ok := o.sees[n.id]; !o.alive || reached || !ok || was.Boot != n.boot {
			return
		}
		delete(o.sees, n.id)
		s.runAt(o, func() {
			s.updateView(o)
			if gone {
				o.core.Gone(s.clock(o), Run{ID: n.id, Boot: n.boot})
			}
			s.sendOutbox(o)
		})
	})
}

// updateViewLater updates n's view after a short time, in which further changes may arrive.
func (s *sim) updateViewLater(n *simNode) {
	if n.dirty {
		return
	}
	n.dirty = true
	s.after(75*time.Millisecond, func() {
		n.dirty = false
		s.runAt(n, func() {
			s.updateView(n)
			s.sendOutbox(n)
		})
	})
}

// updateView gives n's core a view of the nodes that n sees.
func (s *sim) updateView(n *simNode) {
	n.joined = n.joined || len(n.sees) > 1
	if !n.joined {
		return
	}
	var v View
	var names []ring.Member
	for _, id := range keysOf(n.sees) {
		m := n.sees[id]
		v.Members = append(v.Members, m)
		n.met[id] = m.Boot
		if m.Draining || m.Gateway || s.isSucceeded(n, m) {
			continue
		}
		names = append(names, id)
	}
	if len(names) > 2 {
		names = slices.DeleteFunc(names, func(id ring.Member) bool { return id == n.down })
	}
	v.Table = s.seatedTable(names)
	if len(names) == 0 && !n.gateway {
		names = slices.DeleteFunc(keysOf(n.sees), func(id ring.Member) bool { return n.sees[id].Gateway })
	}
	if others := heirsAmong(names, n.id); len(others) > 0 {
		v.Heirs = s.seatedTable(others)
	}
	n.core.View(s.clock(n), v)
	s.updateFaults()
}

// simTables caches the rings of all clusters of a test.
type simTables struct {
	mu    sync.Mutex
	made  map[string]*ring.Table // guarded by mu, like build
	build *ring.Builder
}

func newTables() *simTables {
	b, err := ring.NewBuilder(ring.Params{Partitions: simPartitions, VirtualNodes: 16, Load: 1.5})
	if err != nil {
		panic(err)
	}
	return &simTables{made: map[string]*ring.Table{}, build: b}
}

// table returns the ring of names.
func (t *simTables) table(names []ring.Member) *ring.Table {
	t.mu.Lock()
	defer t.mu.Unlock()
	var b strings.Builder
	for _, n := range names {
		b.WriteString(string(n) + " ")
	}
	if made := t.made[b.String()]; made != nil {
		return made
	}
	made, err := t.build.Table(names)
	if err != nil {
		panic(err)
	}
	t.made[b.String()] = made
	return made
}
