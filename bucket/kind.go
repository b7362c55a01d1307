package bucket

import (
	"fmt"
	"strconv"
	"time"
)

// A kind implements one kind of limit, as an empty type in its own file.
//
// To add one, define its Window here and add it to kindOf and parser.limit. Embed steady, quota or
// window to inherit methods. Bucket.TakeInto decides for all kinds, with takeWindow, takeSliding or
// takeTicks.
type kind interface {
	syntax
	counter
}

// A syntax formats and validates the limits of one kind.
type syntax interface {
	// appendText appends the text of l to b, except for the queue and the time zone.
	appendText(b []byte, l Limit) []byte
	// validate returns l's invalid field and a description, which is "" if l is valid.
	validate(l Limit) (at field, problem string)
	// supply is Limit.Supply.
	supply(l Limit) (tokens int64, shortest, longest time.Duration)
	// windows returns the windows of l, or nil if the kind has none. It may read a file.
	windows(l Limit) (windows, error)
}

// A counter does one kind's bucket arithmetic. It passes values, because pointers would make each
// Bucket and Decision escape to the heap.
type counter interface {
	// read returns the debt of b at now, and its timestamp or window.
	read(now Instant, p *Plan, b Bucket) (debt, at int64)
	// merge returns a or b, whichever has the larger debt.
	merge(p *Plan, a, b Bucket) Bucket
	// emptyAt implements Plan.EmptyAt.
	emptyAt(now Instant, p *Plan, since Instant) Bucket
	// arrive implements Plan.Arrive: it builds a bucket from another node's debt.
	arrive(now Instant, p *Plan, debt int64, left time.Duration) Bucket
	// slack implements Bucket.Slack: the most that r can refund.
	slack(now Instant, p *Plan, b Bucket, r Receipt, since int64) int64
}

// A Window is the period at whose end a bucket is full again. Each kind of limit has its own Window, but steady rates
// and quotas without refill share None.
type Window uint8

// The windows. Calendar windows begin at the start of the hour, day, week (Monday), month or year
// in the limit's Zone. If clocks change at that moment, the window begins when they first show its
// date, so each day, week, month and year begins only once. A Month may begin on a later day: see
// Limit.Per. Fixed windows begin at multiples of Per since the Unix epoch.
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

	// DenyAll is not a window: it denies every request, even at cost 0, with RetryAfter Never. It
	// needs no bucket or holder. All other Limit fields must be zero.
	DenyAll

	// Sliding is the window of length Per that ends now. Above a Burst of 32, a token may return up to Per/32 late.
	Sliding

	kinds // number of windows
)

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
	p.rejectSign()
	p.unexpected(`a limit such as "100/s", "quota 100" or "window 100 per 1m"`, "quota", "window", "sliding", "concurrency", "deny")
	return Limit{}
}

// String returns w's keyword in the limit syntax, or "none" or "fixed".
func (w Window) String() string {
	names := [...]string{"none", "fixed", "hour", "day", "week", "month", "year", "concurrency", "deny", "sliding"}
	if int(w) < len(names) {
		return names[w]
	}
	return "window(" + strconv.Itoa(int(w)) + ")"
}

// IsAsked reports whether requests under w are sent to a holder: w is known and is not DenyAll.
func (w Window) IsAsked() bool { return w < kinds && w != DenyAll }

// validateNonRate validates the kinds without steady refill. name and refill describe the kind in
// messages. hasPer and hasZone say which fields it uses.
func validateNonRate(l Limit, name, refill string, hasPer, hasZone bool) (at field, problem string) {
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
