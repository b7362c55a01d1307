package chaos

import (
	"time"

	"github.com/noriahq/noria/internal/chaos/surge"
)

// A Record is the result of one request. Times are relative to the first request of the run.
type Record struct {
	Called   time.Duration // before the request was sent
	Returned time.Duration // after the response or error, plus any queueing delay
	Key      int32         // index; see History.Together for the other keys of the request
	Cost     int32         // tokens
	Refund   int32         // tokens of a reservation that its settlement returns
	Settled  time.Duration // when the settlement succeeded, or 0
	Asked    uint16        // the receiving node's index in History.Nodes
	Decided  uint16        // the deciding node's index
	Client   uint8         // number of the client, from 0
	Outcome  Outcome
	Source   Source
}

// An Outcome is the result of a request.
type Outcome uint8

// The outcomes. Failed is an error or timeout, so the request may still have been admitted.
const (
	Failed Outcome = iota
	Allowed
	Denied
)

// A Source is the basis of a decision.
type Source uint8

// The sources. SourceNone is used with Failed.
const (
	SourceNone Source = iota
	SourceHolder
	SourceLease
	SourceDenial
	SourceDegraded
)

func sourceOf(a Answer) Source {
	switch {
	case a.Degraded:
		return SourceDegraded
	case a.Source == "lease":
		return SourceLease
	case a.Source == "denial":
		return SourceDenial
	default:
		return SourceHolder
	}
}

// A Fault is an injected fault. Times are relative, as in Record.
type Fault struct {
	Kind  string        // Step.Do; a restart adds Step.How, as in "restart (kill)"
	Node  string        // "" for none or several
	Began time.Duration // before anything was done
	Down  time.Duration // when it took effect, or a joining node was ready
	Over  time.Duration // when the node or network recovered; at most the end of the run
	Calm  time.Duration // when the cluster converged, or 0
	Late  time.Duration // largest delay of this machine's timers around the fault
	Side  []string      // minority or frozen nodes; nil if none or unknown
	Hit   []bool        // by key, whether the node or minority held it; nil if unknown
	Note  string

	Holders int             // holder count when the step began
	Apart   [2][]string     // the sides of a cut (network partition) or flap
	Stalls  []time.Duration // of a throttled node

	Rule    Rule          // how a cut or a flap blocked traffic
	Partial bool          // a cut or a flap was one-way, or some node reached both sides
	Healing time.Duration // when healing began; 0 if unknown

	// Majority is when a quorum of holders with disks was ready after a kill-all, or 0.
	Majority time.Duration

	// Beside marks a kill concurrent with another fault.
	Beside bool
}

// A History is the record of a run.
type History struct {
	Plan    Plan
	Began   time.Time     // time of the first request
	Took    time.Duration // from the first request to the last response
	Stopped bool          // the run ended early
	Nodes   []string      // nodes that got requests or decided on them
	Records []Record      // sorted by Called
	Faults  []Fault       // sorted by Began
	Limits  []uint8       // by key: index in Plan.Limits
	Skipped int64         // requests that were not sent in time because too many were in flight
	Crashed []string      // unexpected node failures
	Late    time.Duration // largest delay of this machine's timers
	Stolen  float64       // CPU steal, as a fraction
	Crowded float64       // mean runnable threads per CPU; 0 if unknown
	Errors  map[string]int64

	// Failures are the first failed requests.
	Failures []Failure

	Notes []string

	// Undone lists the failed, skipped and incomplete steps. Any of them fails the run.
	Undone []Undone

	// Together has, by key, all keys of a request: see Limit.Group. Nil means one key per request.
	Together [][]int32

	// Joints are the retried multi-limit checks of the keys in Shared, sorted by first attempt.
	Joints []Joint
	Shared []SharedKey

	// spends has the requests that drain each key in Shared. SharedKey must stay comparable, so it
	// cannot hold them.
	spends [][]Try

	// Left has the final remaining tokens of each readable budget, by key.
	Left map[int32]int64

	// Withheld lists the spans with at least 25% CPU steal, in which degraded responses are excused.
	Withheld []Span

	// isService is set if the cluster is from Service. serviceOutput then has the end of each replica's output.
	isService     bool
	serviceOutput []string

	// surge is set if the plan has a Surge. Records then have only times and outcomes.
	surge *surge.History
}

// An Undone is a failed, skipped or incomplete step.
type Undone struct {
	Do   string  `json:"do"`
	Node string  `json:"node,omitempty"`
	At   float64 `json:"at_s"` // the time in the plan
	Why  string  `json:"why"`
}

// A Failure is a request to Node that failed.
type Failure struct {
	Called time.Duration
	Node   string
	Error  string
}

func (h *History) limitOf(key int) Limit { return h.Plan.Limits[h.Limits[key]] }
