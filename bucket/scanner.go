package bucket

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/nearest"
)

// An error quotes at most maxEcho bytes of the text, and maxFound of the invalid part.
const (
	maxEcho  = 60
	maxFound = 32
)

// A symbol is the type of a lexical token.
type symbol uint8

const (
	symbolEnd     symbol = iota
	symbolNumber         // digits
	symbolLetters        // ASCII letters
	symbolOther          // any other single character
)

// A scanner splits a text into symbols, one at a time. After its first error, it stays at the end.
type scanner struct {
	text string
	err  error

	symbol      symbol
	start, stop int // position of the symbol in text
}

func (s *scanner) next() {
	i := s.stop
	for i < len(s.text) {
		r, size := utf8.DecodeRuneInString(s.text[i:])
		if !unicode.IsSpace(r) {
			break
		}
		i += size
	}
	s.start = i
	if i == len(s.text) {
		s.symbol, s.stop = symbolEnd, i
		return
	}
	s.symbol = symbolOf(s.text[i])
	if s.symbol == symbolOther {
		_, size := utf8.DecodeRuneInString(s.text[i:])
		s.stop = i + size
		return
	}
	for i < len(s.text) && symbolOf(s.text[i]) == s.symbol {
		i++
	}
	s.stop = i
}

func symbolOf(c byte) symbol {
	switch {
	case '0' <= c && c <= '9':
		return symbolNumber
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z':
		return symbolLetters
	}
	return symbolOther
}

// word returns the symbol, or "" at the end.
func (s *scanner) word() string { return s.text[s.start:s.stop] }

// is ignores case.
func (s *scanner) is(word string) bool {
	return s.symbol != symbolEnd && strings.EqualFold(s.word(), word)
}

// skip consumes the symbol if it is word.
func (s *scanner) skip(word string) bool {
	if !s.is(word) {
		return false
	}
	s.next()
	return true
}

// follows reports whether the symbol is of kind k and directly follows the previous one.
func (s *scanner) follows(k symbol) bool {
	return s.symbol == k && s.start > 0 && symbolOf(s.text[s.start-1]) != symbolOther
}

// rest returns the text up to the next space and moves past it.
func (s *scanner) rest() string {
	word := s.text[s.start:s.nextSpace(s.start)]
	s.stop = s.start + len(word)
	s.next()
	return word
}

func (s *scanner) nextSpace(from int) int {
	if n := strings.IndexFunc(s.text[from:], unicode.IsSpace); n >= 0 {
		return from + n
	}
	return len(s.text)
}

// quoteFrom quotes the text up to the next space.
func (s *scanner) quoteFrom(from int) string {
	return strconv.Quote(clip(s.text[from:s.nextSpace(from)], maxFound))
}

// fail records the first error and skips to the end.
func (s *scanner) fail(at int, format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf("%w %q: column %d: %s", ErrLimit, clip(s.text, maxEcho), at+1, fmt.Sprintf(format, args...))
	}
	s.symbol, s.start, s.stop = symbolEnd, len(s.text), len(s.text)
}

// unexpected rejects the symbol, suggesting a similar one of choices.
func (s *scanner) unexpected(want string, choices ...string) {
	switch {
	case s.symbol == symbolEnd:
		s.fail(s.start, "found end of input, expected %s", want)
	case s.symbol == symbolLetters:
		if near := nearest.To(s.word(), choices, 2); near != "" {
			s.fail(s.start, "unknown word %q, did you mean %q?", clip(s.word(), maxFound), near)
			return
		}
		s.fail(s.start, "found %q, expected %s", clip(s.word(), maxFound), want)
	default:
		s.fail(s.start, "found %s, expected %s", s.quoteFrom(s.start), want)
	}
}

func clip(s string, most int) string {
	if len(s) <= most {
		return s
	}
	for most > 0 && !utf8.RuneStart(s[most]) {
		most--
	}
	return s[:most] + "..."
}

func unitOf(word string) time.Duration {
	switch strings.ToLower(word) {
	case "ns":
		return time.Nanosecond
	case "us":
		return time.Microsecond
	case "ms", "msec", "msecs", "milli", "millis", "millisecond", "milliseconds":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return day
	}
	return 0
}

// unitHint returns the period in days that word may stand for, or "" if there is none.
func unitHint(word string) string {
	switch word {
	case "w", "week", "weeks":
		return "7d"
	case "month", "months":
		return "30d"
	case "year", "years":
		return "365d"
	}
	return ""
}
