package scenario

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A History is what happened in one run. Its times count from the start of the run.
type History struct {
	Setup
	Events []Event // in order
	Calls  []Call  // in the order of their responses

	Races      []*Race
	Verdicts   []*Verdict
	Footprints []Footprint

	Nodes      []string               // the elements of a nodeSet
	Placements map[string][]Placement // by key, in order
}

// A nodeSet has a bit for each of a history's Nodes.
type nodeSet uint64

// maxNames is the capacity of a nodeSet.
const maxNames = 64

// setOf returns the set of one node, which is empty for an unknown name.
func (h *History) setOf(name string) nodeSet {
	if i := slices.Index(h.Nodes, name); i >= 0 {
		return 1 << i
	}
	return 0
}

// An Event is a command's effect on one node, or an observation.
type Event struct {
	At     time.Duration
	Verb   Verb
	Node   string // empty if it concerns the whole cluster
	Detail string
	Delay  time.Duration // of Slow
}

func is(verbs ...Verb) func(Event) bool {
	return func(e Event) bool { return slices.Contains(verbs, e.Verb) }
}

// Observations. Those about the whole cluster ignore nodes that are paused or partitioned off.
const (
	admitted   Verb = "admitted"   // the node became a voter
	exited     Verb = "exited"     // the node finished a graceful stop
	overdue    Verb = "overdue"    // the node reached its drain deadline
	failed     Verb = "failed"     // the node returned an error
	agreed     Verb = "agreed"     // the nodes have one ring, and each partition one holder
	replicated Verb = "replicated" // they are also ready, and each partition has its replica
	replaced   Verb = "replaced"   // they also count no missing voter
	stuck      Verb = "stuck"      // a command timed out waiting for the cluster
	restored   Verb = "restored"   // all faults have ended, and the dead members are forgotten
)

// A Call is one check of one or more limits, or the settlement of one reservation.
type Call struct {
	span
	Node      string
	Timeout   time.Duration // 0 for none
	Requests  []bucket.Request
	Decisions bucket.Decisions // nil after an error, and for a settlement
	Err       error

	Began    time.Duration // the start of the first check with its ID
	IsRetry  bool          // an earlier call was the same
	IsRepeat bool          // and has succeeded

	IsSettlement bool
	IsKnown      bool // the settlement found its reservation
}

func (c *Call) id() string { return c.Requests[0].ID }

// attempts covers c and all earlier calls with its ID.
func (c *Call) attempts() span { return span{c.Began, c.to} }

func (c *Call) isAdmitted() bool { return c.Decisions != nil && c.Decisions.Allowed() }

func (c *Call) isDegraded() bool {
	return slices.ContainsFunc(c.Decisions, func(d bucket.Decision) bool { return d.Degraded })
}

func (c *Call) isRejectedDegraded() bool {
	return slices.ContainsFunc(c.Decisions, func(d bucket.Decision) bool { return !d.Allowed && d.Degraded })
}

// String describes the call and its result.
func (c *Call) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "call at %s from %v to %v id=%q timeout=%v", c.Node, c.from, c.to, c.id(), c.Timeout)
	if c.IsSettlement {
		fmt.Fprintf(&b, " [settle %s known=%t]", c.Requests[0].Key, c.IsKnown)
	}
	for i, d := range c.Decisions {
		fmt.Fprintf(&b, " [%s cost=%d allowed=%t degraded=%t undecided=%t remaining=%d by=%s]",
			c.Requests[i].Key, c.Requests[i].Cost, d.Allowed, d.Degraded, d.Undecided, d.Remaining, d.Node)
	}
	if c.Err != nil {
		fmt.Fprintf(&b, ": %v", c.Err)
	}
	return b.String()
}

// A span is a period that includes both ends.
type span struct{ from, to time.Duration }

// forever ends an open span. Adding a time bound to it does not overflow.
const forever time.Duration = math.MaxInt64 / 2

func (s span) overlaps(o span) bool { return s.from <= o.to && o.from <= s.to }

func (s span) extended(d time.Duration) span { return span{s.from, s.to + d} }
