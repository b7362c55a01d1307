package callers

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/policy/strict"
)

const (
	never = "never"
	day   = 24 * time.Hour

	// maxExpiry keeps stored times within int64 nanoseconds.
	maxExpiry = 100 * 365 * day
)

// parseUntil parses an RFC 3339 time, a date (its last second in UTC), or a duration such as 90m,
// 7d or 2w. It returns the zero Time for "" and "never". Errors wrap ErrRequest.
func parseUntil(now time.Time, text string) (time.Time, error) {
	if text == "" || text == never {
		return time.Time{}, nil
	}
	end, ok := parseTimeOrDuration(now, text)
	switch {
	case !ok:
		return time.Time{},
			fmt.Errorf("%w: invalid expiry %q, expected a duration such as 12h or 7d, a date such as %s, a time such as %s, or never",
				ErrRequest, strict.Clip(text), now.UTC().Format(time.DateOnly), now.UTC().Format(time.RFC3339))
	case !end.After(now):
		return time.Time{}, fmt.Errorf("%w: expiry %s is in the past, expected a time after %s",
			ErrRequest, strict.Clip(text), now.UTC().Format(time.RFC3339))
	case end.Sub(now) > maxExpiry:
		return time.Time{}, fmt.Errorf("%w: expiry %s is more than 100 years away, expected an earlier time, or never",
			ErrRequest, strict.Clip(text))
	}
	return end.UTC(), nil
}

func parseTimeOrDuration(now time.Time, text string) (_ time.Time, ok bool) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z0700"} {
		if t, err := time.Parse(layout, strings.Replace(text, " ", "T", 1)); err == nil {
			return t, true
		}
	}
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t.Add(day - time.Second), true
	}
	for suffix, days := range map[string]int{"d": 1, "w": 7} {
		if digits, has := strings.CutSuffix(text, suffix); has {
			n, err := strconv.ParseInt(digits, 10, 24)
			return now.UTC().AddDate(0, 0, int(n)*days), err == nil
		}
	}
	d, err := time.ParseDuration(text)
	return now.Add(d), err == nil
}
