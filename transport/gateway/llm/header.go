package llm

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Budget is the remaining supply of a limit.
type Budget struct {
	Limit     int64         // the maximum of Remaining
	Remaining int64         // a negative number counts as 0
	Reset     time.Duration // time until Remaining equals Limit; if it is two years or more, there is no header for it
}

// Budgets are the remaining supplies of a request's limits. A field is nil if there is no limit of that kind. Input and
// Output are for limits that count only input or only output tokens. They are written in Anthropic style only.
type Budgets struct {
	Requests, Tokens, Input, Output *Budget
}

// WriteHeaders writes b to h as the headers that the SDKs of style s read.
//
// The OpenAI style has x-ratelimit-{limit,remaining,reset}-{requests,tokens}, where reset is a duration such as 6m0s or
// 20ms. The Anthropic style has
// anthropic-ratelimit-{requests,tokens,input-tokens,output-tokens}-{limit,remaining,reset}, where reset is a timestamp
// computed from the argument now. WriteHeaders first deletes all headers of both families, because those of the upstream
// describe the gateway's own account.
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

// isLimitHeader reports whether name, in canonical form, is a header of one of the two families.
func isLimitHeader(name string) bool {
	if rest, ok := strings.CutPrefix(name, "X-Ratelimit-"); ok {
		return strings.HasPrefix(rest, "Limit-") || strings.HasPrefix(rest, "Remaining-") || strings.HasPrefix(rest, "Reset-")
	}
	return strings.HasPrefix(name, "Anthropic-Ratelimit-")
}

// writeOpenAI writes b as the headers x-ratelimit-*-KIND.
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

// writeAnthropic writes b as the headers anthropic-ratelimit-KIND-*.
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

// wholeMilliseconds returns d rounded up to milliseconds, or 0 if d is negative.
func wholeMilliseconds(d time.Duration) time.Duration {
	const mostRounded = time.Duration(1<<63-1) - time.Millisecond
	return time.Duration(roundUp(min(max(d, 0), mostRounded), time.Millisecond)) * time.Millisecond
}

// KeepTighter merges the upstream's limit headers into h, which WriteHeaders has filled. For each kind of limit, such as
// requests or tokens, it uses the upstream's headers if h has none or if the upstream has less left.
func KeepTighter(h, theirs http.Header) {
	keep := map[[3]string]bool{}
	for name := range theirs {
		all, ok := headersOfKind(name)
		switch {
		case !ok:
		case slices.Contains(all[:], name):
			keep[all] = isLess(theirs.Get(all[1]), h.Get(all[1]))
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

// headersOfKind returns the names of the three headers that belong together with name: the limit, the remaining supply and the
// reset.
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

// isLess reports whether the upstream's remaining supply (a) is less than the gateway's (b). An empty b counts as unlimited.
func isLess(a, b string) bool {
	if b == "" {
		return true
	}
	n, err := strconv.ParseInt(a, 10, 64)
	m, wrong := strconv.ParseInt(b, 10, 64)
	return err == nil && wrong == nil && n < m
}
