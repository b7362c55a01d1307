package scenario

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A History is what happened in one run. Its times count from the start of the run.
type History struct {
	Setup
	Events []Event // in order
	Calls  []Call  // in the order of their responses
}

// An Event is a command's effect on one node, or an observation.
type Event struct {
	At     time.Duration
	Verb   Verb
	Node   string // empty if it concerns the whole cluster
	Detail string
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
)

// A Call is one check of one or more limits.
type Call struct {
	span
	Node      string
	Timeout   time.Duration // 0 for none
	Requests  []bucket.Request
	Decisions bucket.Decisions // nil after an error
	Err       error
}

func (c *Call) isAdmitted() bool { return c.Err == nil && c.Decisions.Allowed() }

// String describes the call and its result.
func (c *Call) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "check at %s from %v to %v", c.Node, c.from, c.to)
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
