package protocol

import (
	"fmt"
	"strconv"

	"github.com/noriahq/noria/ring"
)

// Newest is the newest version of the protocol that this node speaks. Oldest is the oldest version that it accepts. Two nodes use
// the lower of their two newest versions. If one of them does not accept that version, they refuse each other. So a fleet can be
// upgraded node by node from any release whose newest version is at least Oldest.
//
//	4  the first version
//	5  a restarted node brings the buckets that it had saved
//	6  an OpCharge with an ID charges once
//	7  a holder that joins is admitted by a majority
//	8  nodes replicate the ledger
//
// These constants are released, so later features have flags instead, such as gossip.Member.History.
const (
	Newest = 8
	Oldest = 4
)

// A Hello is how a node introduces itself when a stream opens.
type Hello struct {
	Protocol uint32 // the oldest version that the node accepts; its only one if it sends no Newest
	Newest   uint32 // the newest version that the node speaks; 0 means Protocol
	Label    string // the cluster's label
	Ring     string // ring.Params as text; nodes with other parameters would place keys elsewhere
	ID       ring.Member
	Boot     uint64 // distinguishes the runs of a node; a later run has a larger Boot
}

// newest returns the newest version that the sender of h speaks.
func (h Hello) newest() uint32 { return max(h.Protocol, h.Newest) }

// HaveCommonVersion reports whether the nodes that sent a and b have a version that both accept.
func HaveCommonVersion(a, b Hello) bool { return a.newest() >= b.Protocol && b.newest() >= a.Protocol }

// Versions returns, as text for people, the versions that the sender of h speaks: "4", or "4 to 6".
func Versions(h Hello) string {
	if h.newest() == h.Protocol {
		return strconv.FormatUint(uint64(h.Protocol), 10)
	}
	return fmt.Sprintf("%d to %d", h.Protocol, h.newest())
}
