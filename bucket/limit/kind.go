package limit

import (
	"fmt"
	"strconv"
	"time"
)

// A kind implements one kind of limit. Each kind is a type without fields, in a file of its own.
//
// To add a kind, write its type. In this file, define a Window for it, and add it to kindOf and to parser.limit. A
// kind that embeds steady, quota or window needs only the methods that differ. Bucket.TakeInto decides for all kinds.
// It uses takeWindow for kinds with windows, takeSliding for sliding windows, and takeTicks for the others.
type kind interface {
	syntax
	counter
}

// A syntax formats and validates the limits of one kind.
type syntax interface {
	// appendText appends the text of l to b, except for the queue and the time zone.
	appendText(b []byte, l Limit) []byte
	// flaw returns a description of the mistake in l, and the field that has it. The description is "" if l is valid.
	flaw(l Limit) (at field, wrong string)
	// supply is Limit.Supply.
	supply(l Limit) (tokens int64, shortest, longest time.Duration)
	// windows returns the windows of l, or nil if the kind has none. It may read a file.
	windows(l Limit) (windows, error)
}

// A counter does the arithmetic for the buckets of one kind. Debts are in the units of the plan, with the tick or the
// name of the window in which they are owed. Methods take and return values, because pointers would make the compiler
// allocate each Bucket and Decision.
type counter interface {
	// read returns the debt of b at now, and its tick or window.
	read(now Instant, p *Plan, b Bucket) (debt, at int64)
	// merge returns a or b, whichever has the larger debt.
	merge(p *Plan, a, b Bucket) Bucket
	// emptyAt implements Bucket.EmptyAt.
	emptyAt(now Instant, p *Plan, since Instant) Bucket
	// arrive returns a bucket with a debt from another node. The argument left is the time until the debt's window ends
	// on that node's clock, or 0 for kinds without windows.
	arrive(now Instant, p *Plan, debt int64, left time.Duration) Bucket
	// slack returns the most units that a refund can return for the Take with receipt r. Bucket.Refund explains the
	// argument since.
	slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64
}

// A Window is the period at whose end a bucket is full again. Each kind of limit has its own Window, but steady rates
// and quotas without refill share None.
type Window uint8

// The windows. Calendar windows begin at the start of the hour, day, week (Monday), month or year in the limit's Zone.
// If clocks change at that moment, the window begins when they first show its date, so each day, week, month and year
// begins only once. A Month may begin on a later day: see Limit.Per. Fixed windows begin at multiples of Per since the Unix epoch.
const (
	None Window = iota
	Fixed
	Hour
	Day
	Week
	Month
	Year

	// Concurrency is not a window: tokens are returned when their request is settled, or when their reservation
	// expires.
	Concurrency

	// DenyAll is not a window: there are no tokens. Every request is denied with a RetryAfter of Never, even if its
	// cost is 0. There is no bucket, and no node is asked. All other fields of the Limit are zero.
	DenyAll

	// Sliding is the window of length Per that ends now. Above a Burst of 32, a token may return up to Per/32 late.
	Sliding

	kinds // number of windows
)

// kindOf returns the kind of l.
func kindOf(l *Limit) kind {
	switch l.Window {
	case None:
		switch {
		case l.Tokens == 0 && l.Per == 0:
			return quota{}
		case l.Queue == 0:
			return steady{}
		}
		return queued{}
	case Fixed:
		return window{}
	case Sliding:
		return sliding{}
	case Concurrency:
		return slots{}
	case DenyAll:
		return deny{}
	case Hour, Day, Week, Month, Year:
	}
	return calendar{}
}

// limit parses a limit of any kind.
func (p *parser) limit() Limit {
	switch {
	case p.symbol == symbolNumber:
		return steady{}.parse(p)
	case p.skip("quota"):
		return quota{}.parse(p)
	case p.skip("window"):
		return window{}.parse(p)
	case p.skip("sliding"):
		return sliding{}.parse(p)
	case p.skip("concurrency"):
		return slots{}.parse(p)
	case p.skip("deny"):
		return deny{}.parse(p)
	case p.is("none"):
		p.fail(p.start, `"none" is ambiguous: use "deny" to reject all requests, or omit the limit to allow them`)
	}
	p.refuseSign()
	p.unexpected(`a limit such as "100/s", "quota 100" or "window 100 per 1m"`, "quota", "window", "sliding", "concurrency", "deny")
	return Limit{}
}

// String returns the word for w in the text of a limit: hour, day, week, month, year, concurrency, deny or sliding. Other
// Windows have no such word, and String returns none or fixed for them.
func (w Window) String() string {
	names := [...]string{"none", "fixed", "hour", "day", "week", "month", "year", "concurrency", "deny", "sliding"}
	if int(w) < len(names) {
		return names[w]
	}
	return "window(" + strconv.Itoa(int(w)) + ")"
}

// IsAsked reports whether nodes can decide on limits with the Window w. That is the case if w is known and is not
// DenyAll.
func (w Window) IsAsked() bool { return w < kinds && w != DenyAll }

// supplyFlaw finds mistakes for all kinds that are not refilled steadily. The argument name begins the message, and the
// argument refill describes how tokens return. hasPer and hasZone are set if the kind uses Per and Zone.
func supplyFlaw(l Limit, name, refill string, hasPer, hasZone bool) (at field, wrong string) {
	most := int64(MaxQuota)
	if l.Window == Concurrency {
		most = MaxBurst
	}
	switch {
	case l.Burst < 1 || l.Burst > most:
		return fieldBurst, fmt.Sprintf("%s of %d tokens, expected 1 to %d", name, l.Burst, most)
	case l.Tokens != 0:
		return fieldTokens, fmt.Sprintf("%s with Tokens %d, expected 0: %s", name, l.Tokens, refill)
	case l.Queue != 0:
		return fieldQueue, fmt.Sprintf("%s with queue %d, expected 0: only rates support a queue", name, l.Queue)
	case l.Per != 0 && !hasPer:
		return fieldPer, fmt.Sprintf("%s with Per %v, expected 0", name, l.Per)
	case l.Zone != "" && !hasZone:
		return fieldZone, name + " with a time zone: only calendar windows support one"
	}
	return 0, ""
}
