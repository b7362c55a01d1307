package oracle

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A Moment is a time in a history. It is either a text in the format of RFC 3339 or a similar one, with up to nine
// decimals, or a number of seconds since an arbitrary moment. If windows begin by the limiter's clock, that moment
// must be the Unix epoch.
type Moment struct {
	Unix   time.Duration // time since the epoch or that moment
	Number bool          // the history has a number and not a text
}

// At returns t as a Moment that is written as text.
func At(t time.Time) Moment { return Moment{Unix: time.Duration(t.UnixNano())} }

// String returns m in the format of a history.
func (m Moment) String() string {
	if !m.Number {
		return time.Unix(0, int64(m.Unix)).UTC().Format(time.RFC3339Nano)
	}
	sign, ns := "", uint64(m.Unix)
	if m.Unix < 0 {
		sign, ns = "-", -ns
	}
	text := fmt.Sprintf("%s%d.%09d", sign, ns/1e9, ns%1e9)
	return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
}

// MarshalJSON implements json.Marshaler.
func (m Moment) MarshalJSON() ([]byte, error) {
	if m.Number {
		return []byte(m.String()), nil
	}
	return []byte(`"` + m.String() + `"`), nil
}

var errMoment = errors.New(`expected a timestamp such as "2026-01-31T08:00:00.123456789Z" or a number of seconds such as 12.5`)

// maxSeconds is the largest distance of a time from the Unix epoch: some 292 years, the range of int64 in nanoseconds.
const maxSeconds = 9_223_372_036

// parseMoment parses a JSON time, rounding up or down to a nanosecond.
func parseMoment(raw []byte, up bool) (Moment, error) {
	text := string(raw)
	if inner, ok := strings.CutPrefix(text, `"`); ok {
		t, err := time.Parse(time.RFC3339Nano, strings.TrimSuffix(inner, `"`))
		if err != nil {
			t, err = parseLooseTime(raw)
		}
		switch {
		case err != nil:
			return Moment{}, errMoment
		case t.Unix() >= maxSeconds || t.Unix() <= -maxSeconds:
			return Moment{}, fmt.Errorf("is in the year %d, expected one from 1678 to 2261", t.Year())
		}
		return At(t), nil
	}
	if text == "" || strings.IndexByte("-0123456789", text[0]) < 0 {
		return Moment{}, errMoment
	}
	return parseSeconds(text, up)
}

// looseTime matches common variants of RFC 3339. It requires the year first, to avoid ambiguity,
// and seconds, for precision.
var looseTime = regexp.MustCompile(`^(\d{4})[-/](\d\d?)[-/](\d\d?)[Tt ](\d\d?:\d\d:\d\d(?:[.,]\d+)?) ?(?:[Zz]|UTC|GMT|([+-]\d\d)(?::?(\d\d))?(?: [A-Z]+)?)?$`)

// parseLooseTime parses a JSON string that matches looseTime. A time without an offset is in UTC.
func parseLooseTime(raw []byte) (time.Time, error) {
	var text string
	if err := json.Unmarshal(raw, &text); err != nil {
		return time.Time{}, err
	}
	m := looseTime.FindStringSubmatch(text)
	if m == nil {
		return time.Time{}, errMoment
	}
	return time.Parse("2006 1 2 15:04:05 -0700", strings.Join(m[1:5], " ")+" "+cmp.Or(m[5], "+00")+cmp.Or(m[6], "00"))
}

// parseExact parses a JSON number without rounding. It reports false for other values, and for exponents that would
// lead to a number with a billion digits.
func parseExact(text string) (*big.Rat, bool) {
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		if power, err := strconv.Atoi(text[at+1:]); err != nil || power < -30 || power > 30 {
			return nil, false
		}
	}
	return new(big.Rat).SetString(text)
}

func parseSeconds(text string, up bool) (Moment, error) {
	// This fast path is ten times as fast as big.Rat.
	if whole, part, _ := strings.Cut(text, "."); len(whole) < 10 && len(part) <= 9 {
		if ns, err := strconv.ParseInt(whole+part+strings.Repeat("0", 9-len(part)), 10, 64); err == nil {
			return Moment{Unix: time.Duration(ns), Number: true}, nil
		}
	}
	seconds, ok := parseExact(text)
	if !ok {
		return Moment{}, errMoment
	}
	if limit := big.NewRat(maxSeconds, 1); seconds.Cmp(limit) >= 0 || seconds.Cmp(limit.Neg(limit)) <= 0 {
		return Moment{}, errors.New("is too large: numbers are seconds; divide milliseconds by 1,000 and nanoseconds by 1,000,000,000")
	}
	seconds.Mul(seconds, big.NewRat(1e9, 1))
	ns := new(big.Int).Div(seconds.Num(), seconds.Denom()) // rounds down, because the denominator is positive
	if up && !seconds.IsInt() {
		ns.Add(ns, big.NewInt(1))
	}
	return Moment{Unix: time.Duration(ns.Int64()), Number: true}, nil
}
