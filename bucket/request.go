package bucket

import (
	"errors"
	"fmt"
	"time"
	"unicode/utf8"
)

// Validation errors. Returned errors wrap them with details.
var (
	ErrLimit    = errors.New("bad limit")
	ErrKey      = errors.New("bad key")
	ErrCost     = errors.New("bad cost")
	ErrID       = errors.New("bad request id")
	ErrReserve  = errors.New("bad reservation")      // invalid reservation or Settlement
	ErrConflict = errors.New("conflicting requests") // one key with two limits in one all-or-nothing check
)

// Errors of a holder that is at capacity. No tokens were taken.
var (
	// ErrFull means that there is no room for a new key or reservation.
	ErrFull = errors.New("store is full")

	// ErrBansFull means that the holder has too many bans, which it never evicts. A limit with
	// MaxKeys / 8 bans rejects new keys. At MaxKeys / 2 in total, limits with a Ban reject every
	// key. Such errors also wrap ErrFull.
	ErrBansFull = errors.New("too many bans")
)

// The maximum values of a Request.
const (
	MaxKey     = 512           // bytes of a key
	MaxID      = 64            // bytes of a request ID
	MaxCost    = 1_000_000_000 // where gateways cap a measured cost under a smaller limit; see MaxQuota
	MaxReserve = time.Hour     // how long a reservation can last without being renewed
)

// A Request requests tokens from the bucket of Key, under Limit.
type Request struct {
	// Key identifies who is limited: 1 to MaxKey bytes of UTF-8. Equal keys share one bucket, even
	// under different limits. A limit change keeps the debt, but a rate counts it only up to its
	// burst.
	Key string

	// Limit is the rule for the bucket.
	Limit Limit

	// Cost is the tokens requested, 0 to MaxQuota. A Cost of 0 only reports the level.
	Cost int64

	// ID, if set, makes the request idempotent: a retry with the same ID and Key gets the first
	// decision and is not charged. At most MaxID bytes.
	ID string

	// Reserve, if positive, makes a nonzero Cost a reservation, which a Settlement with the same
	// Key and ID must finalize within this time. Otherwise tokens stay spent and slots are freed.
	// Repeating an active reservation's ID takes nothing, and extends it to at least this time from
	// now. It requires an ID and a limit without a queue. At most MaxReserve.
	Reserve time.Duration

	// OnLost is the rule while the holder of the key cannot be reached.
	OnLost OnLost

	// Durability is how much of the bucket's state may be lost if the holder dies. Default: Sync for
	// a quota or a limit with a ban, and otherwise Async.
	Durability Durability

	// ColdStart is the bucket's initial state if its former state is lost. Default: Full, but a quota
	// or a limit with a ban is Undecided for as long as a copy of that state can still return.
	ColdStart ColdStart

	// AwaitsCopies selects that wait. The node that receives the request sets it.
	AwaitsCopies bool

	// Served means that Cost is the final cost of an admitted request. Store.Overdraw then allows
	// more debt, and Store.Credit refunds a sliding window's oldest tokens instead of the newest.
	// With Reserve, Cost is an estimate, which cluster.Node.Charge reserves even if the bucket is
	// empty. Other methods ignore it.
	Served bool

	// Continues means that the request extends work that was admitted, such as a running stream. An
	// overloaded node does not shed it.
	Continues bool

	// Tentative means that a denial begins no ban, because the holder may decide on the request
	// again. It is not sent to other nodes.
	Tentative bool

	// HasMaxDelay enables MaxDelay. Without it, the request accepts any wait in the limit's queue.
	HasMaxDelay bool

	// MaxDelay is the longest acceptable Decision.Delay under a limit with a queue; 0 or less
	// accepts none. A longer wait is denied as TooLate and takes nothing. A repeated ID can still
	// get a longer Delay. Retrying nodes subtract the elapsed time.
	MaxDelay time.Duration
}

// CapDelay lowers r's MaxDelay to longest, and enables it. It does nothing if longest is Never, or
// if r's limit has no queue.
func (r *Request) CapDelay(longest time.Duration) {
	if r.Limit.Queue > 0 && longest != Never && (!r.HasMaxDelay || longest < r.MaxDelay) {
		r.HasMaxDelay, r.MaxDelay = true, max(longest, 0)
	}
}

