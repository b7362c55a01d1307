// Package telemetry records a node's events, hot keys, decision counts and watched keys.
//
// All data is bounded, and checks never wait for readers. Package cluster records it and builds
// reports for the console and metrics.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/ring"
)

// An Event is a change of membership, partition ownership or the ledger (overrides, grants and API
// keys), or a budget threshold, as observed by one node.
type Event struct {
	// Seq starts at 1 each time Node starts.
	Seq uint64 `json:"seq"`

	// At is by Node's clock.
	At time.Time `json:"at"`

	// Node is the observer.
	Node ring.Member `json:"node"`

	Kind EventKind `json:"kind"`

	// Member is the subject, or "" for Node itself or none.
	Member ring.Member `json:"member,omitempty"`

	// Partitions counts moved partitions. Closely spaced moves with the same kind and Member are coalesced.
	Partitions int `json:"partitions,omitempty"`

	// Members is the cluster size after a membership change, otherwise 0.
	Members int `json:"members,omitempty"`

	// Policy, for EventPolicy, is Member's new policy hash in hex, or "".
	Policy string `json:"policy,omitempty"`

	// Change is set for EventAmended. It identifies callers, so it requires permission to view keys.
	Change *ledger.Record `json:"change,omitempty"`

	// More, for EventAmended, counts changes in the same batch that have no event.
	More int `json:"more,omitempty"`

	// Threshold is set for EventThreshold. It requires the same permission as Change.
	Threshold *Threshold `json:"threshold,omitempty"`
}

// An EventKind is the kind of an Event.
type EventKind string

// The kinds of events.
const (
	EventJoined   EventKind = "joined"   // first seen; the first such event is about Node
	EventBack     EventKind = "back"     // Member rejoined or restarted
	EventDraining EventKind = "draining" // Member is handing off before leaving
	EventLeft     EventKind = "left"     // Member left gracefully
	EventDead     EventKind = "dead"     // Member crashed or is unreachable
	EventPolicy   EventKind = "policy"   // Member changed its policy

	EventTakenIn    EventKind = "taken_in"    // handoff from Member
	EventHandedOver EventKind = "handed_over" // handoff to Member
	EventPromoted   EventKind = "promoted"    // failover with replicas
	EventCold       EventKind = "cold"        // failover without replicas
	EventFounded    EventKind = "founded"     // Node is the first holder ever
	EventGivenUp    EventKind = "given_up"    // merged into Member, which has a higher term
	EventFenced     EventKind = "fenced"      // Node stopped deciding on Partitions for lack of quorum

	EventSilenced EventKind = "silenced" // Node lost quorum and stopped deciding
	EventHeard    EventKind = "heard"    // Node regained quorum

	EventAmended EventKind = "amended" // an admin made Change at Node

	EventThreshold EventKind = "threshold" // a key reached Threshold; recorded by one gateway
)

// IsMembership reports whether k is a membership change, the only kind that all nodes record.
func (k EventKind) IsMembership() bool {
	switch k {
	case EventJoined, EventBack, EventDraining, EventLeft, EventDead, EventPolicy:
		return true
	case EventTakenIn, EventHandedOver, EventPromoted, EventCold, EventFounded, EventGivenUp, EventFenced, EventSilenced, EventHeard,
		EventAmended, EventThreshold:
	}
	return false
}

// CountMoves returns how many of the counted partitions moved with an event of the given kind.
func CountMoves(c *core.Counts, kind EventKind) (moved uint64) {
	for how, n := range c.Moved {
		if kindOfMove(core.MoveCause(how)) == kind {
			moved += n
		}
	}
	return moved
}

func kindOfMove(h core.MoveCause) EventKind {
	switch h {
	case core.TakenIn:
		return EventTakenIn
	case core.HandedOver:
		return EventHandedOver
	case core.Promoted:
		return EventPromoted
	case core.Cold:
		return EventCold
	case core.Founded:
		return EventFounded
	case core.GivenUp:
		return EventGivenUp
	case core.Fenced:
	}
	return EventFenced
}

