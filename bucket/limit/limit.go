package limit

import (
	"fmt"
	"math"
	"math/bits"
	"time"
)

// A Limit is the rule for a bucket: how fast it refills, and how many tokens it has at most. It is a plain comparable
// value, and equal Limits are the same limit. ParseLimit parses a text, and String formats one.
//
// There are seven kinds:
//
//	100/s burst 200 queue 50            Tokens 100, Per 1s, Burst 200, Queue 50   refilled steadily
//	quota 100                           Burst 100                                 never refilled
//	quota 10000 per month in Asia/Tokyo Burst 10000, Window Month, Zone           refilled at once when the month ends
//	window 100 per 1m                   Burst 100, Window Fixed, Per 1m           refilled at once when the window ends
//	sliding 3 per 1h                    Burst 3, Window Sliding, Per 1h           each token returns 1h after it was taken
//	concurrency 20                      Burst 20, Window Concurrency              slots, given back when their requests end
//	deny                                Window DenyAll                            nothing is ever allowed
//
// Requests under a Concurrency limit reserve tokens (see Request.Reserve), and the limit is the number of tokens that
// can be reserved at the same time. They are counted separately from a bucket that the same key has under another
// kind of limit.
type Limit struct {
	// Tokens are added every Per, evenly: at least 1, and at most one a nanosecond. It is 0 for quotas and windows.
	Tokens int64

	// Per is the period of Tokens, or the length of a Fixed window: at least 1ns. A Sliding window has 1ms to 3650 days.
	// It is 0 for quotas, except for a
	// Month with a billing day. Then it is 24h for each day before that one: "from day 15" is 14 * 24h.
	Per time.Duration

	// Burst is the size of the bucket, 1 to MaxQuota tokens, or to MaxBurst slots. A full bucket admits this many at
	// once. 0 for DenyAll.
	Burst int64

	// Queue is the total cost of the requests that can wait for their turn when the bucket is empty, 0 to 1e9 tokens.
	// Only steady rates have a queue. Decision.Delay is the waiting time of an admitted request.
	Queue int64

	// Window is None for steady rates and for quotas that are never refilled, and Concurrency for slots.
	Window Window

	// Zone is the IANA name of the time zone of calendar windows. For UTC it is "", and never "UTC". Other limits
	// have none.
	Zone string

	// Ban is the rule for banning keys, or zero. Concurrency limits and queues have none. A Store applies it, and a Bucket does not.
	Ban Ban `json:",omitzero"`
}

// The maximum values of a Limit.
const (
	MaxQuota = 100_000_000_000_000_000 // tokens in a bucket, and tokens of one request
	MaxBurst = 1_000_000_000           // slots; also the burst up to which a rate over whole seconds is always exact
	MaxQueue = 1_000_000_000           // tokens of requests that wait
)

// A field identifies the field of a Limit that has a mistake.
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

// Validate returns nil if l follows the rules in its fields' comments. Otherwise the error wraps ErrLimit and names
// the broken rule. Fields that l's kind does not use must be zero. Time zones must be in the system's time zone
// database, which Validate may read from a file.
//
// The arithmetic of a rate must also be exact in 64 bits. Rates whose period is a whole number of seconds are
// exact if the seconds times the burst and queue are at most 2^61. With a burst of up to MaxBurst, that is any period of
// up to 30 years.
func (l Limit) Validate() error {
	if _, wrong := l.flaw(); wrong != "" {
		return fmt.Errorf("%w: %s", ErrLimit, wrong)
	}
	return nil
}

// flaw is syntax.flaw for l's kind and its ban.
func (l Limit) flaw() (at field, wrong string) {
	if at, wrong = kindOf(&l).flaw(l); wrong != "" {
		return at, wrong
	}
	return fieldBan, l.banFlaw()
}

// Refill returns how long l takes to add the given number of tokens, rounded up. It returns Never if a Duration cannot
// hold the result, and 0 if tokens is 0 or if l is not refilled steadily.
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

// Supply returns how many tokens l supplies in the long run, and in how much time. Because calendar windows differ in
// length, there is a shortest and a longest time. Both are 0 for limits that are never refilled, which supply their
// tokens only once.
func (l Limit) Supply() (tokens int64, shortest, longest time.Duration) { return kindOf(&l).supply(l) }

const (
	// lendBurst is the smallest burst of a limit whose tokens are lent.
	lendBurst = 100

	// lendLeast is the smallest MaxLent of a limit whose tokens are lent. A smaller loan would save too few messages.
	lendLeast = 16

	// lendRefill is the time whose refill may be lent. Leases may cost a key the refill of one second, and loans get half
	// of that. The other half is for refill that a bucket misses because borrowers report spent tokens late.
	lendRefill = time.Second / 2
)

// Lendable reports whether a holder lends tokens under l. It does for steady rates of at least 32 tokens a second, with
// a burst of at least 100, and without a queue or a ban.
func (l Limit) Lendable() bool { return l.MaxLent() > 0 }

// MaxLent returns the most tokens of one key that a holder lends under l, to all borrowers together. That is the refill
// of half a second, or the burst if it is less. It is 0 if l is not Lendable.
func (l Limit) MaxLent() int64 {
	if l.Tokens <= 0 || l.Per <= 0 || l.Queue != 0 || l.Window != None || l.Burst < lendBurst || l.Ban.First != 0 {
		return 0
	}
	hi, lo := bits.Mul64(uint64(l.Tokens), uint64(lendRefill))
	if hi >= uint64(l.Per) {
		return l.Burst
	}
	refill, _ := bits.Div64(hi, lo, uint64(l.Per))
	if refill < lendLeast {
		return 0
	}
	return int64(min(refill, uint64(l.Burst)))
}
