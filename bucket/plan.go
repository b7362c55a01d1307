package bucket

import (
	"fmt"
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// MaxDebt caps a bucket's debt, in units. To prevent overflow, Validate limits both the debt at a
// full queue and one tick's refill to half of it.
const MaxDebt = 1 << 62

// A Plan is a compiled Limit. It counts in units, exact fractions of a token, and in ticks, usually
// nanoseconds: see proofs.go. It is safe for concurrent use.
type Plan struct {
	limit amounts

	n    int64 // units refilled per tick; 0 without steady refill
	p    int64 // units per token
	tick int64 // ns per tick

	timesN, timesP uint64 // with shiftN and shiftP, the divisors for n and p; split to fit a Plan in 128 bytes

	empty       int64 // debt of an empty bucket: Burst*p
	maxAdmitted int64 // maximum debt after an admission: (Burst+Queue)*p

	shiftN, shiftP uint8
	window         Window

	plain bool // a steady rate with no queue and nanosecond ticks
	slots bool // a Concurrency limit

	uncovered uint64 // the lowest cost that Covers rejects; folds two conditions so that it inlines

	*shape
}

// amounts is a Limit without its Window and its Ban, which a Plan keeps in less space.
type amounts struct {
	Tokens, Burst, Queue int64
	Per                  time.Duration
	Zone                 string
}

// A shape is the amount-independent part of a Plan, which derived plans share.
type shape struct {
	kind       kind
	ban        Ban
	windows    windows              // nil for limits without windows
	epoch      atomic.Int64         // wall time of Instant 0, in ns since the Unix epoch
	cachedSpan atomic.Pointer[span] // the last window used
}

// NewPlan compiles l, or returns the error of l.Validate. epoch is the wall time of Instant 0, used
// only by windows.
func NewPlan(l Limit, epoch time.Time) (*Plan, error) {
	if err := l.Validate(); err != nil {
		return nil, err
	}
	sh := &shape{kind: kindOf(&l), ban: l.Ban}
	var err error
	if sh.windows, err = sh.kind.windows(l); err != nil {
		return nil, err
	}
	sh.epoch.Store(epoch.UnixNano())
	return sh.newPlan(l)
}

// Derive is NewPlan with p's epoch. If l has the same kind, windows and ban, it reads no time zone,
// and the plans share memory, so SetEpoch affects both.
func (p *Plan) Derive(l Limit) (*Plan, error) {
	if m := &p.limit; kindOf(&l) != p.kind || l.Window != p.window || l.Ban != p.ban || l.Zone != m.Zone ||
		p.HasWindows() && l.Per != m.Per {
		return NewPlan(l, time.Unix(0, p.epoch.Load()))
	}
	inUTC := l
	inUTC.Zone = "" // the zone is known to be valid
	if err := inUTC.Validate(); err != nil {
		return nil, err
	}
	return p.newPlan(l)
}

// newPlan requires a valid l of this shape.
func (sh *shape) newPlan(l Limit) (*Plan, error) {
	n, p, tick, ok := l.units()
	if !ok {
		return nil, fmt.Errorf("%w: %v is outside the supported numeric range", ErrLimit, l)
	}
	byN, byP := divisorOf(max(n, 1)), divisorOf(p)
	uncovered := uint64(l.Burst + 1)
	if l.KeepsHistory() {
		uncovered = 0
	}
	return &Plan{
		limit: amounts{Tokens: l.Tokens, Burst: l.Burst, Queue: l.Queue, Per: l.Per, Zone: l.Zone}, window: l.Window,
		n: n, p: p, tick: tick, empty: l.Burst * p, maxAdmitted: (l.Burst + l.Queue) * p,
		timesN: byN.times, shiftN: byN.shift, timesP: byP.times, shiftP: byP.shift,
		plain: tick == 1 && sh.kind == kind(steady{}), slots: l.Window == Concurrency, uncovered: uncovered, shape: sh,
	}, nil
}

// Limit returns the limit of p.
func (p *Plan) Limit() Limit {
	m := &p.limit
	return Limit{Tokens: m.Tokens, Per: m.Per, Burst: m.Burst, Queue: m.Queue, Window: p.window, Zone: m.Zone, Ban: p.ban}
}

// Is reports whether p is the plan of l. It compares field by field, avoiding the calls for struct
// (5 ns) and empty string (2 ns) comparison.
func (p *Plan) Is(l *Limit) bool {
	m := &p.limit
	return m.Tokens == l.Tokens && m.Per == l.Per && m.Burst == l.Burst && m.Queue == l.Queue && p.window == l.Window &&
		p.ban == l.Ban && (len(m.Zone)+len(l.Zone) == 0 || m.Zone == l.Zone)
}

// Covers reports whether a Bucket alone can decide r: a valid request under p's limit, with no ID,
// reservation, ban or sliding window. It assumes a valid key.
func (p *Plan) Covers(r *Request) bool {
	return int64(len(r.ID))|int64(r.Reserve) == 0 && p.Is(&r.Limit) && uint64(r.Cost) < p.uncovered
}

// Refill is Limit.Refill for p's limit. It takes 2 ns instead of 20.
func (p *Plan) Refill(tokens int64) time.Duration {
	if !p.plain || tokens <= 0 || tokens > p.limit.Burst {
		return p.Limit().Refill(tokens)
	}
	return p.timeToRefillPlain(tokens*p.p, 0)
}

// SetEpoch changes the wall time of Instant 0. Call it after the wall clock was set. The debt of a bucket stays in
// its window.
func (p *Plan) SetEpoch(epoch time.Time) {
	p.epoch.Store(epoch.UnixNano())
	p.cachedSpan.Store(nil)
}

// HasSlots reports whether p is a Concurrency limit, which counts reservations instead of using a Bucket.
func (p *Plan) HasSlots() bool { return p.slots }

// HasWindows reports whether buckets reset when a window ends.
func (p *Plan) HasWindows() bool { return p.windows != nil }

// Refills reports whether a bucket is refilled steadily.
func (p *Plan) Refills() bool { return p.n != 0 }

// Units converts tokens to units, at most MaxDebt.
func (p *Plan) Units(tokens int64) int64 {
	hi, lo := bits.Mul64(uint64(tokens), uint64(p.p))
	if hi != 0 || lo > MaxDebt {
		return MaxDebt
	}
	return int64(lo)
}

// Tokens converts units to tokens, rounded down.
func (p *Plan) Tokens(units int64) int64 { return units / p.p }

// TokensUp converts units to tokens, rounded up.
func (p *Plan) TokensUp(units int64) uint64 { return (uint64(units) + uint64(p.p) - 1) / uint64(p.p) }

// Level returns the whole tokens in a bucket with this debt.
func (p *Plan) Level(debt int64) int64 {
	if debt >= p.empty {
		return 0
	}
	return divisor{p.timesP, p.shiftP}.floor(p.empty - debt)
}

// Share returns units as a fraction of the burst.
func (p *Plan) Share(units int64) float64 { return float64(units) / float64(p.empty) }

// Queues reports whether requests are waiting in the queue when a bucket has this debt.
func (p *Plan) Queues(debt int64) bool { return debt > p.empty && p.maxAdmitted > p.empty }

// Lag returns by how many units a computed debt can be too high because ticks are longer than a nanosecond.
func (p *Plan) Lag() int64 {
	if p.tick == 1 {
		return 0
	}
	return p.n
}

// Rescale converts units of another plan to units of p, rounded up. The result is at most MaxDebt.
func (p *Plan) Rescale(from *Plan, units int64) int64 {
	return p.rescale(from, units, uint64(from.p)-1)
}

// RescaleDown is Rescale, but rounds down.
func (p *Plan) RescaleDown(from *Plan, units int64) int64 { return p.rescale(from, units, 0) }

// rescale adds more before dividing, to control rounding.
func (p *Plan) rescale(from *Plan, units int64, more uint64) int64 {
	hi, lo := bits.Mul64(uint64(units), uint64(p.p))
	lo, carry := bits.Add64(lo, more, 0)
	hi += carry
	if hi >= uint64(from.p) {
		return MaxDebt
	}
	quotient, _ := bits.Div64(hi, lo, uint64(from.p))
	return int64(min(quotient, MaxDebt))
}

// floor returns the last tick that began at now or earlier.
func (p *Plan) floor(now Instant) int64 {
	if p.tick == 1 {
		return int64(now)
	}
	return int64(now) / p.tick
}

// ceil returns the first tick that begins at now or later.
func (p *Plan) ceil(now Instant) int64 {
	tick := p.floor(now)
	if tick*p.tick < int64(now) {
		tick++
	}
	return tick
}

// timeToRefill returns the time, rounded up, until units owed at tick at are refilled, or Never if
// they are not or it overflows. Inlining the common case saves 2 ns.
func (p *Plan) timeToRefill(now Instant, at, units int64) time.Duration {
	if p.tick == 1 && at == int64(now) && units > 0 && p.n > 0 {
		return time.Duration(divisor{p.timesN, p.shiftN}.ceil(units))
	}
	return p.timeToRefillSlow(now, at, units)
}

func (p *Plan) timeToRefillSlow(now Instant, at, units int64) time.Duration {
	if units <= 0 {
		return 0
	}
	if p.n == 0 {
		return Never
	}
	hi, ns := bits.Mul64(uint64(divisor{p.timesN, p.shiftN}.ceil(units)), uint64(p.tick))
	if hi != 0 || ns > math.MaxInt64 {
		return Never
	}
	after := time.Duration(ns) + time.Duration(at*p.tick-int64(now))
	if after < 0 {
		return Never
	}
	return after
}

// timeToRefillPlain returns the refill time plus early. It requires positive units and nanosecond ticks.
func (p *Plan) timeToRefillPlain(units int64, early time.Duration) time.Duration {
	after := time.Duration(divisor{p.timesN, p.shiftN}.ceil(units)) + early
	if after < 0 {
		return Never
	}
	return after
}

// A divisor divides any nonnegative int64 exactly with one multiplication (Granlund and Montgomery,
// PLDI 1994, theorem 4.2). A decision needs two divisions, each 35 to 90 cycles on Intel before Ice
// Lake.
type divisor struct {
	times uint64
	shift uint8
}

// divisorOf requires by >= 1.
func divisorOf(by int64) divisor {
	shift := bits.Len64(uint64(by - 1)) // by <= 1<<shift
	if shift == 0 {
		return divisor{times: 1<<63 + 1}
	}
	times, _ := bits.Div64(1<<(shift-1), 0, uint64(by))
	return divisor{times: times + 1, shift: uint8(shift)}
}

// floor requires n >= 0.
func (d divisor) floor(n int64) int64 {
	hi, _ := bits.Mul64(uint64(n)<<1, d.times)
	return int64(hi >> (d.shift & 63))
}

// ceil requires n >= 1.
func (d divisor) ceil(n int64) int64 { return d.floor(n-1) + 1 }
