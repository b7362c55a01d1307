package core

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/bucket/store"
	"github.com/noriahq/noria/cluster/internal/core/internal/quorum"
	"github.com/noriahq/noria/ring"
)

// A simNode is one incarnation of a node.
type simNode struct {
	id            ring.Member
	boot          uint64
	core          *Core
	store         *store.Store
	replicas      *store.Store
	disk          *simDisk // nil without a journal
	alive         bool
	refuses       bool // dead, and refusing connections
	paused        time.Duration
	draining      bool
	gateway       bool
	isPromoting   bool
	seat          ring.Member // its predecessor's name on the ring
	successor     *simNode
	drainingSince time.Duration
	born          time.Duration
	drift         float64
	view          map[ring.Member]Member
	dirty         bool // a view update is pending
	ready         bool // has held all its partitions
	joined        bool // the node has met others, or is the first
	deferred      []func()
	commits       map[ring.Member]*simQueue
	leases        map[*simKey]*simLease
	tickAt        time.Duration
	holds         [simPartitions]bool
	copies        [simPartitions]simCopy
	inherited     [simPartitions]stamp       // the newest on its disk
	chunks        map[transfer]map[int]bool  // that have arrived
	tickStamp     stamp                      // at the last tick that journaled the changes
	faultyUntil   time.Duration              // see setFault; a node is faulty if it is paused, slow or killed, or lacks a quorum
	partedUntil   map[*simNode]time.Duration // likewise
	met           map[ring.Member]uint64     // latest incarnations seen

	slowUntil, maxLag time.Duration
	suspectsNobody    bool // its gossip is too slow
	hasExtended       bool

	unheard       []*simNode // voters that have not responded since a stall
	votersAtStall int
	wasOutlived   bool
	leftOutlived  bool // it was outlived when it left

	resignedTo     *simNode
	hasLeft        bool
	missedDeadline bool // it left without delivering its copies
	dropsReplicas  bool // when it decided to leave, it saw no other place for them
	evacuatedTo    *simNode
	hasExited      bool // others get evidence of the exit
	set            *quorum.Set
	savedSeq       uint64 // of the last voter record write
	health         Health
	down           ring.Member // the holder that has stepped down

	lateBy [simPartitions]time.Duration // longest transit time of its copies
	hadAt  [simPartitions]time.Duration // the last save that included the partition
}

func (s *sim) start(id ring.Member) *simNode { return s.startAs(id, false) }

func (s *sim) startAs(id ring.Member, gateway bool) *simNode {
	first := len(s.nodes) == 0
	n := &simNode{
		id: id, boot: 1, gateway: gateway, met: map[ring.Member]uint64{}, alive: true, joined: first, born: s.now,
		drift: (2*s.rng.Float64() - 1) * maxDrift, view: map[ring.Member]Member{},
		leases: map[*simKey]*simLease{}, chunks: map[transfer]map[int]bool{}, partedUntil: map[*simNode]time.Duration{},
	}
	if was := s.nodes[id]; was != nil {
		n.boot, n.seat = was.boot+1, was.seat
		if d := s.disks[id]; d != nil && d.last != nil {
			n.lateBy = d.last.lateBy // transit delay persists on disk
			n.inheritCopies(d)
		}
	}
	n.store, n.replicas = simStore(), simStore()
	config := Config{
		MayBootstrap: first, Gateway: gateway, Self: id, Boot: n.boot, Store: n.store,
		Replicas: n.replicas, Partitions: simPartitions, MoveRate: s.pace, DefersExport: true, Encodes: true,
		NewSaved: simStore, Epoch: time.Unix(eraZero+1000, 0).Add(n.born - time.Second),
		Wake: func() { s.tickWithin(n, simTick) },
	}
	if s.kind == blackouts {
		config.Saved = simStore()
	}
	s.mountDisk(n, &config)
	c, err := New(config)
	if err != nil {
		panic(err)
	}
	plantIn(c, s.bug)
	n.core, c.sizes = c, s.sizes
	s.loadSaved(n)
	s.loadDisk(n)
	s.nodes[id] = n
	s.alive, s.started = append(s.alive, n), append(s.started, n)
	slices.SortFunc(s.alive, func(a, b *simNode) int { return strings.Compare(string(a.id), string(b.id)) })
	n.view[id] = n.member()
	s.tick(n)
	s.announce(n)
	s.updateFaults()
	return n
}

