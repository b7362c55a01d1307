package bucket

import (
	"time"

	"github.com/noriahq/noria/bucket/limit"
)

// A Limit is a bucket's refill rate and capacity, such as "100/s burst 200". See ParseLimit and
// package limit.
type Limit = limit.Limit

// A Window is a period at whose end a bucket is full again. Limits without a window refill steadily.
type Window = limit.Window

// The windows. None is for steady rates, and for quotas that are never refilled. Concurrency and DenyAll are not
// windows, but other kinds of limits.
const (
	None        = limit.None
	Fixed       = limit.Fixed
	Hour        = limit.Hour
	Day         = limit.Day
	Week        = limit.Week
	Month       = limit.Month
	Year        = limit.Year
	Concurrency = limit.Concurrency
	DenyAll     = limit.DenyAll
	Sliding     = limit.Sliding
)

// The maximum values of a Limit.
const (
	MaxQuota = limit.MaxQuota // tokens in a bucket, and tokens of one request; a rate must also be exact, see Limit.Validate
	MaxBurst = limit.MaxBurst // slots; also the burst up to which a rate over whole seconds is always exact
	MaxQueue = limit.MaxQueue // tokens of requests that wait
)

// A Ban is the rule by which a limit bans keys, such as "ban 15m to 1d".
type Ban = limit.Ban

// MaxBan is the longest ban or block.
const MaxBan = limit.MaxBan

// ParseLimit parses a limit, as limit.ParseLimit does. An error wraps ErrLimit and shows the column of the mistake.
func ParseLimit(s string) (Limit, error) { return limit.ParseLimit(s) }

// MustParseLimit is ParseLimit for constant limits. It panics if the text is invalid.
func MustParseLimit(s string) Limit { return limit.MustParseLimit(s) }

// An Instant is a reading of one node's monotonic clock, in nanoseconds. It is not negative and never leaves the node.
type Instant = limit.Instant

// Never is the RetryAfter of a request that will never be admitted, such as one for a spent quota.
const Never = limit.Never

// A Request requests tokens from the bucket of Key, under Limit.
type Request = limit.Request

// The maximum values of a Request.
const (
	MaxKey     = limit.MaxKey     // bytes of a key
	MaxID      = limit.MaxID      // bytes of a request id
	MaxCost    = limit.MaxCost    // a cost that nodes of all releases accept; the bound of a cost is MaxQuota
	MaxReserve = limit.MaxReserve // how long a reservation can last without being renewed
)

// MaxOverdraft is how far Store.Overdraw can go beyond an empty bucket, in bursts.
const MaxOverdraft = limit.MaxOverdraft

// CheckKey returns nil if key is 1 to MaxKey bytes of UTF-8, and an error that wraps ErrKey if not.
func CheckKey(key string) error { return limit.CheckKey(key) }

// OnLost is the rule for requests whose holder cannot be reached.
type OnLost = limit.OnLost

// The OnLost rules.
const (
	Share = limit.Share // this node's share of the limit decides; the default
	Deny  = limit.Deny  // the request is rejected
	Allow = limit.Allow // the request is admitted
)

// Durability is how much of a bucket's state may be lost if its holder dies.
type Durability = limit.Durability

// The durabilities. The zero value selects the default of Request.Durability.
const (
	Async     = limit.Async     // requests since the last replication, about 20 ms
	Sync      = limit.Sync      // nothing: the response waits for replication
	Ephemeral = limit.Ephemeral // the whole state
)

// ColdStart is the initial state of a bucket whose former state is lost.
type ColdStart = limit.ColdStart

// The initial states of a bucket that was lost, as in a failover without a replica. The zero value
// selects the default of Request.ColdStart.
const (
	Full  = limit.Full  // the bucket is full
	Empty = limit.Empty // the bucket is empty
)

// A Decision is the result of a Request. A denial is not an error.
type Decision = limit.Decision

// Decisions are the results of an all-or-nothing check, in request order.
type Decisions = limit.Decisions

// Source is where a decision was made.
type Source = limit.Source

// The sources of a Decision.
const (
	FromHolder   = limit.FromHolder   // the node that holds the bucket
	FromLease    = limit.FromLease    // a node that the holder lent tokens to
	FromDenial   = limit.FromDenial   // a node that cached the holder's denial
	FromDegraded = limit.FromDegraded // no holder: the limit's OnLost rule
)

// Denial returns the decisions on rs if any limit is DenyAll, which needs no holder, and nil otherwise.
func Denial(rs []Request) Decisions { return limit.Denial(rs) }

