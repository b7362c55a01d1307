package cluster

import (
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/internal/peers"
	"github.com/noriahq/noria/ring"
)

// LeaseRequests counts n's lease messages. Checks that may be rolled back inflate it.
func (n *Node) LeaseRequests() uint64 { return n.forwarder.lastHold.Load() - n.self.boot }

// AddEvent adds ev to n's events.
func (n *Node) AddEvent(ev Event) { n.self.events.Add(ev) }

// PlantEarlyDecisions makes n skip collecting charges after a failover.
func (n *Node) PlantEarlyDecisions() {
	n.driver.Inspect(func(*core.Core) {
		n.driver.OnFailovers = func(all []core.Takeover, _ bool) {
			n.driver.Step(func(c *core.Core, _ bucket.Instant) { c.Open(all) })
		}
	})
}

// ShiftLedgerClock skews the clock of the ledger (replicated overrides and API keys) by d.
func (n *Node) ShiftLedgerClock(d time.Duration) { n.ledger.SetClockSkew(d) }

// HasLost reports whether the given member has ever counted as silent at n.
func (n *Node) HasLost(id ring.Member) bool { return n.peers.View().Member(id).LostIn() != nil }

// SetRingFingerprint makes the node announce the fingerprint of another ring library.
func SetRingFingerprint(c *Config, fingerprint uint32) { c.ringFingerprint = fingerprint }

// OtherRings returns the members of v that have another ring library.
func OtherRings(v *peers.View) []ring.Member { return otherRings(v) }

// PeerView returns n's current view of the members.
func (n *Node) PeerView() *peers.View { return n.peers.View() }
