package problem

import (
	"math/bits"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/bucket"
)

// This file turns decisions into rate limit headers and denial reasons.

// Applied is a limit that applies to a request, together with its decision.
type Applied struct {
	// Name identifies the limit to callers. Bytes that are invalid in a header are percent-encoded.
	// Empty means "default".
	Name string

	Limit    bucket.Limit
	Decision bucket.Decision

	// Unit is the qu parameter of RateLimit-Policy, such as "content-bytes". It is empty for requests.
	Unit string
}

// These bounds keep the headers within the 4 KiB that common proxies accept.
const (
	maxApplied    = 10                  // limits listed
	maxHeaderName = 96                  // bytes of a name
	maxInteger    = 999_999_999_999_999 // of a structured field, RFC 9651 section 3.3.1
)

// retryNever stands for "never", which Retry-After cannot express. A daily retry is cheap, and does
// not overflow clients' timers. JSON has -1 instead.
const retryNever = 24 * time.Hour

// maxFieldInteger is the largest integer of a structured field (RFC 9651, 3.3.1). A parser drops a
// field with a larger one.
const maxFieldInteger = 999_999_999_999_999

// The header names, as http.Header spells them.
const (
	headerPolicy     = "Ratelimit-Policy"
	headerRateLimit  = "Ratelimit"
	headerLimit      = "X-Ratelimit-Limit"
	headerRemaining  = "X-Ratelimit-Remaining"
	headerReset      = "X-Ratelimit-Reset"
	headerType       = "X-Ratelimit-Type"
	headerRetryAfter = "Retry-After"
)

// WriteHeaders sets the rate limit headers for the limits applied to one request:
//
//	RateLimit-Policy: "user";q=100;w=1, "month";q=10000;w=2678400
//	RateLimit: "user";r=0;t=1, "month";r=812;t=40000
//	X-RateLimit-Limit: 200          burst of the denying limit, or of the one with the fewest tokens
//	X-RateLimit-Remaining: 0        its remaining whole tokens
//	X-RateLimit-Reset: 2            seconds until it is full; absent if never
//	X-RateLimit-Type: user          name of the denying limit, if any
//	Retry-After: 1                  seconds, at least 1, on denial; a day if waiting does not help
//
// The first two follow draft-ietf-httpapi-ratelimit-headers-11. A policy allows q tokens every w
// seconds, rounded conservatively; qu names a unit other than requests. In RateLimit, r is the
// remaining tokens and t the seconds until the bucket is full or, on denial, until a retry. A limit
// that never refills has no w or t. At most ten limits are listed: the first ones and the denying
// one.
//
// A degraded decision has no bucket state, so it has no RateLimit item, X-RateLimit-Remaining or
// -Reset. A limit that was skipped because another denied (allowed, without Node or level) is in no
// header.
//
// WriteHeaders sets nothing if limits is empty, and does not retain it.
func WriteHeaders(h http.Header, limits []Applied) {
	if len(limits) == 0 {
		return
	}
	main := mainApplied(limits)
	denied := !limits[main].Decision.Allowed
	if denied && slices.ContainsFunc(limits, wasSkipped) {
		limits = slices.DeleteFunc(slices.Clone(limits), wasSkipped)
		main = mainApplied(limits)
	}
	values := make([]string, 7) // one allocation for the values of all headers
	set := func(name, value string) {
		values[0] = value
		h[name] = values[:1:1]
		values = values[1:]
	}
	policy, state := formatItems(limits, main)
	set(headerPolicy, policy)
	if state != "" {
		set(headerRateLimit, state)
	}
	m := &limits[main]
	set(headerLimit, strconv.FormatInt(m.Limit.Burst, 10))
	if !m.Decision.Degraded {
		set(headerRemaining, strconv.FormatInt(max(0, m.Decision.Remaining), 10))
		if m.Decision.ResetAfter != bucket.Never {
			set(headerReset, strconv.FormatInt(seconds(m.Decision.ResetAfter), 10))
		}
	}
	if denied {
		set(headerType, string(appendName(nil, m.Name)))
		if m.Limit.Window != bucket.DenyAll { // DenyAll never allows a request
			set(headerRetryAfter, retryAfter(longestRetry(limits)))
		}
	}
}

func wasSkipped(a Applied) bool { return WasSkipped(&a.Decision) }

func retryAfter(d time.Duration) string {
	if d == bucket.Never {
		d = retryNever
	}
	return strconv.FormatInt(max(1, seconds(d)), 10)
}

