package money

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/strict"
)

// space has the characters of unicode.IsSpace, which separate the words of a limit.
const space = `\s\v\x{85}\pZ`

// The groups of these patterns are the amounts in the text of a limit. Other numbers, such as
// periods and days, are not money.
var (
	quotaAmount = regexp.MustCompile(`(?i)^[` + space + `]*(?:quota|window|sliding)[` + space + `]*([^/` + space + `]+)`)
	rateAmounts = regexp.MustCompile(`(?is)^[` + space + `]*([^/\pL` + space + `][^/` + space + `]*)(?:.*?burst[` +
		space + `]*([^` + space + `]+))?`)
)

func replaceAmounts(s string, replace func(amount string) string) string {
	at := quotaAmount.FindStringSubmatchIndex(s)
	if at == nil {
		at = rateAmounts.FindStringSubmatchIndex(s)
	}
	var text strings.Builder
	done := 0
	for i := 2; i < len(at) && at[i] >= 0; i += 2 {
		text.WriteString(s[done:at[i]] + replace(s[at[i]:at[i+1]]))
		done = at[i+1]
	}
	return text.String() + s[done:]
}

// ParseLimit is bucket.ParseLimit for dollar amounts, such as quota 20.00 per day. Amounts are at
// most $100 million, and rates $1 per second. An error wraps bucket.ErrLimit.
func ParseLimit(s string) (bucket.Limit, error) {
	l, err := parseLimit(s)
	if err != nil {
		return bucket.Limit{}, fmt.Errorf("%w %q: %w", bucket.ErrLimit, strict.Clip(s), err)
	}
	return l, nil
}

// parseLimit substitutes a 1 of equal width for each amount, so the errors of bucket.ParseLimit
// have the right columns and show no billionths.
func parseLimit(s string) (l bucket.Limit, err error) {
	var amounts []int64
	shape := replaceAmounts(s, func(text string) string {
		n, bad := parseBudget(text)
		amounts = append(amounts, n)
		if err == nil {
			err = bad
		}
		return strings.Repeat("0", len(text)-1) + "1"
	})
	if err != nil {
		return l, err
	}
	if isDigits(strings.TrimSpace(shape)) {
		return l, fmt.Errorf(`missing period; use a limit such as "quota %s per month"`, Format(amounts[0]))
	}
	if l, err = bucket.ParseLimit(shape); err != nil {
		_, reason, _ := strings.Cut(err.Error(), `": column `)
		return l, errors.New("column " + reason)
	}
	if len(amounts) == 0 { // deny or concurrency
		return l, nil
	}
	if l.Tokens > 0 && !strings.Contains(s, "/") { // most people who write "20 per day" mean a budget
		return l, errors.New(`a budget starts with "quota", and a rate has a slash, such as "20/d"`)
	}
	l.Burst = amounts[len(amounts)-1]
	if l.Tokens > 0 {
		l.Tokens = amounts[0]
	}
	return l, checkRate(l)
}

func parseBudget(s string) (int64, error) {
	n, err := Parse(s)
	switch {
	case errors.Is(err, errTooLarge), n > bucket.MaxQuota:
		return 0, fmt.Errorf("expected at most %d dollars", bucket.MaxQuota/One)
	case err == nil && n == 0:
		return 0, errors.New(`expected more than 0 dollars; use "deny" to reject all requests`)
	}
	return n, err
}

func checkRate(l bucket.Limit) error {
	const instead = `a window or a quota, such as "window 100 per 1m"`
	switch {
	case time.Duration(l.Tokens) > l.Per:
		return errors.New("a rate cannot exceed one dollar per second: for more, use " + instead)
	case l.Validate() != nil:
		return errors.New("this rate cannot be represented exactly: use rounder amounts, a smaller burst, or " + instead)
	}
	return nil
}

// FormatLimit is the inverse of ParseLimit.
func FormatLimit(l bucket.Limit) string {
	return replaceAmounts(l.String(), func(text string) string {
		n, _ := parseDecimal(text, 0) // String writes integers
		return Format(n)
	})
}
