// Package money provides dollar amounts and model prices. An amount is an int64 in billionths of a
// dollar, so buckets count money like tokens.
package money

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"

	"github.com/noriahq/noria/internal/policy/strict"
)

// One is the amount of one dollar.
const One = 1_000_000_000

const decimalPlaces = 9

var errTooLarge = errors.New("value is too large")

// Parse parses dollars such as 20, 0.25 or 5_000.00. It accepts no sign, and at most nine digits after the point.
func Parse(s string) (int64, error) {
	n, err := parseDecimal(s, decimalPlaces)
	if err != nil {
		return 0, fmt.Errorf("%q is not a valid dollar amount: %w", strict.Clip(s), err)
	}
	return n, nil
}

// parseDecimal returns the dollars in s, times ten to the power of places.
func parseDecimal(s string, places int) (int64, error) {
	whole, part, point := strings.Cut(s, ".")
	whole = strings.ReplaceAll(whole, "_", "")
	if !isDigits(whole) || point && !isDigits(part) {
		return 0, errors.New(decimalHint(s))
	}
	if part = strings.TrimRight(part, "0"); len(part) > places {
		return 0, fmt.Errorf("expected at most %d decimal places", places)
	}
	n, err := strconv.ParseInt(whole+part+strings.Repeat("0", places-len(part)), 10, 64)
	if err != nil {
		return 0, errTooLarge
	}
	return n, nil
}

func isDigits(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r < '0' || r > '9' })
}

func decimalHint(s string) string {
	_, notFloat := strconv.ParseFloat(s, 64)
	switch {
	case strings.ContainsFunc(s, func(r rune) bool { return unicode.Is(unicode.Sc, r) }), strings.Contains(strings.ToLower(s), "usd"):
		return "expected dollars without a currency symbol, such as 20 or 0.25"
	case strings.Contains(s, ","):
		return "use a decimal point and no commas, such as 20.00 or 5000"
	case strings.HasPrefix(s, "-"), strings.HasPrefix(s, "+"):
		return "expected dollars without a sign, such as 20 or 0.25"
	case notFloat == nil && strings.ContainsAny(s, "eE"):
		return "expected a decimal number without an exponent, such as 1000 or 0.001"
	}
	return "expected a dollar amount such as 20 or 0.25"
}

// Format returns an amount in dollars, exactly, with at least two digits after the point.
func Format(amount int64) string {
	text, n := make([]byte, 0, 24), uint64(amount)
	if amount < 0 {
		text, n = append(text, '-'), -n
	}
	text = strconv.AppendUint(text, n/One, 10)
	point := len(text)
	text = strconv.AppendUint(text, One+n%One, 10) // the leading 1 keeps the zeros, and makes room for the point
	text[point] = '.'
	return string(text[:max(len(bytes.TrimRight(text, "0")), point+len(".00"))])
}