// mainApplied returns the index of the limit that best explains the outcome.
func mainApplied(limits []Applied) (main int) {
	for i := 1; i < len(limits); i++ {
		if Precedes(&limits[i].Decision, &limits[main].Decision) {
			main = i
		}
	}
	return main
}

func longestRetry(limits []Applied) time.Duration {
	var d time.Duration
	for i := range limits {
		if !limits[i].Decision.Allowed {
			d = max(d, limits[i].Decision.RetryAfter)
		}
	}
	return d
}

// formatItems returns RateLimit-Policy and RateLimit. Both include limits[main], but RateLimit
// omits degraded decisions.
func formatItems(limits []Applied, main int) (policy, state string) {
	p, s := make([]byte, 0, 128), make([]byte, 0, 128)
	for i := range limits {
		if listed := i < maxApplied-1 || i == main || (i == maxApplied-1 && main < maxApplied); !listed {
			continue
		}
		if i > 0 {
			p = append(p, ", "...)
		}
		p = appendPolicy(p, &limits[i])
		if limits[i].Decision.Degraded {
			continue
		}
		if len(s) > 0 {
			s = append(s, ", "...)
		}
		s = appendState(s, &limits[i])
	}
	return string(p), string(s)
}

func appendPolicy(b []byte, a *Applied) []byte {
	q, w := quota(a.Limit)
	b = appendString(b, a.Name)
	b = append(b, ";q="...)
	b = strconv.AppendInt(b, min(q, maxFieldInteger), 10)
	if a.Unit != "" {
		b = appendString(append(b, ";qu="...), a.Unit)
	}
	if w > 0 {
		b = append(b, ";w="...)
		b = strconv.AppendInt(b, w, 10)
	}
	return b
}

func appendState(b []byte, a *Applied) []byte {
	d := &a.Decision
	b = appendString(b, a.Name)
	b = append(b, ";r="...)
	b = strconv.AppendInt(b, min(max(0, d.Remaining), maxFieldInteger), 10)
	t := d.ResetAfter
	if !d.Allowed {
		t = d.RetryAfter
	}
	if t != bucket.Never {
		b = append(b, ";t="...)
		b = strconv.AppendInt(b, seconds(t), 10)
	}
	return b
}

// quota expresses l as tokens per window of whole seconds, rounding tokens down. The window is 0 if
// l never refills. A month has 31 days and a year 366.
func quota(l bucket.Limit) (tokens, window int64) {
	supply, _, longest := l.Supply()
	switch {
	case longest <= 0:
		return l.Burst, 0
	case l.Window != bucket.None:
		return supply, seconds(longest)
	}
	window = seconds(longest)
	return scale(supply, window, longest), window
}

// scale converts tokens/per to whole tokens per window, at most maxInteger.
func scale(tokens, window int64, per time.Duration) int64 {
	hi, lo := bits.Mul64(uint64(tokens), uint64(window)*uint64(time.Second))
	if hi >= uint64(per) {
		return maxInteger
	}
	n, _ := bits.Div64(hi, lo, uint64(per))
	return int64(min(n, maxInteger))
}

// seconds rounds d up.
func seconds(d time.Duration) int64 {
	s := int64(d / time.Second)
	if d%time.Second > 0 {
		s++
	}
	return s
}

// appendString appends s as a string of a structured field (RFC 9651).
func appendString(b []byte, s string) []byte {
	b = append(b, '"')
	start := len(b)
	b = appendName(b, s)
	return append(escapeString(b, start), '"')
}

func escapeString(b []byte, start int) []byte {
	for i := start; i < len(b); i++ {
		if b[i] == '"' || b[i] == '\\' {
			b = append(b, 0)
			copy(b[i+1:], b[i:])
			b[i] = '\\'
			i++
		}
	}
	return b
}

// appendName makes s safe for any header by percent-encoding it, and truncates it at maxHeaderName bytes.
func appendName(b []byte, s string) []byte {
	const hex = "0123456789ABCDEF"
	if s == "" {
		s = "default"
	}
	most := len(b) + maxHeaderName
	for i := range len(s) {
		if c := s[i]; c < 0x20 || c > 0x7e || c == '%' {
			if len(b)+3 > most {
				break
			}
			b = append(b, '%', hex[c>>4], hex[c&15])
		} else {
			if len(b) == most {
				break
			}
			b = append(b, c)
		}
	}
	return b
}
