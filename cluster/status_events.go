package cluster

import "github.com/noriahq/noria/cluster/telemetry"

// Aliases of package telemetry, used in reports.
type (
	// An Event is a membership or partition change. See Node.Events.
	Event = telemetry.Event

	// An EventKind is the kind of an Event, such as EventJoined.
	EventKind = telemetry.EventKind

	// A Follower streams events. See Node.Follow.
	Follower = telemetry.Follower

	// A HotKey is a key with many checks. Report.Hot has them.
	HotKey = telemetry.HotKey

	// A WatchedDecision is one decision on a watched key. See KeyReport.Seen.
	WatchedDecision = telemetry.WatchedDecision

	// Decisions counts local callers' checks by decision source.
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

// counts tracks holders' decisions. Leases, cached denials and the fallback count their own.
type counts struct {
	local, forwarded telemetry.Counter // for local callers
	peers            telemetry.Counter // for other nodes
}

// Decisions returns the node's check counts by decision source.
func (n *Node) Decisions() Decisions {
	return Decisions{
		Local: n.checker.counts.local.Sum(), Forwarded: n.checker.counts.forwarded.Sum(),
		Degraded: n.fallback.outcomes.Sum(), Peers: n.checker.counts.peers.Sum(),
		Lease:  Count{Allowed: n.borrower.Checks()},
		Denial: Count{Denied: n.denials.Hits()},
	}
}

// Events returns up to 1,024 recent events, oldest first, without blocking.
func (n *Node) Events() []Event { return n.self.events.All() }

// AddThreshold records a gateway's EventThreshold, without blocking.
func (n *Node) AddThreshold(t telemetry.Threshold) {
	n.self.events.Add(Event{Kind: EventThreshold, Threshold: &t})
}

// Follow streams the node's events, starting back events in the past. A follower more than 1,024
// events behind loses the oldest.
func (n *Node) Follow(back int) *Follower { return n.self.events.Follow(back) }