// A Settlement reports the final cost of a reservation, or renews it.
type Settlement = limit.Settlement

// An Outcome is the result of the attempt that a reservation was made for.
type Outcome = limit.Outcome

// The outcomes of a Settlement.
const (
	NoOutcome = limit.NoOutcome // only the cost is settled; the default
	Counted   = limit.Counted   // if the cost uses up a limit with a Ban, the ban begins
	Cleared   = limit.Cleared   // the key's spend and ban count are forgotten; unsettled reservations and a running ban stay
)

// Settled is the result of a Settlement.
type Settled = limit.Settled

// Validation errors. Returned errors wrap them with details.
var (
	ErrLimit    = limit.ErrLimit
	ErrKey      = limit.ErrKey
	ErrCost     = limit.ErrCost
	ErrID       = limit.ErrID
	ErrReserve  = limit.ErrReserve  // invalid reservation or Settlement
	ErrConflict = limit.ErrConflict // one key with two limits in one all-or-nothing check
)

// A Bucket is a token bucket for use without a Store. It tracks debt, the consumed tokens in the
// units of its Plan, so the zero value is full. All calls must pass the same Plan. It is not safe
// for concurrent use.
//
// Bans and exact sliding windows need a Store: a Bucket frees all tokens of a sliding window with
// the last one.
type Bucket limit.Bucket

// A Plan is a compiled Limit. It counts in units, which are exact fractions of a token. It is safe
// for concurrent use.
type Plan limit.Plan

// A Receipt has the data about a Take that Bucket.Refund needs.
type Receipt limit.Receipt

// NewPlan compiles l, or returns the error of l.Validate. epoch is the wall time of Instant 0, used
// only by windows.
func NewPlan(l Limit, epoch time.Time) (*Plan, error) {
	p, err := limit.NewPlan(l, epoch)
	return (*Plan)(p), err
}

// Limit returns the limit of p.
func (p *Plan) Limit() Limit { return (*limit.Plan)(p).Limit() }

// Is reports whether p is the plan of l.
func (p *Plan) Is(l *Limit) bool { return (*limit.Plan)(p).Is(l) }

// Refill returns how long the limit takes to add the given number of tokens. It is ten times faster than Limit.Refill.
func (p *Plan) Refill(tokens int64) time.Duration { return (*limit.Plan)(p).Refill(tokens) }

// SetEpoch changes the wall time of Instant 0. Call it after the wall clock was set. The debt of a bucket stays in
// its window.
func (p *Plan) SetEpoch(epoch time.Time) { (*limit.Plan)(p).SetEpoch(epoch) }

// Take takes cost tokens, from 0 to Burst, if available. A cost of 0 is always allowed and reports the level.
func (b *Bucket) Take(now Instant, p *Plan, cost int64) (d Decision) {
	(*limit.Bucket)(b).TakeInto(now, (*limit.Plan)(p), cost, &d)
	return d
}

// Charge unconditionally takes a nonnegative cost that is known only afterward. Nothing is admitted
// until refill covers it. Debt is capped at about twice Burst + Queue.
func (b *Bucket) Charge(now Instant, p *Plan, cost int64) {
	(*limit.Bucket)(b).Charge(now, (*limit.Plan)(p), cost)
}

// Merge keeps the larger debt. It is commutative and idempotent.
func (b *Bucket) Merge(p *Plan, o Bucket) {
	(*limit.Bucket)(b).Merge((*limit.Plan)(p), limit.Bucket(o))
}

// Full reports whether b has all its tokens at now. A full bucket is equivalent to a zero Bucket.
func (b *Bucket) Full(now Instant, p *Plan) bool {
	return (*limit.Bucket)(b).Full(now, (*limit.Plan)(p))
}

// Receipt returns the receipt for an allowed Take of cost, which must be the last change to b.
func (b *Bucket) Receipt(p *Plan, cost int64) Receipt {
	return Receipt((*limit.Bucket)(b).Receipt((*limit.Plan)(p), cost))
}

// Refund returns r's tokens, except those already refilled, and reports the units refunded. Use a
// receipt only once. since is the units by which anything but refill lowered the debt after the
// Take. An overestimate is safe.
func (b *Bucket) Refund(now Instant, p *Plan, r Receipt, since int64) (units int64) {
	return (*limit.Bucket)(b).Refund(now, (*limit.Plan)(p), limit.Receipt(r), since)
}

// Capacity errors.
var (
	ErrFull     = limit.ErrFull
	ErrBansFull = limit.ErrBansFull
)
