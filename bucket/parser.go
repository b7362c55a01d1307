package bucket

import (
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// maxText is in bytes.
const maxText = 200

// ParseLimit parses a limit of at most 200 bytes:
//
//	100/s                               100 tokens per second, with a burst of 100
//	100/s burst 200                     the same, with a burst of 200
//	1000/10s                            1000 tokens every 10 seconds, evenly
//	1.5/s                               exactly 3/2s; the burst is the amount rounded up, 2
//	5/s burst 5 queue 50                as 5/s; requests for up to 50 tokens may wait
//	quota 100                           100 tokens, never refilled
//	quota 10000 per month in Asia/Tokyo resets each hour, day, week, month or year; UTC by default
//	quota 10000 per month from day 15   resets on that day, or the last of a shorter month; in may follow
//	window 100 per 1m                   resets each minute
//	sliding 3 per 1h                    at most 3 in any hour
//	5/m ban 15m to 1d                   bans offenders; for any of the above without a queue, see Ban
//	concurrency 20                      20 concurrent requests
//	deny                                allows nothing
//
// A period is a duration for time.ParseDuration, such as 1m0s, or an optional count and a unit: ms,
// s, m, h, d, us or ns. The unit may be spelled out, and per may replace the slash: 100/min, 20 per
// minute. Only the amount of a rate may have decimals or an exponent. White space and case do not
// matter.
//
// The result is valid. An error wraps ErrLimit, and gives the 1-based byte column, about 100 bytes
// of s at most, and a suggestion. Time zone lookups are not cached, and may read a file.
func ParseLimit(s string) (Limit, error) {
	p := parser{text: s}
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

// A parser parses one limit. Its first error skips to the end, so callers can continue safely.
type parser struct {
	scanner
	column [fields]int // 1-based; 0 if omitted
}

// check validates the fully parsed l.
func (p *parser) check(l Limit) {
	at, problem := l.validate()
	if problem == "" {
		return
	}
	column := p.column[at]
	if at == fieldBurst && column == 0 {
		column = p.column[fieldTokens]
		problem += `; "burst" defaults to the rate's token count`
	}
	if at == fieldTokens && l.Tokens == 0 || at == fieldBurst && l.Burst == 0 {
		problem += `; use "deny" to reject all requests`
	}
	p.fail(max(column-1, 0), "%s", problem)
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

func (p *parser) count(at field) int64 {
	p.column[at] = p.start + 1
	if p.symbol != symbolNumber {
		p.rejectSign()
		p.unexpected("a whole number of tokens")
		return 0
	}
	n := p.integer()
	p.rejectSuffix(at)
	return n
}

// rejectSuffix fails if letters directly follow the number of a field, as in 10k.
func (p *parser) rejectSuffix(at field) {
	if p.follows(symbolLetters) && !p.is("burst") && !p.is("queue") && !p.is("per") {
		p.fail(p.column[at]-1, "found %s, expected digits only, such as 10000", p.quoteFrom(p.column[at]-1))
	}
}

// decimalPrefix matches a number with a fraction or an exponent, as package fmt prints floats.
var decimalPrefix = regexp.MustCompile(`^[0-9]+((\.[0-9]+)?[eE][+-]?[0-9]{1,3}|\.[0-9]+)`)

// amount parses the amount of a rate, which is tokens/periods in lowest terms.
func (p *parser) amount() (tokens, periods int64) {
	start := p.start
	decimal := decimalPrefix.FindString(p.text[start:])
	if decimal == "" {
		return p.count(fieldTokens), 1
	}
	p.column[fieldTokens] = start + 1
	p.stop = start + len(decimal)
	p.next()
	p.rejectSuffix(fieldTokens)
	amount, _ := new(big.Rat).SetString(decimal) // the pattern allows only valid numbers
	switch {
	case amount.Num().IsInt64() && amount.Denom().IsInt64():
		return amount.Num().Int64(), amount.Denom().Int64()
	case amount.IsInt():
		p.failTooLarge(start, decimal)
	default:
		p.failDecimals()
	}
	return 0, 1
}

func (p *parser) failTooLarge(at int, number string) {
	p.fail(at, "number %s is too large: rates are at most %d/s, bursts and quotas %d", clip(number, maxFound), maxRate, int64(MaxQuota))
}

func (p *parser) failDecimals() {
	start := p.column[fieldTokens] - 1
	p.fail(start, `found %s, which has too many decimal places to be exact; round it, or use a longer period, as in "1/3s"`, p.quoteFrom(start))
}

func (p *parser) rejectSign() {
	if p.is("-") || p.is("+") {
		p.fail(p.start, "found %s, expected an unsigned number", p.quoteFrom(p.start))
	}
}

func (p *parser) integer() int64 {
	start, digits := p.start, p.word()
	p.next()
	if p.follows(symbolOther) {
		switch p.text[p.start] {
		case '.':
			p.fail(start, `found %s, expected a whole number; decimals are valid in rates such as "0.5/s" and periods such as "1.5h"`, p.quoteFrom(start))
		case ',', '_', '\'':
			p.fail(start, "found %s, expected digits only, such as 10000", p.quoteFrom(start))
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil {
		p.failTooLarge(start, digits)
	}
	return n
}

func (p *parser) period() time.Duration {
	at := p.start
	p.column[fieldPer] = at + 1
	if d, err := time.ParseDuration(strings.ToLower(p.text[at:p.nextSpace(at)])); err == nil && d > 0 {
		p.rest()
		return d
	}
	if decimalPrefix.MatchString(p.text[at:]) {
		p.failPeriod(at)
	}
	n := int64(1)
	if p.symbol == symbolNumber {
		n = p.integer()
	}
	word := p.word()
	unit := unitOf(word)
	if unit == 0 {
		p.rejectSign()
		p.failUnit(p.start > at)
		return 0
	}
	p.next()
	most := math.MaxInt64 / int64(unit)
	switch {
	case p.follows(symbolNumber):
		p.failPeriod(at)
	case n < 1:
		p.fail(at, "period of 0%s, expected more than 0", strings.ToLower(word))
	case n > most:
		p.fail(at, "period of %d%s, expected at most %d%[2]s", n, strings.ToLower(word), most)
	}
	return time.Duration(n) * unit
}

// failPeriod reports a period that is neither a Go duration nor a whole number of one unit.
func (p *parser) failPeriod(at int) {
	p.fail(at, `found %s, expected a positive period such as "1h30m", or whole days such as "2d"`, p.quoteFrom(at))
}

// failUnit reports an invalid unit. counted means that a count preceded it.
func (p *parser) failUnit(counted bool) {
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

func (p *parser) zone() string {
	p.column[fieldZone] = p.start + 1
	if p.symbol == symbolEnd {
		p.unexpected(`a time zone, such as "Europe/Berlin"`)
	}
	return canonicalZone(p.rest())
}
