package limit

import (
	"math"
	"strconv"
	"strings"
	"time"
)

// maxText is the maximum length of the text of a limit, in bytes.
const maxText = 200

// ParseLimit parses a limit:
//
//	100/s                               100 tokens a second, and as many at once
//	100/s burst 200                     100 tokens a second, 200 at once
//	1000/10s                            1000 tokens every 10 seconds, evenly
//	5/s burst 5 queue 50                as 5/s; up to 50 tokens' worth of requests wait their turn
//	quota 100                           100 tokens, never refilled
//	quota 10000 per month in Asia/Tokyo refilled when the month begins there; hour, day, week, month or year; UTC without in
//	quota 10000 per month from day 15   refilled when the 15th begins, or the last day of a shorter month; in may follow
//	window 100 per 1m                   refilled when the minute begins
//	sliding 3 per 1h                    at most 3 in any hour
//	5/m ban 15m to 1d                   any of the above without a queue; a key that exceeds it is banned, see Ban
//	concurrency 20                      20 at once, given back when their requests end
//	deny                                nothing at all
//
// A period is a whole number and a unit: ms, s, m, h, d, us or ns. The number can be left out if it is 1, the unit may be
// spelled out, and per may replace the slash: 100/min, 20 per minute. All numbers are integers.
// White space and the case of letters do not matter. s has at most 200 bytes.
//
// The returned limit is valid. An error wraps ErrLimit. Its message has the column of the mistake in s (in bytes, from
// 1), the text at that place, and a suggestion. It contains at most about 100 bytes of s.
//
// ParseLimit looks up time zones in the system's time zone database, which may read a file. It caches nothing.
func ParseLimit(s string) (Limit, error) {
	p := parser{scanner: scanner{text: s}}
	if len(s) > maxText {
		p.fail(maxText, "a limit must be at most %d bytes, found %d", maxText, len(s))
		return Limit{}, p.err
	}
	p.next()
	l := p.limit()
	l.Ban = p.ban()
	if p.err == nil {
		p.check(l)
	}
	if p.err != nil {
		return Limit{}, p.err
	}
	return l, nil
}

// MustParseLimit is ParseLimit for constant limits. It panics if the text is invalid.
func MustParseLimit(s string) Limit {
	l, err := ParseLimit(s)
	if err != nil {
		panic(err)
	}
	return l
}

// A parser parses one limit. After its first error, it moves to the end of the text, so that callers can continue
// safely.
type parser struct {
	scanner
	column [fields]int // column of each field in the text, from 1; 0 if the field was left out
}

// check fails if l is invalid. It is called after all of l has been parsed.
func (p *parser) check(l Limit) {
	at, wrong := l.flaw()
	if wrong == "" {
		return
	}
	column := p.column[at]
	if at == fieldBurst && column == 0 {
		column = p.column[fieldTokens]
		wrong += `; "burst" defaults to the rate's token count`
	}
	if at == fieldTokens && l.Tokens == 0 || at == fieldBurst && l.Burst == 0 {
		wrong += `; use "deny" to reject all requests`
	}
	p.fail(max(column-1, 0), "%s", wrong)
}

// option parses a word and the count after it.
func (p *parser) option(at field) int64 {
	if p.column[at] != 0 {
		p.fail(p.start, "duplicate %q; specify it only once", strings.ToLower(p.word()))
	}
	p.next()
	return p.count(at)
}

// end fails if anything but a ban follows a complete quota or window.
func (p *parser) end(want string, choices ...string) {
	switch {
	case p.symbol == symbolEnd || p.is("ban"):
	case p.is("burst"):
		p.fail(p.start, `"burst" is only valid for rates: a quota or window makes all its tokens available immediately`)
	case p.is("queue"):
		p.fail(p.start, `"queue" is only valid for rates`)
	case p.is("from"):
		p.fail(p.start, `"from" is only valid after "per month", as in "quota 100 per month from day 15 in Europe/Berlin"`)
	case p.is("in"):
		p.fail(p.start, `"in" is only valid for calendar quotas, such as "quota 100 per day in Europe/Berlin"`)
	default:
		p.unexpected(want, choices...)
	}
}

// count parses a number of tokens as the value of the given field.
func (p *parser) count(at field) int64 {
	p.column[at] = p.start + 1
	if p.symbol != symbolNumber {
		p.refuseSign()
		p.unexpected("a whole number of tokens")
		return 0
	}
	n := p.integer()
	if p.follows(symbolLetters) && !p.is("burst") && !p.is("queue") && !p.is("per") {
		p.fail(p.column[at]-1, "found %s, expected digits only, such as 10000", p.run(p.column[at]-1))
	}
	return n
}

// refuseSign fails if there is a sign before a number.
func (p *parser) refuseSign() {
	if p.is("-") || p.is("+") {
		p.fail(p.start, "found %s, expected an unsigned number", p.run(p.start))
	}
}

// integer parses the digits at the present position.
func (p *parser) integer() int64 {
	start, digits := p.start, p.word()
	p.next()
	if p.follows(symbolOther) {
		switch p.text[p.start] {
		case '.':
			p.fail(start, `found %s, expected integers only: "3/2s" instead of "1.5/s", "1500ms" instead of "1.5s"`, p.run(start))
		case ',', '_', '\'':
			p.fail(start, "found %s, expected digits only, such as 10000", p.run(start))
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		p.fail(start, "number %s is too large: rates are at most %d/s, bursts and quotas %d", clip(digits, maxFound), maxRate, int64(MaxQuota))
	}
	return n
}

// period parses a period such as 10s: a unit, and the optional count before it.
func (p *parser) period() time.Duration {
	at := p.start
	p.column[fieldPer] = at + 1
	n := int64(1)
	if p.symbol == symbolNumber {
		n = p.integer()
	}
	word := p.word()
	unit := unitOf(word)
	if unit == 0 {
		p.refuseSign()
		p.noUnit(p.start > at)
		return 0
	}
	p.next()
	most := math.MaxInt64 / int64(unit)
	switch {
	case p.follows(symbolNumber):
		p.fail(at, `found %s, expected a period with a single unit, such as "90s"`, p.run(at))
	case n < 1:
		p.fail(at, "period of 0%s, expected at least 1", strings.ToLower(word))
	case n > most:
		p.fail(at, "period of %d%s, expected at most %d%[2]s", n, strings.ToLower(word), most)
	}
	return time.Duration(n) * unit
}

// noUnit fails because there is no valid unit. The argument counted is true if a count came before it.
func (p *parser) noUnit(counted bool) {
	word := strings.ToLower(p.word())
	switch hint := unitHint(word); {
	case hint == "" && counted:
		p.unexpected("a unit: ms, s, m, h or d")
	case hint == "":
		p.unexpected(`a period, such as "s", "10s" or "1d"`)
	case hint == "30d" || hint == "365d":
		p.fail(p.start, `found %q, which varies in length: use days, such as %q, or "quota AMOUNT per %s"`,
			word, hint, strings.TrimSuffix(word, "s"))
	default:
		p.fail(p.start, "unknown unit %q, did you mean %q?", word, hint)
	}
}

// zone parses the name of a time zone, and returns its value for Limit.Zone.
func (p *parser) zone() string {
	p.column[fieldZone] = p.start + 1
	if p.symbol == symbolEnd {
		p.unexpected(`a time zone, such as "Europe/Berlin"`)
	}
	return spellZone(p.rest())
}