const (
	// Followers more than maxEvents behind lose events.
	maxEvents = 1024

	// Partition moves are debounced for quietTime, at most maxQuietWait.
	quietTime    = 150 * time.Millisecond
	maxQuietWait = time.Second

	// maxFirstMembers bounds EventJoined events at startup.
	maxFirstMembers = 100

	// maxChanges bounds EventAmended events per batch.
	maxChanges = 10

	// maxKnown bounds the members remembered to detect rejoins.
	maxKnown = 1000
)

// Events is a node's recent event log. It is safe for concurrent use and never waits for followers.
type Events struct {
	self ring.Member

	mu          sync.Mutex
	buffer      []Event                  // ring buffer, indexed by Seq-1; guarded by mu
	last        uint64                   // newest Seq, or 0; guarded by mu
	more        chan struct{}            // closed at the next event; guarded by mu
	moves       map[core.Move]int        // unflushed; guarded by mu
	firstMove   time.Time                // guarded by mu
	lastMove    time.Time                // guarded by mu
	known       map[ring.Member]struct{} // guarded by mu
	lacksQuorum bool                     // guarded by mu
}

// NewEvents returns an empty log for node self.
func NewEvents(self ring.Member) *Events {
	return &Events{self: self, more: make(chan struct{}), known: map[ring.Member]struct{}{}}
}

// Add adds ev, and sets its Node and its time.
func (e *Events) Add(ev Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.addLocked(ev)
}

func (e *Events) addLocked(ev Event) {
	e.last++
	ev.Seq, ev.At, ev.Node = e.last, time.Now().UTC(), e.self
	if len(e.buffer) < maxEvents {
		e.buffer = append(e.buffer, Event{})
	}
	e.buffer[(e.last-1)%maxEvents] = ev
	close(e.more)
	e.more = make(chan struct{})
}

// AddChanges logs only the first few changes of a batch, to avoid evicting other events.
func (e *Events) AddChanges(records []ledger.Record) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i, r := range records[:min(len(records), maxChanges)] {
		ev := Event{Kind: EventAmended, Change: &r}
		if i == maxChanges-1 {
			ev.More = len(records) - maxChanges
		}
		e.addLocked(ev)
	}
}

