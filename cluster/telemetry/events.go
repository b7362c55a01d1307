// Package telemetry records data about a node for monitoring: events, hot keys, counts of decisions, and the decisions on keys
// that somebody watches.
//
// This package is part of Noria's engine. Applications do not need it.
//
// All of its data has a fixed bound, and a check never waits for a reader. Package cluster records the data and puts it into
// reports, which the console and the metrics read.
package telemetry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/noriahq/noria/cluster/core"
	"github.com/noriahq/noria/cluster/gossip"
	"github.com/noriahq/noria/cluster/internal/pairs"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/ring"
)

// An Event is a change of the membership, of the partitions that a node holds, or of the ledger, as one node saw it. It may
// also be a threshold that a budget has reached.
type Event struct {
	// Seq is the number of the event, from 1 for the first in a run of Node.
	Seq uint64 `json:"seq"`

	// At is the time at which Node saw the event, by its clock.
	At time.Time `json:"at"`

	// Node is the member that saw the event.
	Node ring.Member `json:"node"`

	Kind EventKind `json:"kind"`

	// Member is the member that the event is about. It is "" if the event is about Node itself, or about no member.
	Member ring.Member `json:"member,omitempty"`

	// Partitions is the number of partitions that moved, or 0. If several moves have the same kind and Member and follow each
	// other closely, they become one event.
	Partitions int `json:"partitions,omitempty"`

	// Members is the number of members after a change of the membership. It is 0 for other events.
	Members int `json:"members,omitempty"`

	// Policy belongs to EventPolicy. It is the hash of Member's new policy, in hexadecimal, or "" for none.
	Policy string `json:"policy,omitempty"`

	// Change belongs to EventAmended. It names callers, so only a viewer with the right to see keys may get it.
	Change *ledger.Record `json:"change,omitempty"`

	// More belongs to EventAmended. It is the number of further changes that were made together with this one and have no event.
	More int `json:"more,omitempty"`

	// Threshold belongs to EventThreshold. It names a caller, so only a viewer with the right to see keys may get it.
	Threshold *Threshold `json:"threshold,omitempty"`
}

// An EventKind is the kind of an Event.
type EventKind string

// The kinds of events.
const (
	EventJoined   EventKind = "joined"   // Member has joined for the first time, as far as Node knows; the first such event is about Node itself
	EventBack     EventKind = "back"     // Member has come back, or has restarted
	EventDraining EventKind = "draining" // Member hands over its partitions, and then leaves
	EventLeft     EventKind = "left"     // Member has left as planned
	EventDead     EventKind = "dead"     // Member disappeared without leaving: its process has ended, or it cannot be reached
	EventPolicy   EventKind = "policy"   // Member has another policy

	EventTakenIn    EventKind = "taken_in"    // Node got Partitions from Member
	EventHandedOver EventKind = "handed_over" // Node gave Partitions to Member
	EventPromoted   EventKind = "promoted"    // Node took over Partitions of a lost holder, with their replicas
	EventCold       EventKind = "cold"        // Node took over Partitions of a lost holder, without replicas
	EventFounded    EventKind = "founded"     // Node holds Partitions that never had a holder before
	EventGivenUp    EventKind = "given_up"    // Member holds Partitions at a higher term, so Node's buckets are merged into Member's
	EventFenced     EventKind = "fenced"      // Node stopped deciding on Partitions, because no more than half of the members hear it

	EventSilenced EventKind = "silenced" // Node stopped deciding, because not enough members hear it
	EventHeard    EventKind = "heard"    // Node decides again

	EventAmended EventKind = "amended" // an admin made Change at Node

	EventThreshold EventKind = "threshold" // a key has reached Threshold; one gateway of the fleet records it
)

// IsMembership reports whether k is a change of the membership. All nodes record such a change. Only Node records the other
// kinds.
func (k EventKind) IsMembership() bool {
	switch k {
	case EventJoined, EventBack, EventDraining, EventLeft, EventDead, EventPolicy:
		return true
	case EventTakenIn, EventHandedOver, EventPromoted, EventCold, EventFounded, EventGivenUp, EventFenced, EventSilenced, EventHeard,
		EventAmended, EventThreshold:
	}
	return false
}

// kindOfMove returns the kind of the event for moves of partitions.
func kindOfMove(h core.How) EventKind {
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
	// maxEvents is how many events a node keeps. If a follower is further behind, it loses the oldest events.
	maxEvents = 1024

	// Moves of partitions become events when there was no further move for quietTime, or maxQuietWait after the first move.
	quietTime    = 150 * time.Millisecond
	maxQuietWait = time.Second

	// maxFirstMembers limits the number of EventJoined events for the members that a node finds when it starts.
	maxFirstMembers = 100

	// maxChanges limits the number of EventAmended events for changes that are made together.
	maxChanges = 10

	// maxKnown is how many members a node remembers, to distinguish new members from members that come back.
	maxKnown = 1000
)

