package bucket

import (
	"fmt"
	"math"
	"math/bits"
	"time"
)

// A Limit is a bucket's refill rate and capacity. It is a comparable value. ParseLimit and String
// convert from and to text.
//
// There are seven kinds:
//
//	100/s burst 200 queue 50            Tokens 100, Per 1s, Burst 200, Queue 50   refilled steadily
//	quota 100                           Burst 100                                 never refilled
//	quota 10000 per month in Asia/Tokyo Burst 10000, Window Month, Zone           resets each month
//	window 100 per 1m                   Burst 100, Window Fixed, Per 1m           resets each window
//	sliding 3 per 1h                    Burst 3, Window Sliding, Per 1h           each token returns after 1h
//	concurrency 20                      Burst 20, Window Concurrency              slots, released when requests end
//	deny                                Window DenyAll                            allows nothing
//
// A Concurrency limit bounds the tokens reserved at one time (see Request.Reserve), independently
// of the key's bucket under other limits.
type Limit struct {
	// Tokens are added evenly every Per: at least 1, and at most one per nanosecond. It is 0 for
	// quotas and windows.
	Tokens int64

	// Per is the period of Tokens, or the length of a Fixed window: at least 1ns. A Sliding window
	// has 1ms to 3650 days. It is 0 for quotas, except for a Month with a billing day. Then it is
	// 24h for each day before that one: "from day 15" is 14 * 24h.
	Per time.Duration

	// Burst is the bucket's capacity: 1 to MaxQuota tokens or MaxBurst slots, and 0 for DenyAll.
	Burst int64

	// Queue is the total cost that may wait when the bucket is empty, 0 to 1e9 tokens. Only steady
	// rates have one. See Decision.Delay.
	Queue int64

	// Window is None for steady rates and for quotas that are never refilled, and Concurrency for slots.
	Window Window

	// Zone is the IANA name of the time zone of calendar windows. For UTC it is "", and never "UTC". Other limits
	// have none.
	Zone string

	// Ban is the rule for banning keys, or zero. Concurrency limits and queues have none. The key's
	// holder applies it, and a Bucket does not.
	Ban Ban `json:",omitzero"`
}

// The maximum values of a Limit.
const (
	MaxQuota = 100_000_000_000_000_000 // tokens in a bucket, and tokens of one request
	MaxBurst = 1_000_000_000           // slots; also the burst up to which a rate over whole seconds is always exact
	MaxQueue = 1_000_000_000           // tokens of requests that wait
)

// A field identifies an invalid field of a Limit.
type field uint8

const (
	fieldTokens field = iota
	fieldPer
	fieldBurst
	fieldQueue
	fieldWindow
	fieldZone
	fieldBan
	fields
)

// Validate returns an error wrapping ErrLimit unless l follows the rules of its fields. Unused
// fields must be zero. Zone must be in the system's time zone database, which may require reading a
// file.
//
// A rate must also be exact in 64 bits. A period of whole seconds is, if seconds times (Burst +
// Queue) is at most 2^61: up to 30 years with MaxBurst.
func (l Limit) Validate() error {
	if _, problem := l.validate(); problem != "" {
		return fmt.Errorf("%w: %s", ErrLimit, problem)
	}
	return nil
}

func (l Limit) validate() (at field, problem string) {
	if at, problem = kindOf(&l).validate(l); problem != "" {
		return at, problem
	}
	return fieldBan, l.validateBan()
}

// Refill returns the time to add tokens, rounded up. It is Never on overflow, and 0 for no tokens
// or no steady refill.
func (l Limit) Refill(tokens int64) time.Duration {
	if l.Tokens <= 0 || l.Window != None || tokens <= 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(tokens), uint64(l.Per))
	if hi >= uint64(l.Tokens) {
		return Never
	}
	after, rest := bits.Div64(hi, lo, uint64(l.Tokens))
	if rest > 0 {
		after++
	}
	return time.Duration(min(after, math.MaxInt64))
}

// Supply returns l's long-term rate: tokens per period, whose length varies for calendar windows.
// Both lengths are 0 for limits that never refill.
func (l Limit) Supply() (tokens int64, shortest, longest time.Duration) { return kindOf(&l).supply(l) }

const (
	minLeaseBurst = 100

	// minLeaseTokens is the smallest MaxLent that saves enough messages.
	minLeaseTokens = 16

	// leaseRefill is the refill time that may be leased: half of the one second that leases may
	// cost a key. The other half covers borrowers' late reports.
	leaseRefill = time.Second / 2
)

// Lendable reports whether l supports leases: a steady rate of at least 32 tokens per second, with
// a burst of at least 100 and no queue or ban.
func (l Limit) Lendable() bool { return l.MaxLent() > 0 }

// MaxLent bounds a key's total leased tokens: half a second of refill, capped at the burst. It is 0
// unless l is Lendable.
func (l Limit) MaxLent() int64 {
	if l.Tokens <= 0 || l.Per <= 0 || l.Queue != 0 || l.Window != None || l.Burst < minLeaseBurst || l.Ban.First != 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(l.Tokens), uint64(leaseRefill))
	if hi >= uint64(l.Per) {
		return l.Burst
	}
	refill, _ := bits.Div64(hi, lo, uint64(l.Per))
	if refill < minLeaseTokens {
		return 0
	}
	return int64(min(refill, uint64(l.Burst)))
}