// AddMoves buffers partition move counts for Flush.
func (e *Events) AddMoves(moves map[core.Move]int) {
	if len(moves) == 0 {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	if len(e.moves) == 0 {
		e.moves, e.firstMove = map[core.Move]int{}, now
	}
	for m, count := range moves {
		e.moves[m] += count
	}
	e.lastMove = now
}

// Flush logs debounced partition moves, and whether this node has lost or regained its quorum, as
// given by decides. Call it frequently until it reports that no moves remain.
func (e *Events) Flush(decides bool) (isDone bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if decides == e.lacksQuorum {
		e.lacksQuorum = !decides
		kind := EventHeard
		if e.lacksQuorum {
			kind = EventSilenced
		}
		e.addLocked(Event{Kind: kind})
	}
	if len(e.moves) == 0 {
		return true
	}
	if time.Since(e.lastMove) < quietTime && time.Since(e.firstMove) < maxQuietWait {
		return false
	}
	order := slices.SortedFunc(maps.Keys(e.moves), func(a, b core.Move) int {
		return cmp.Or(cmp.Compare(a.Cause, b.Cause), cmp.Compare(a.With, b.With))
	})
	for _, m := range order {
		e.addLocked(Event{Kind: kindOfMove(m.Cause), Member: m.With, Partitions: e.moves[m]})
	}
	e.moves = nil
	return true
}

// AddMembers logs the differences between two member lists, sorted by ID. old is nil at first.
func (e *Events) AddMembers(old, members []gossip.Member) {
	e.mu.Lock()
	defer e.mu.Unlock()
	size := len(members)
	if old == nil {
		e.addLocked(Event{Kind: EventJoined, Member: e.self, Members: size})
		for i, m := range members {
			if m.ID != e.self && i < maxFirstMembers {
				e.addLocked(Event{Kind: EventJoined, Member: m.ID, Members: size})
			}
			e.remember(m.ID)
		}
		return
	}
	for was, is := range gossip.PairByID(old, members) {
		switch {
		case is >= 0:
		case old[was].Draining:
			e.addLocked(Event{Kind: EventLeft, Member: old[was].ID, Members: size})
		default:
			e.addLocked(Event{Kind: EventDead, Member: old[was].ID, Members: size})
		}
	}
	for was, is := range gossip.PairByID(old, members) {
		switch {
		case is < 0:
		case was < 0:
			e.addChange(nil, &members[is], size)
		default:
			e.addChange(&old[was], &members[is], size)
		}
	}
}

// addChange logs m's changes from was, which may be nil. The caller holds mu.
func (e *Events) addChange(was, m *gossip.Member, size int) {
	if was == nil || was.Boot != m.Boot {
		kind := EventBack
		if _, known := e.known[m.ID]; was == nil && !known {
			kind = EventJoined
		}
		e.addLocked(Event{Kind: kind, Member: m.ID, Members: size})
		e.remember(m.ID)
	}
	if m.Draining && (was == nil || !was.Draining) {
		e.addLocked(Event{Kind: EventDraining, Member: m.ID, Members: size})
	}
	if was != nil && was.Policy != m.Policy {
		e.addLocked(Event{Kind: EventPolicy, Member: m.ID, Members: size, Policy: PolicyHash(m.Policy)})
	}
}

func (e *Events) remember(id ring.Member) {
	if len(e.known) < maxKnown {
		e.known[id] = struct{}{}
	}
}

// PolicyHash formats hash for display. 0, meaning no policy, yields "".
func PolicyHash(hash uint64) string {
	if hash == 0 {
		return ""
	}
	return fmt.Sprintf("%016x", hash)
}

// All returns the events that are kept, the oldest first.
func (e *Events) All() []Event {
	all, _, _ := e.After(0, maxEvents)
	return all
}

// After returns up to limit events after seq, the number already dropped, and a channel that closes
// at the next event.
func (e *Events) After(seq uint64, limit int) (next []Event, lost int, more <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if seq > e.last { // seq is from before a restart
		seq = e.last
	}
	if oldest := e.last - uint64(len(e.buffer)); seq < oldest {
		lost = int(oldest - seq)
		seq = oldest
	}
	for s := seq + 1; s <= e.last && len(next) < limit; s++ {
		next = append(next, e.buffer[(s-1)%maxEvents])
	}
	return next, lost, e.more
}

// Latest returns the last limit events, oldest first.
func (e *Events) Latest(limit int) []Event {
	e.mu.Lock()
	from := e.last - uint64(min(len(e.buffer), limit))
	e.mu.Unlock()
	next, _, _ := e.After(from, limit)
	return next
}

// Follow returns a follower that first replays up to back events.
func (e *Events) Follow(back int) *Follower {
	e.mu.Lock()
	defer e.mu.Unlock()
	return &Follower{events: e, seq: e.last - uint64(min(max(back, 0), len(e.buffer)))}
}

// A Follower reads a node's events one after the other. It is for one goroutine, and need not be closed.
type Follower struct {
	events *Events
	seq    uint64 // last Seq read
}

// Next blocks for the next event and reports how many were lost before it, or returns ctx's error.
func (f *Follower) Next(ctx context.Context) (ev Event, lost int, err error) {
	for {
		next, lost, more := f.events.After(f.seq, 1)
		if len(next) > 0 {
			f.seq = next[0].Seq
			return next[0], lost, nil
		}
		select {
		case <-more:
		case <-ctx.Done():
			return Event{}, 0, ctx.Err()
		}
	}
}
