// Package money has amounts of money and the prices of models. An amount is an int64 that counts billionths of a dollar, so a
// bucket counts money as it counts tokens.
package money

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
)

// One is the amount of one dollar.
const One = 1_000_000_000

// digits is the number of digits after the point that an amount can have.
const digits = 9

// Parse parses dollars such as 20, 0.25 or 5_000.00.
func Parse(s string) (int64, error) {
	whole, part, point := strings.Cut(strings.ReplaceAll(s, "_", ""), ".")
	if whole != "" && len(part) <= digits && (!point || part != "") {
		if n, err := strconv.ParseUint(whole+part+strings.Repeat("0", digits-len(part)), 10, 63); err == nil {
			return int64(n), nil
		}
	}
	return 0, fmt.Errorf("%q is no amount of money: want dollars with %d digits after the point at most, such as 20 or 0.25", s, digits)
}

// Format returns an amount in dollars, exactly, with at least two digits after the point.
func Format(amount int64) string {
	sign, n := "", uint64(amount)
	if amount < 0 {
		sign, n = "-", -n
	}
	part := fmt.Sprintf("%09d", n%One)
	return sign + strconv.FormatUint(n/One, 10) + "." + part[:2] + strings.TrimRight(part[2:], "0")
}

// amounts matches the numbers in a limit that are amounts.
var amounts = regexp.MustCompile(`(?i)(^\s*|\b(?:quota|window|burst)\s+)([0-9][0-9_.]*)`)

// ParseLimit is bucket.ParseLimit for a limit whose amounts are dollars, such as quota 20.00 per day.
func ParseLimit(s string) (l bucket.Limit, err error) {
	text := amounts.ReplaceAllStringFunc(s, func(match string) string {
		parts := amounts.FindStringSubmatch(match)
		n, bad := Parse(parts[2])
		if bad != nil {
			err = bad
		}
		return parts[1] + strconv.FormatInt(n, 10)
	})
	if err != nil {
		return l, err
	}
	return bucket.ParseLimit(text)
}

// FormatLimit is the inverse of ParseLimit.
func FormatLimit(l bucket.Limit) string {
	return amounts.ReplaceAllStringFunc(l.String(), func(match string) string {
		parts := amounts.FindStringSubmatch(match)
		n, _ := strconv.ParseInt(parts[2], 10, 64)
		return parts[1] + Format(n)
	})
}
