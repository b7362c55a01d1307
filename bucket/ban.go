package bucket

import (
	"fmt"
	"time"
)

// MaxBan is the longest ban or block.
const MaxBan = 365 * day

// A Ban is the rule by which a limit bans keys, such as ban 15m to 1d. The zero Ban bans nobody.
//
// A ban begins when a Counted settlement uses up the limit, or with the first denial that no open reservation can undo.
// A denied reservation begins none: the attempts before it may have succeeded, and lost their settlements.
// Each ban is a strike, and lasts twice as long as the one before. The strikes expire Max after the last ban has ended.
type Ban struct {
	First time.Duration // length of the first ban: more than 0
	Max   time.Duration // length of the longest ban: First to MaxBan
}

// Length returns how long a key with that many earlier strikes is banned.
func (b Ban) Length(strikes int) time.Duration {
	if strikes = max(strikes, 0); b.First > b.Max>>strikes {
		return b.Max
	}
	return b.First << strikes
}

// HasBan reports whether l bans keys.
func (l Limit) HasBan() bool { return l.Ban != Ban{} }

// KeepsHistory reports whether l needs more state than a Bucket has: it is a sliding window, or bans keys.
func (l Limit) KeepsHistory() bool { return l.Window == Sliding || l.HasBan() }

func (p *parser) ban() (b Ban) {
	if !p.is("ban") {
		return b
	}
	p.column[fieldBan] = p.start + 1
	periodColumn := p.column[fieldPer]
	p.next()
	b.First = p.period()
	b.Max = b.First
	if p.skip("to") {
		b.Max = p.period()
	}
	p.column[fieldPer] = periodColumn
	if p.symbol != symbolEnd {
		p.unexpected(`the ban to come last, as in "100/m burst 200 ban 15m to 1d"`)
	}
	return b
}

func (b Ban) appendText(text []byte) []byte {
	if b != (Ban{}) {
		text = appendPeriod(append(text, " ban "...), b.First, true)
	}
	if b.Max != b.First {
		text = appendPeriod(append(text, " to "...), b.Max, true)
	}
	return text
}

// validateBan describes what is wrong with l's ban, or returns "".
func (l Limit) validateBan() string {
	switch b := l.Ban; {
	case !l.HasBan():
	case l.Window == Concurrency:
		return "a concurrency limit cannot ban: put the ban on a rate, quota or window"
	case l.Queue != 0:
		return "a limit with a queue cannot ban: remove the queue or the ban"
	case b.First <= 0 || b.Max < b.First:
		return fmt.Sprintf(`found%s, expected the first length and then a longer one, such as "ban 15m to 1d"`, b.appendText(nil))
	case b.Max > MaxBan:
		return fmt.Sprintf("ban of %s, expected at most %dd", appendPeriod(nil, b.Max, true), MaxBan/day)
	}
	return ""
}

// CheckBlock returns an error that wraps ErrKey or ErrLimit unless r's key can be blocked for d under r's limit.
func (r *Request) CheckBlock(d time.Duration) error {
	switch err := r.Limit.Validate(); {
	case err != nil:
		return err
	case r.Limit.Window == Concurrency || r.Limit.Window == DenyAll:
		return fmt.Errorf("%w: %q does not support blocks; block the key under a rate, quota or window", ErrLimit, r.Limit)
	case d <= 0 || d > MaxBan:
		return fmt.Errorf("%w: block of %v, expected more than 0 and at most %dd", ErrLimit, d, MaxBan/day)
	}
	return CheckKey(r.Key)
}

// An Outcome is the result of the attempt that a reservation was made for.
type Outcome uint8

// The outcomes of a Settlement.
const (
	NoOutcome Outcome = iota // only the cost is settled; the default
	Counted                  // if the cost uses up a limit with a Ban, the ban begins
	Cleared                  // clears the key's spend and strikes, but not unsettled reservations or an active ban
)
