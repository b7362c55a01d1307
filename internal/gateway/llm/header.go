package llm

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Budget is a limit's remaining capacity.
type Budget struct {
	Limit     int64         // the maximum of Remaining
	Remaining int64         // a negative number counts as 0
	Reset     time.Duration // until Remaining equals Limit; no header from two years up
}

// Budgets has the remaining capacity of a request's limits. A field is nil if there is no such
// limit. Input and Output are for input-only and output-only token limits, and are written only in
// Anthropic style.
type Budgets struct {
	Requests, Tokens, Input, Output *Budget
}

// WriteHeaders writes b as the rate limit headers of style s.
//
// OpenAI style is x-ratelimit-{limit,remaining,reset}-{requests,tokens}, where reset is a duration
// such as 6m0s. Anthropic style is
// anthropic-ratelimit-{requests,tokens,input-tokens,output-tokens}-{limit,remaining,reset}, where
// reset is a timestamp based on now. Existing headers of both families are deleted, because they
// describe the gateway's own upstream account.
func WriteHeaders(h http.Header, s Style, now time.Time, b Budgets) {
	for name := range h {
		if isLimitHeader(name) {
			delete(h, name)
		}
	}
	if s == Anthropic {
		writeAnthropic(h, "Requests", now, b.Requests)
		writeAnthropic(h, "Tokens", now, b.Tokens)
		writeAnthropic(h, "Input-Tokens", now, b.Input)
		writeAnthropic(h, "Output-Tokens", now, b.Output)
		return
	}
	writeOpenAI(h, "Requests", b.Requests)
	writeOpenAI(h, "Tokens", b.Tokens)
}

// isLimitHeader expects a canonical name.
func isLimitHeader(name string) bool {
	if rest, ok := strings.CutPrefix(name, "X-Ratelimit-"); ok {
		return strings.HasPrefix(rest, "Limit-") || strings.HasPrefix(rest, "Remaining-") || strings.HasPrefix(rest, "Reset-")
	}
	return strings.HasPrefix(name, "Anthropic-Ratelimit-")
}

func writeOpenAI(h http.Header, kind string, b *Budget) {
	if b == nil {
		return
	}
	h.Set("X-Ratelimit-Limit-"+kind, strconv.FormatInt(b.Limit, 10))
	h.Set("X-Ratelimit-Remaining-"+kind, strconv.FormatInt(max(b.Remaining, 0), 10))
	if b.Reset < never {
		h.Set("X-Ratelimit-Reset-"+kind, wholeMilliseconds(b.Reset).String())
	}
}

func writeAnthropic(h http.Header, kind string, now time.Time, b *Budget) {
	if b == nil {
		return
	}
	begin := "Anthropic-Ratelimit-" + kind
	h.Set(begin+"-Limit", strconv.FormatInt(b.Limit, 10))
	h.Set(begin+"-Remaining", strconv.FormatInt(max(b.Remaining, 0), 10))
	if b.Reset >= never {
		return
	}
	at := now.Add(max(b.Reset, 0))
	if whole := at.Truncate(time.Second); whole.Before(at) {
		at = whole.Add(time.Second)
	}
	h.Set(begin+"-Reset", at.UTC().Format(time.RFC3339))
}

// wholeMilliseconds rounds up, to at least 0.
func wholeMilliseconds(d time.Duration) time.Duration {
	const maxRounded = time.Duration(1<<63-1) - time.Millisecond
	return time.Duration(roundUp(min(max(d, 0), maxRounded), time.Millisecond)) * time.Millisecond
}

// KeepTighter merges the upstream's headers into h after WriteHeaders. For each kind of limit, the
// upstream's win if h has none or they show less remaining. A negative number means unknown, and never wins.
func KeepTighter(h, theirs http.Header) {
	keep := map[[3]string]bool{}
	for name := range theirs {
		all, ok := headersOfKind(name)
		switch {
		case !ok:
		case slices.Contains(all[:], name):
			keep[all] = !strings.HasPrefix(theirs.Get(all[1]), "-") && isLess(theirs.Get(all[1]), h.Get(all[1]))
		default: // such as anthropic-ratelimit-unified-status
			h[name] = theirs[name]
		}
	}
	for all, tighter := range keep {
		if !tighter {
			continue
		}
		for _, name := range all {
			delete(h, name)
			if len(theirs[name]) > 0 {
				h[name] = theirs[name]
			}
		}
	}
}

// headersOfKind returns the limit, remaining and reset headers of name's group.
func headersOfKind(name string) (all [3]string, ok bool) {
	if !isLimitHeader(name) {
		return all, false
	}
	if rest, openAI := strings.CutPrefix(name, "X-Ratelimit-"); openAI {
		_, kind, _ := strings.Cut(rest, "-")
		return [3]string{"X-Ratelimit-Limit-" + kind, "X-Ratelimit-Remaining-" + kind, "X-Ratelimit-Reset-" + kind}, true
	}
	kind := name[:strings.LastIndexByte(name, '-')]
	return [3]string{kind + "-Limit", kind + "-Remaining", kind + "-Reset"}, true
}

// isLess treats an empty b as unlimited.
func isLess(a, b string) bool {
	if b == "" {
		return true
	}
	n, err := strconv.ParseInt(a, 10, 64)
	m, errB := strconv.ParseInt(b, 10, 64)
	return err == nil && errB == nil && n < m
}
