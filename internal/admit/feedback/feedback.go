// Package feedback reads what an upstream's response says about its rate limits.
//
// It knows the headers of OpenAI (which Azure and Groq share) and Anthropic, the common X-RateLimit
// headers, and the IETF drafts. It ignores malformed values, and never infers a limit's period.
package feedback

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

// A level is the size and remaining capacity of one upstream limit. learn names the upstream limits
// that a scheduler follows.

const maxRetryAfter = 24 * time.Hour

// Read returns the feedback in a response's status and headers. The result has one level for each
// entry of learn, which is "requests", "tokens", "input-tokens", "output-tokens", or "" for an
// empty level.
//
// Headers do not distinguish a spent quota from a rate limit. Use ReadResponse if the body is available.
func Read(status int, h http.Header, now time.Time, learn []string) schedule.Feedback {
	var f schedule.Feedback
	switch class := OutcomeOfStatus(status); {
	case class == Throttled, class == Overloaded:
		f.RetryAfter = retryAfter(h, now)
		f.Rejected = f.RetryAfter > 0 || h.Get("X-Should-Retry") != "false"
		f.Failed = class.IsUnhealthy()
	case class.IsUnhealthy():
		f.Failed = h.Get("X-Should-Retry") != "false"
	case status == http.StatusForbidden: // GitHub's rate limits and Azure API Management's quotas
		f.RetryAfter = retryAfter(h, now)
		f.Rejected = f.RetryAfter > 0
	}
	age, _ := parseCount(h.Get("Age"))
	if f.Rejected || f.Failed {
		f.Cause = "status " + strconv.Itoa(status)
		f.Certain = !f.Failed && age == 0 && isExhausted(h)
	}
	f.Levels = make([]schedule.Level, len(learn))
	for i, name := range learn {
		if name != "" && age == 0 { // a cached response has stale levels
			f.Levels[i] = readLevel(h, name)
		}
	}
	return f
}

// ReadResponse is Read, but also finds a retry time in the error body, and does not report a 429 as
// Rejected if waiting cannot help: the account's quota is spent, or the request alone exceeds the
// limit. Such a response should go to the client, without a pause or a retry.
//
// For a 429, 503 or 529 it may block for up to 2 s to read the body's first 4 KiB, and replace
// res.Body with one that starts over.
func ReadResponse(res *http.Response, now time.Time, learn []string) schedule.Feedback {
	f := Read(res.StatusCode, res.Header, now, learn)
	if f.Rejected && res.Body != nil && (res.StatusCode == http.StatusTooManyRequests || f.RetryAfter == 0) {
		return withErrorBody(f, peekBody(res))
	}
	return f
}

// retryAfter returns the pause that a rejection requests, or 0 if it is unknown.
//
// It ignores the reset headers of OpenAI and Anthropic: they tell when a bucket is full, long after
// it admits the next call.
func retryAfter(h http.Header, now time.Time) time.Duration {
	if sent, err := http.ParseTime(h.Get("Date")); err == nil {
		now = sent // the upstream's clock may differ from ours
	}
	pause := cmp.Or(
		parsePause(h.Get("Retry-After-Ms")+"ms", now),
		parsePause(h.Get("X-Ms-Retry-After-Ms")+"ms", now),
		parsePause(h.Get("Retry-After"), now))
	if pause > 0 {
		return pause
	}
	for _, q := range requestQuotas(h) {
		if q.remaining == "0" {
			pause = max(pause, parsePause(q.reset, now))
		}
	}
	return pause
}

// parsePause parses seconds, a duration with units, a Unix time in seconds or milliseconds, or a date. It returns 0 for
// anything else, and for the past.
func parsePause(text string, now time.Time) time.Duration {
	const earliestUnixTime = 1e9 // in 2001
	var pause time.Duration
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && strings.Trim(text, "0123456789.") == "" {
		if seconds >= earliestUnixTime*1000 {
			seconds /= 1000
		}
		if seconds >= earliestUnixTime {
			seconds -= float64(now.UnixMilli()) / 1000
		}
		pause = time.Duration(min(max(seconds, 0), maxRetryAfter.Seconds()) * float64(time.Second))
	} else if at, err := http.ParseTime(text); err == nil {
		pause = at.Sub(now)
	} else if at, err := time.Parse(time.RFC3339, text); err == nil {
		pause = at.Sub(now)
	} else {
		pause, _ = time.ParseDuration(text) // 0 if invalid
	}
	return min(max(pause, 0), maxRetryAfter)
}