// Events keeps the last events of a node for any number of followers. Its methods are safe for concurrent use and do not wait for
// followers.
type Events struct {
	self ring.Member

	mu         sync.Mutex
	kept       []Event                  // a ring buffer: the event with Seq s is at (s-1) % maxEvents; guarded by mu
	last       uint64                   // the Seq of the newest event, 0 if there is none; guarded by mu
	more       chan struct{}            // closed when there is another event; guarded by mu
	moves      map[core.Move]int        // moves that have no event yet; guarded by mu
	firstMove  time.Time                // when the first of moves was recorded; guarded by mu
	lastMove   time.Time                // when the last of moves was recorded; guarded by mu
	known      map[ring.Member]struct{} // all members so far, up to maxKnown; guarded by mu
	isSilenced bool                     // this node does not decide; guarded by mu
}

// NewEvents returns an empty list of events for the node with the given ID.
func NewEvents(self ring.Member) *Events {
	return &Events{self: self, more: make(chan struct{}), known: map[ring.Member]struct{}{}}
}

// Add adds ev, and sets its Node and its time.
func (e *Events) Add(ev Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.addLocked(ev)
}

// addLocked is Add for callers that hold mu.
func (e *Events) addLocked(ev Event) {
	e.last++
	ev.Seq, ev.At, ev.Node = e.last, time.Now().UTC(), e.self
	if len(e.kept) < maxEvents {
		e.kept = append(e.kept, Event{})
	}
	e.kept[(e.last-1)%maxEvents] = ev
	close(e.more)
	e.more = make(chan struct{})
}

// AddChanges adds events for changes that were made together. Only the first few get one, so that other events stay.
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

// AddMoves records how many partitions moved, for each kind of move and each other member. Flush later turns them into events.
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

// Flush adds events for recorded moves, unless more of them are likely to follow. It also adds an event if this node has started
// or stopped deciding. It returns true when no moves are left. Until then the caller has to call it often.
func (e *Events) Flush(decides bool) (isDone bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if decides == e.isSilenced {
		e.isSilenced = !decides
		kind := EventHeard
		if e.isSilenced {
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
		return cmp.Or(cmp.Compare(a.How, b.How), cmp.Compare(a.With, b.With))
	})
	for _, m := range order {
		e.addLocked(Event{Kind: kindOfMove(m.How), Member: m.With, Partitions: e.moves[m]})
	}
	e.moves = nil
	return true
}

// AddMembers adds events for the differences between the previous and the present members. Both lists are sorted by ID. The list
// old is nil at the first call.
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
	for was, is := range pairs.ByID(old, members) {
		switch {
		case is >= 0:
		case old[was].Draining:
			e.addLocked(Event{Kind: EventLeft, Member: old[was].ID, Members: size})
		default:
			e.addLocked(Event{Kind: EventDead, Member: old[was].ID, Members: size})
		}
	}
	for was, is := range pairs.ByID(old, members) {
		switch {
		case is < 0:
		case was < 0:
			e.addChange(nil, &members[is], size)
		default:
			e.addChange(&old[was], &members[is], size)
		}
	}
}

// addChange adds the events for the living member m. The argument was is its previous state, or nil. The caller holds mu.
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

// remember records that id was a member, if there is room for it.
func (e *Events) remember(id ring.Member) {
	if len(e.known) < maxKnown {
		e.known[id] = struct{}{}
	}
}

// PolicyHash returns the hash of a policy as text for people, and "" for 0, which means no policy.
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

// After returns the events whose Seq is greater than seq. The argument limit is their maximum number. The result lost is the
// number of such events that were dropped already. The channel more is closed when there is another event.
func (e *Events) After(seq uint64, limit int) (next []Event, lost int, more <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if seq > e.last { // seq is from another run
		seq = e.last
	}
	if oldest := e.last - uint64(len(e.kept)); seq < oldest {
		lost = int(oldest - seq)
		seq = oldest
	}
	for s := seq + 1; s <= e.last && len(next) < limit; s++ {
		next = append(next, e.kept[(s-1)%maxEvents])
	}
	return next, lost, e.more
}

// Latest returns the last events, at most limit of them, the oldest first.
func (e *Events) Latest(limit int) []Event {
	e.mu.Lock()
	from := e.last - uint64(min(len(e.kept), limit))
	e.mu.Unlock()
	next, _, _ := e.After(from, limit)
	return next
}

// Follow returns a follower. The argument back is the number of past events that it reads first. If fewer are kept, it begins with
// the oldest.
func (e *Events) Follow(back int) *Follower {
	e.mu.Lock()
	defer e.mu.Unlock()
	return &Follower{events: e, seq: e.last - uint64(min(max(back, 0), len(e.kept)))}
}

// A Follower reads a node's events one after the other. It is for one goroutine, and need not be closed.
type Follower struct {
	events *Events
	seq    uint64 // the Seq of the last event that was read
}

// Next returns the next event, and how many events before it were lost. It blocks until there is one, and returns ctx's error if
// ctx ends first.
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