const simTick = 20 * time.Millisecond

func (s *sim) tick(n *simNode) {
	if !n.alive {
		return
	}
	rest := simTick
	if s.now >= n.paused {
		s.reportHealth(n)
		n.core.Tick(s.clock(n))
		if !n.core.suspension.isActive {
			n.tickStamp = s.stamps
		}
		rest = n.core.NextTick(s.clock(n))
		s.sendOutbox(n)
	}
	n.tickAt = forever
	s.tickWithin(n, rest)
}

// tickWithin schedules a tick unless an earlier one is pending.
func (s *sim) tickWithin(n *simNode, wait time.Duration) {
	at := s.now + wait
	if at >= n.tickAt {
		return
	}
	n.tickAt = at
	s.after(wait, func() {
		if n.tickAt == at {
			s.tick(n)
		}
	})
}

func (n *simNode) member() Member {
	return Member{ID: n.id, Boot: n.boot, Draining: n.draining, Gateway: n.gateway}
}

func (s *sim) stopNode(n *simNode, refuses bool) {
	n.alive, n.refuses, n.hasExited, s.lastFaultChange = false, refuses, refuses, s.now
	s.alive = slices.DeleteFunc(s.alive, func(o *simNode) bool { return o == n })
	s.updateFaults()
}

func simStore() *store.Store {
	s, err := store.New(store.Config{Partitions: simPartitions})
	if err != nil {
		panic(err)
	}
	return s
}

func (s *sim) gossipDelay() time.Duration {
	return 50*time.Millisecond + s.randomTime(400*time.Millisecond)
}

func (s *sim) detectionDelay() time.Duration {
	return 1350*time.Millisecond + s.randomTime(1800*time.Millisecond)
}

// runAt runs do at n: deferred if n is paused, and never if it is dead.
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

// announce gossips n to all nodes. n learns of them sooner, from its seed.
func (s *sim) announce(n *simNode) {
	for _, o := range s.alive {
		if o != n {
			s.learnLater(o, n, s.gossipDelay())
			s.learnLater(n, o, 20*time.Millisecond) // before any other node learns of n
		}
	}
	s.updateViewLater(n)
}

// learnLater adds n to o's view after d, if reachable.
func (s *sim) learnLater(o, n *simNode, d time.Duration) {
	s.after(d, func() {
		if !o.alive || !n.alive || !s.isProbed(n.id, o.id) {
			return
		}
		if was, ok := o.view[n.id]; ok && was.Boot > n.boot {
			return
		}
		o.view[n.id] = n.member()
		if !n.gateway && n.core.AllHeld() {
			o.core.ObserveAllHeld()
		}
		s.updateViewLater(o)
	})
}

// forgetLater removes n from o's view after d, if unreachable.
func (s *sim) forgetLater(o, n *simNode, d time.Duration, gone bool) {
	s.after(d, func() {
		reached := n.alive && s.now >= n.paused && s.isProbed(n.id, o.id) || o.suspectsNobody
		if was, ok := o.view[n.id]; !o.alive || reached || !ok || was.Boot != n.boot {
			return
		}
		delete(o.view, n.id)
		s.runAt(o, func() {
			s.updateView(o)
			if gone {
				o.core.MarkExited(s.clock(o), Incarnation{ID: n.id, Boot: n.boot})
			}
			s.sendOutbox(o)
		})
	})
}

// updateViewLater debounces view updates.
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

func (s *sim) updateView(n *simNode) {
	n.joined = n.joined || len(n.view) > 1
	if !n.joined {
		return
	}
	var v View
	var names []ring.Member
	for _, id := range sortedKeys(n.view) {
		m := n.view[id]
		v.Members = append(v.Members, m)
		n.met[id] = m.Boot
		if m.Draining || m.Gateway || s.isReplaced(n, m) {
			continue
		}
		names = append(names, id)
	}
	if len(names) > 2 {
		names = slices.DeleteFunc(names, func(id ring.Member) bool { return id == n.down })
	}
	v.Table = s.seatedTable(names)
	if len(names) == 0 && !n.gateway {
		names = slices.DeleteFunc(sortedKeys(n.view), func(id ring.Member) bool { return n.view[id].Gateway })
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
