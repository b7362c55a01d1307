package cluster

import "github.com/noriahq/noria/cluster/telemetry"

// These types of package telemetry appear in the reports of a node.
type (
	// An Event is a change of the membership, or of the partitions that a node holds. Node.Events
	// returns them.
	Event = telemetry.Event

	// An EventKind is the kind of an Event, such as EventJoined.
	EventKind = telemetry.EventKind

	// A Follower reads a node's events one after the other. Node.Follow returns it.
	Follower = telemetry.Follower

	// A HotKey is a key with many checks. Report.Hot has them.
	HotKey = telemetry.HotKey

	// A Sight is one decision on a key that somebody watches. KeyReport.Seen has them.
	Sight = telemetry.Sight

	// Decisions counts the checks that a node's own callers have made, by the source of the decision.
	Decisions = telemetry.Decisions

	// A Count is a number of checks, by their outcome.
	Count = telemetry.Count
)

// The kinds of events. Package telemetry describes them.
const (
	EventJoined   = telemetry.EventJoined
	EventBack     = telemetry.EventBack
	EventDraining = telemetry.EventDraining
	EventLeft     = telemetry.EventLeft
	EventDead     = telemetry.EventDead
	EventPolicy   = telemetry.EventPolicy

	EventTakenIn    = telemetry.EventTakenIn
	EventHandedOver = telemetry.EventHandedOver
	EventPromoted   = telemetry.EventPromoted
	EventCold       = telemetry.EventCold
	EventFounded    = telemetry.EventFounded
	EventGivenUp    = telemetry.EventGivenUp
	EventFenced     = telemetry.EventFenced

	EventSilenced = telemetry.EventSilenced
	EventHeard    = telemetry.EventHeard

	EventAmended = telemetry.EventAmended

	EventThreshold = telemetry.EventThreshold
)

// counts has the numbers of decisions by holders. Leases, cached denials and the fallback count
// their own decisions.
type counts struct {
	local, forwarded telemetry.Counter // decisions for this node's own callers: by this node, and by other holders
	peers            telemetry.Counter // decisions of this node for other nodes
}

// Decisions returns how many checks the node has decided, by the source of the decision.
func (n *Node) Decisions() Decisions {
	return Decisions{
		Here: n.checker.counts.local.Sum(), Asked: n.checker.counts.forwarded.Sum(), Degraded: n.fallback.outcomes.Sum(), Peers: n.checker.counts.peers.Sum(),
		Lease:  Count{Allowed: n.borrower.Checks()},
		Denial: Count{Denied: n.denials.Repeated()},
	}
}

// Events returns the events that the node keeps, up to 1,024 of them, the oldest first. It does not
// block.
func (n *Node) Events() []Event { return n.self.events.All() }

// AddThreshold records an event of the kind EventThreshold. A gateway calls it. It does not block.
func (n *Node) AddThreshold(t telemetry.Threshold) {
	n.self.events.Add(Event{Kind: EventThreshold, Threshold: &t})
}

// Follow returns a follower of the node's events. back is the number of past events that the
// follower reads first. With 0 it begins with the next event. The node does not wait for a slow
// follower: one that is more than 1,024 events behind loses the oldest.
func (n *Node) Follow(back int) *Follower { return n.self.events.Follow(back) }
