package schedule

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A Demand is what a call requests of one of the scheduler's limits. Only the Key, Limit and Cost
// of its Request affect the order. With a limit that has a queue, the call's turn (its permission
// to check its limits) comes MaxDelay before the tokens are due.
type Demand struct {
	bucket.Request
	Name     string // the limit's name, for Stats
	Estimate bool   // reserve Cost times the tenant's recent ratio of used to requested tokens
	Initial  int64  // with Estimate, the cost for a tenant without history; 0 means Cost
	Learn    bool   // lower the limit to the amount in Feedback
}

// A Call is a request that waits for a turn.
type Call struct {
	Name string // the scheduler's name, for Stats
	Key  string // selects the instance and its holder. Calls with the same Key must list the same buckets in Demands

	Tenant string
	Weight int     // the tenant's relative share; 0 means 1
	Low    bool    // served only while no other call waits
	Spare  float64 // the fraction of each limit that a Low call leaves unused, from 0 to 1

	Demands []Demand      // 1 to 1,000
	MaxWait time.Duration // the longest total wait, including retries. With 0, the call is served only if there is room

	// MaxWaiters bounds the calls with the same Pool that wait at this node; 0 means 10,000. In a
	// full pool, the tenant with the most waiters loses its newest.
	Pool       string
	MaxWaiters int

	// MaxQueued, if positive, bounds the total cost of Demands[0] that waits in the cluster.
	MaxQueued int64

	// Upstreams are the destinations among which each turn chooses, at most 100. Without them, every
	// rejection pauses all calls with the same Key.
	Upstreams []Upstream

	// Affinity, unless it is 0, makes calls with the same one prefer the same upstream of a priority.
	// Load comes first if any of those shares its Account or has a concurrency limit. Without an
	// affinity, equal upstreams alternate.
	Affinity uint64

	// Model, unless it is "", confines outages: the call's failure or success concerns only calls with
	// the same one. A Certain failure concerns all.
	Model string

	// Interrupt, if not nil, ends any wait with ErrInterrupted when it is closed. It never cancels a check.
	Interrupt <-chan struct{}

	// Age is how long an interrupted call has waited before. It gives the call its former place in the
	// queue, and does not count toward MaxWait.
	Age time.Duration
}

// ErrInterrupted reports that Call.Interrupt has ended a wait. The call was not charged.
var ErrInterrupted = errors.New("the wait was interrupted")

// An Upstream is a possible destination of a Call. A turn chooses the least busy one of the best
// priority that is not paused and has room.
type Upstream struct {
	Name     string // not empty; calls with the same Key share its load and outages
	Account  string // upstreams with the same one share rate limit pauses
	Priority int    // lower is better
	Demands  []int  // the indexes of the call's demands that apply there

	// IsStandby keeps the call away unless each upstream without it is down, or is avoided for
	// bucket.Never.
	IsStandby bool

	// IsDown, if not nil, reports whether this node's health check fails. It must not block.
	IsDown func() bool

	// MayProbe, if not nil, reports whether the call may get a turn there although IsDown. It must
	// not block. Several calls may get such a turn, so their checks decide which one proceeds.
	MayProbe func() bool
}

// A Check makes the all-or-nothing check of a call at its turn. planned has the requests to check,
// in the order of Call.Demands, with limits lowered to what the upstream reports, and estimated
// costs. A Check may run several times. Requests without an ID get a new one each time, which
// bypasses leases and cached denials. The Check must renew any other ID itself, because a holder
// may repeat its denial.
type Check = func(ctx context.Context, planned []bucket.Request) (Checked, error)

// A CheckAt is a Check at the chosen index of Call.Upstreams. It checks only that upstream's demands.
type CheckAt = func(ctx context.Context, upstream int, planned []bucket.Request) (Checked, error)

// Checked is the result of a Check.
type Checked struct {
	Allowed   bool
	Rejoin    bool              // only the scheduler's limits denied the call, so it keeps waiting
	Decisions []bucket.Decision // in the order of Call.Demands
}

// Feedback is what an upstream's response says about its limits.
type Feedback struct {
	Rejected   bool          // the upstream rejected the call for lack of capacity
	RetryAfter time.Duration // 0 if unknown
	Levels     []Level       // in the order of Call.Demands, or empty
	Failed     bool          // the upstream is down or overloaded, which says nothing about its limits
	Cause      string        // for the log, such as "status 429"

	// For a call with Upstreams, a rejection or failure pauses its tenant, and all tenants once a
	// second one is affected. Certain pauses all immediately. Isolated takes precedence: the response
	// concerns only this call.
	Certain, Isolated bool

	// Pending means that the response has begun without showing the outcome. Only Levels count.
	Pending bool
}

// A Level is the state of one of an upstream's limits.
type Level struct {
	Limit, Remaining       int64
	HasLimit, HasRemaining bool
}

// A Reason is why a call got no turn. Its values are suitable as metric labels.
type Reason string

// The reasons of a RejectedError.
const (
	Full        Reason = "full"        // too many calls wait
	TooLate     Reason = "too_late"    // the turn did not or would not come in time
	Paused      Reason = "paused"      // the upstream requested a pause that outlasts the call's wait
	Unavailable Reason = "unavailable" // all upstreams stayed down
)

// A RejectedError reports that a call got no turn. The call was not charged.
type RejectedError struct {
	Reason     Reason
	RetryAfter time.Duration // positive; bucket.Never if waiting does not help
}

func (e *RejectedError) Error() string {
	cause := "no capacity within the maximum wait"
	switch e.Reason {
	case Full:
		cause = "the queue is full"
	case Paused:
		cause = "the upstream requested a pause"
	case Unavailable:
		cause = "no upstream is available"
	case TooLate:
	}
	return fmt.Sprintf("%s: retry in %v", cause, e.RetryAfter.Round(time.Millisecond))
}
