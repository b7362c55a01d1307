package chaos

import (
	"time"

	"github.com/noriahq/noria/e2e/chaos/internal/surge"
)

// A Record is the result of one request. Times are relative to the first request of the run.
type Record struct {
	Called   time.Duration // before the request was sent
	Returned time.Duration // after the answer or the error came, or when the turn in a queue came
	Key      int32         // index; see History.Together for the other keys of the request
	Cost     int32         // tokens
	Refund   int32         // tokens of a reservation that its settlement returns
	Settled  time.Duration // when the settlement was answered; 0 if it was not
	Asked    uint16        // index of the node in History.Nodes
	Decided  uint16        // index of the node that the answer names
	Client   uint8         // number of the client, from 0
	Outcome  Outcome
	Source   Source
}

// An Outcome is the result of a request.
type Outcome uint8

// The outcomes. Failed stands for an error, or for no answer before the deadline: the request may have been admitted,
// but no client saw it.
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

// sourceOf returns the Source of an answer.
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

// A Fault is a fault as it was carried out. Times are relative, as in Record.
type Fault struct {
	Kind  string        // the value of Step.Do; a restart adds how the node ended, as in "restart (kill)"
	Node  string        // name of the node; "" for none or several
	Began time.Duration // before anything was done
	Down  time.Duration // when the node was gone, frozen, cut off or, after a join, ready
	Over  time.Duration // when the node resumed or was ready again, or the cut healed; at most the end of the run
	Calm  time.Duration // when the nodes agreed again; 0 if they did not before the end
	Late  time.Duration // largest delay of this machine's timers around the fault
	Side  []string      // nodes that were cut off from the larger side, or frozen; nil if there are none or they are not known
	Hit   []bool        // for each key, whether the node, or the smaller side of a cut, held it; nil if that is not known
	Note  string        // further details

	Holders int             // number of nodes that held keys when the step began
	Apart   [2][]string     // the two sides of a cut or a flap
	Stalls  []time.Duration // each time for which a throttled node stood still

	Rule    Rule          // how a cut or a flap blocked traffic
	Partial bool          // a cut or a flap was one-way, or some node reached both sides
	Healing time.Duration // when the removal of a cut began; 0 if that is not known

	// Majority is the time after a kill-all at which more than half of the holders were ready with their disks; 0 if they never were.
	Majority time.Duration

	// Beside marks a kill that came while another fault was being carried out.
	Beside bool
}

// A History is the record of a run.
type History struct {
	Plan    Plan
	Began   time.Time     // time of the first request
	Took    time.Duration // from the first request to the last answer
	Stopped bool          // the run ended early
	Nodes   []string      // nodes that got requests or decided on them
	Records []Record      // sorted by Called
	Faults  []Fault       // sorted by Began
	Limits  []uint8       // by key: index in Plan.Limits
	Skipped int64         // requests that were not sent in time because too many were in flight
	Fallen  []string      // nodes that ended by themselves
	Late    time.Duration // largest delay of this machine's timers
	Stolen  float64       // share of processor time that the host of this virtual machine withheld
	Crowded float64       // mean number of threads that wanted each processor; 0 if it is not known
	Errors  map[string]int64

	// Failures are the first failed requests.
	Failures []Failure

	Notes []string

	// Undone lists the steps of the plan that did not happen, or did not come to their end.
	Undone []Undone

	// Together has, for each key, all keys of a request for it: see Limit.Group. If it is nil, each request has one key.
	Together [][]int32

	// Joints are the checks of several limits at once, for the keys in Shared, sorted by their first try.
	Joints []Joint
	Shared []SharedKey

	// spends has, for each key in Shared, the requests for all its tokens. It is not in SharedKey, which must stay comparable.
	spends [][]Try

	// Left has the tokens that each budget had left at the end, by key. It lacks the keys whose holder did not answer.
	Left map[int32]int64

	// Withheld lists the spans in which the host withheld a quarter or more of the processor time. Promises that forbid
	// degraded answers ignore those from these spans, because a node cannot answer without processors.
	Withheld []Span

	// isService is set if the fleet is from Service. serviceOutput then has the end of each replica's output.
	isService     bool
	serviceOutput []string

	// surge is set if the plan has a Surge. Records then have only times and outcomes.
	surge *surge.History
}

// An Undone is a step that did not happen, or did not come to its end.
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

// limitOf returns the limit of a key.
func (h *History) limitOf(key int) Limit { return h.Plan.Limits[h.Limits[key]] }