// OnLost is the rule for requests whose holder cannot be reached.
type OnLost uint8

// The OnLost rules.
const (
	Share OnLost = iota // this node's share of the limit decides, in a bucket that starts empty; the default
	Deny                // the request is rejected
	Allow               // the request is admitted
)

// Durability is how much of a bucket's state may be lost if its holder dies.
type Durability uint8

// The durabilities. The zero value selects the default of Request.Durability.
const (
	Sync      Durability = iota + 1 // nothing: the response waits for replication
	Ephemeral                       // the whole state: replicas get no changes, only copies of whole partitions; "none" in the API
	Async                           // requests since the last replication, about 20 ms
)

// ColdStart is the initial state of a bucket whose former state is lost.
type ColdStart uint8

// The initial states of a bucket that was lost, as in a failover without a replica. The zero value
// selects the default of Request.ColdStart.
const (
	Empty ColdStart = iota + 1 // the bucket is empty, so no token is spent twice
	Full                       // the bucket is full, so no request is denied wrongly
)

// Check validates r. An error wraps ErrKey, ErrLimit, ErrCost, ErrID or ErrReserve.
func (r *Request) Check() error {
	if err := r.Limit.Validate(); err != nil {
		return err
	}
	return CheckBesidesLimit(r)
}

// CheckBesidesLimit is r.Check without the check of the limit.
func CheckBesidesLimit(r *Request) error {
	if err := CheckKey(r.Key); err != nil {
		return err
	}
	switch {
	case len(r.ID) > MaxID:
		return fmt.Errorf("%w: %d bytes, expected at most %d", ErrID, len(r.ID), MaxID)
	case !utf8.ValidString(r.ID):
		return fmt.Errorf("%w: not UTF-8", ErrID)
	case r.Cost < 0:
		return fmt.Errorf("%w: %d, expected 0 or more", ErrCost, r.Cost)
	case r.Cost > MaxQuota:
		return fmt.Errorf("%w: %d, expected at most %d", ErrCost, r.Cost, int64(MaxQuota))
	case r.Cost > r.Limit.Burst && r.Limit.Window != DenyAll:
		return fmt.Errorf("%w: %d can never succeed: limit %q has a burst of %d", ErrCost, r.Cost, r.Limit, r.Limit.Burst)
	}
	return r.checkReserve()
}

func (r *Request) checkReserve() error {
	switch {
	case r.Reserve < 0 || r.Reserve > MaxReserve:
		return fmt.Errorf("%w: duration is %v, expected 0 to %v", ErrReserve, r.Reserve, MaxReserve)
	case r.Reserve == 0 && r.Cost > 0 && r.Limit.Window == Concurrency:
		return fmt.Errorf("%w: limit %q requires a reservation; set reserve to the maximum time to hold the slot", ErrReserve, r.Limit)
	case r.Reserve > 0 && r.ID == "":
		return fmt.Errorf("%w: missing id; provide one of 1 to %d bytes, which is needed to settle it", ErrReserve, MaxID)
	case r.Reserve > 0 && r.Limit.Queue > 0:
		return fmt.Errorf("%w: limit %q has a queue, and a queued turn cannot be refunded; use a limit without a queue",
			ErrReserve, r.Limit)
	}
	return nil
}

// CheckKey returns nil if key is 1 to MaxKey bytes of UTF-8, and an error that wraps ErrKey if not.
func CheckKey(key string) error {
	switch {
	case key == "":
		return fmt.Errorf("%w: empty, expected 1 to %d bytes", ErrKey, MaxKey)
	case len(key) > MaxKey:
		return fmt.Errorf("%w: %d bytes, expected 1 to %d", ErrKey, len(key), MaxKey)
	case !utf8.ValidString(key):
		return fmt.Errorf("%w: not UTF-8", ErrKey)
	}
	return nil
}

