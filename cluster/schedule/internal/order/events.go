// Package order decides which waiting call may check its limits next. That permission is a turn.
// The package only gives turns, and the buckets decide. So all its state may be lost, and two
// Schedulers for one key cannot exceed a limit.
//
// A Scheduler has no clock, goroutine or I/O. The caller reports events, calls Step, and carries
// out the Effects:
//
//	s := order.New()
//	s.Join(now, call)                    // also replaces a waiter or a turn with the same ID
//	s.Leave(now, id)                     // also declines a turn
//	s.Checked(now, id, took, decisions)  // acknowledges a turn; a denied call may join again
//	s.Observe(now, id, feedback)         // before Done
//	s.Move(now, id, upstream)            // the call fails over within its turn
//	s.Done(now, id, used)                // after settling each call that took tokens
//	s.Levels(now, decisions)             // the bucket levels that Effects.Peek requested; nil if that failed
//	s.NodeLost(now, node)
//	effects := s.Step(now)               // after any number of events, and at Effects.Wake
//
// Times come from one monotonic clock. Events may be repeated, or name unknown calls.
package order

import (
	"time"

	"github.com/noriahq/noria/bucket"
)

// An ID identifies a call in the cluster.
type ID struct {
	Node string
	Seq  uint64
}

// A Demand is what a call needs from one limit.
type Demand struct {
	bucket.Request // with the configured limit; Cost may exceed the burst

	Name     string  // of the limit, for Stats
	Estimate bool    // reserve Cost times the tenant's recent ratio of used to requested tokens
	Learn    bool    // follow the upstream's feedback
	Initial  int64   // if positive, the estimate for a tenant without history
	Learned  Learned // from the latest Grant that the node has seen for this key, if any
}

// Learned is what feedback has shown about a limit. The zero value leaves the limit as configured.
type Learned struct {
	Amount int64   // the upstream's tokens per configured period, or 0
	Cut    float64 // the fraction of the rate that was given up after rejections without headers, 0 to maxCut
}

// A Call is a request that waits for its turn. The Scheduler keeps Demands, and does not change them.
type Call struct {
	ID      ID
	Tenant  string
	Weight  int     // less than 1 means 1
	Low     bool    // served only while no other call waits
	Spare   float64 // the fraction of each burst that a Low call leaves
	Demands []Demand

	// Upstreams are the call's possible destinations. Without any, it has one that uses all Demands.
	Upstreams []Upstream
	Affinity  uint64        // unless 0, selects one of several equal upstreams
	Model     string        // outages are tracked separately for each, unless their Scope is AllTenants
	SkipsDown bool          // the call neither waits for an upstream that has an outage, nor probes it
	Age       time.Duration // how long the call has waited already
	MaxWait   time.Duration // the longest wait, including Age; may be bucket.Never. The node ends the wait, with Leave.
	MaxQueued int64         // if positive, bounds the cost of Demands[0] that waits beyond the bucket's level
	Rejoined  bool          // the call has waited before, so MaxQueued does not reject it
}

// Feedback is what the upstream's response says about its limits and health.
type Feedback struct {
	Rejected   bool
	Failed     bool // an outage, and not a rate limit
	Scope      Scope
	Cause      string
	RetryAfter time.Duration
	Levels     []Level // in the order of Demands; may be empty
}

// A Scope is whom a rejection or failure pauses.
type Scope uint8

// The scopes.
const (
	AllTenants Scope = iota
	OwnTenant        // all tenants only if another is affected too
	OwnCall          // nobody else
	OnlyLevels       // the outcome is not known yet
)

// An Upstream is one possible destination of a Call.
type Upstream struct {
	Name     string        // identifies its load and outages
	Account  string        // identifies its rate limit pauses
	Priority int           // lower is better
	Demands  []int         // the indexes of the demands that apply there
	Delay    time.Duration // how long this call must avoid it; may be bucket.Never

	IsStandby bool // it is used only while all upstreams without this have an outage
}

// A Change is a pause, a new learned limit, or the end of either, for the log.
type Change struct {
	Kind     ChangeKind
	Name     string // of the upstream, account or limit
	Tenant   string // "" for all
	Model    string // likewise
	Cause    string
	Duration time.Duration // of a pause
	Limit    bucket.Limit
}

// A ChangeKind is the type of a Change.
type ChangeKind uint8

// The kinds.
const (
	PauseBegan ChangeKind = iota
	PauseEnded
	LimitLowered
	LimitRestored
)

// A Level is the upstream's view of one limit.
type Level struct {
	Limit, Remaining       int64
	HasLimit, HasRemaining bool
}

// Effects is what the caller must do after a Step. It may keep the slices.
type Effects struct {
	Turns      []Turn
	Rejections []Rejection
	Changes    []Change
	CheckNodes bool             // a Done is overdue: call NodeLost for nodes that do not respond
	Charges    []bucket.Request // to be charged before Peek is read
	Peek       []bucket.Request // to be read and always reported to Levels; at most one peek is pending
	Wake       bucket.Instant   // when to call Step if no event comes first; replaces earlier values
	Idle       bool             // the Scheduler has nothing to remember, and should be dropped; Wake is then unset
}

// A Turn lets a call make its check.
type Turn struct {
	ID       ID
	Grants   []Grant // in the order of Demands
	Upstream int     // the chosen index in Call.Upstreams
}

// A Grant has the limit and the cost with which to check a Demand.
type Grant struct {
	Limit   bucket.Limit
	Cost    int64 // at most the burst; the call settles the rest
	Learned Learned
}

// A Rejection ends a call's wait.
type Rejection struct {
	ID         ID
	Reason     Reason
	RetryAfter time.Duration // positive; bucket.Never if waiting does not help
}

// A Reason is the cause of a Rejection.
type Reason uint8

// The reasons.
const (
	Full        Reason = iota + 1 // too many calls or tenants wait
	TooLate                       // the limits cannot admit the call within its MaxWait
	Paused                        // the upstream requested a pause that outlasts MaxWait
	Unavailable                   // no upstream recovers from its outage within MaxWait
)

// Stats is a snapshot of a Scheduler.
type Stats struct {
	Waiters   int
	Paused    time.Duration   // the rest of the longest pause for all tenants
	Tenants   []TenantStats   // by falling share
	Limits    []LimitStats    // by name
	Upstreams []UpstreamStats // by name
}

// UpstreamStats describes one named upstream.
type UpstreamStats struct {
	Name    string
	Running int
	Served  uint64
	Paused  time.Duration // for all tenants
	Down    bool
}

// TenantStats describes one tenant at one priority.
type TenantStats struct {
	Tenant  string
	Low     bool
	Weight  int
	Waiters int
	Share   float64 // of the upstream's recent use, 0 to 1
}

// LimitStats describes one limit.
type LimitStats struct {
	Name, Key           string
	Configured, Current bucket.Limit
}