// CheckID returns nil if id is 1 to MaxID bytes of UTF-8, and an error that wraps ErrID if not. It is for the IDs of
// reservations and of charged requests.
func CheckID(id string) error {
	switch {
	case id == "" || len(id) > MaxID:
		return fmt.Errorf("%w: %d bytes, expected 1 to %d", ErrID, len(id), MaxID)
	case !utf8.ValidString(id):
		return fmt.Errorf("%w: not UTF-8", ErrID)
	}
	return nil
}

// CheckGive is Check for a request to Store.Credit, Drain or Overdraw. Its Cost may be more than
// Burst, and it must not reserve tokens. A Served request that reserves is for Store.Charge, and
// follows the rules of Check.
func (r *Request) CheckGive() error {
	if err := r.Limit.Validate(); err != nil {
		return err
	}
	if r.Limit.Window == Concurrency {
		return fmt.Errorf("%w: %q does not support refunds; settle its reservations to release slots", ErrLimit, r.Limit)
	}
	if r.Reserve != 0 && r.Served {
		return CheckBesidesLimit(r)
	}
	if r.Reserve != 0 {
		return fmt.Errorf("%w: duration is %v, expected 0 for a refund", ErrReserve, r.Reserve)
	}
	check := *r
	check.Cost = min(r.Cost, r.Limit.Burst)
	if r.Cost > MaxQuota {
		return fmt.Errorf("%w: %d, expected at most %d", ErrCost, r.Cost, int64(MaxQuota))
	}
	return CheckBesidesLimit(&check)
}

// MaxOverdraft is the maximum overdraft, in bursts. It bounds how long a wrong cost can block a key.
const MaxOverdraft = 10

// Overdraft returns how far beyond empty Store.Overdraw may take r's bucket, in tokens.
//
// If r is Served, that is MaxOverdraft bursts, so concurrently admitted requests are all charged.
// Otherwise it is the larger of one burst and Cost, up to the same cap. So charges for denied
// retries block a caller for one burst's refill at most, while sequential costs are charged in
// full. Store.Overdraw does not cap a Served cost under a quota or fixed window.
func (r *Request) Overdraft() int64 {
	burst := r.Limit.Burst
	if r.Served {
		return MaxOverdraft * burst
	}
	return max(burst, min(r.Cost, MaxOverdraft*burst))
}

// A Settlement reports the final cost of a reservation, or renews it.
type Settlement struct {
	// Key and ID are those of the request that made the reservation.
	Key, ID string

	// Cost is the final cost, 0 to MaxQuota. Unused tokens are refunded, except those already
	// refilled. An excess is taken unconditionally (see Bucket.Charge). A Concurrency limit ignores
	// Cost and frees the reserved slots.
	Cost int64

	// Renew, if positive, extends the reservation to at least this time from now instead of
	// settling it, and ignores Cost. At most MaxReserve.
	Renew time.Duration

	// Outcome can ban or clear the key. It is ignored by a renewal, and under a Concurrency limit.
	Outcome Outcome
}

// Settled is the result of a Settlement.
type Settled struct {
	// Known reports whether the reservation exists. If not, the Settlement has no effect. For a few
	// minutes, a repeated Settlement only gets the first result.
	//
	// A token reservation can be settled for ten minutes after expiry. A renewal in that time is
	// not Known, and only restarts the ten minutes. An expired slot is never Known.
	Known bool

	// Reserved is the number of reserved tokens, and Charged the final cost.
	Reserved, Charged int64
}

// Check validates s. An error wraps ErrKey, ErrID, ErrCost or ErrReserve.
func (s *Settlement) Check() error {
	if err := CheckID(s.ID); err != nil {
		return err
	}
	switch {
	case s.Cost < 0 || s.Cost > MaxQuota:
		return fmt.Errorf("%w: %d, expected 0 to %d", ErrCost, s.Cost, int64(MaxQuota))
	case s.Outcome > Cleared:
		return fmt.Errorf("%w: unknown outcome %d", ErrReserve, s.Outcome)
	case s.Renew < 0 || s.Renew > MaxReserve:
		return fmt.Errorf("%w: renewed for %v, expected 0 to %v", ErrReserve, s.Renew, MaxReserve)
	}
	return CheckKey(s.Key)
}
