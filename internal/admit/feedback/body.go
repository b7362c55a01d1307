package feedback

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

const (
	maxErrorBody = 4 << 10         // bytes that ReadResponse inspects
	maxErrorWait = 2 * time.Second // for those bytes
)

const durationPart = `(\d+(?:\.\d+)?) ?(milliseconds?|ms|seconds?|secs?|s|minutes?|mins?|m|hours?|h)`

var (
	dailyQuota = regexp.MustCompile(`"quota(?:Id|_id|_limit)"\s*:\s*"[^"]*PerDay`) // Google

	// These match lowercase text.
	retryInfo     = regexp.MustCompile(`"retry_?delay"\s*:\s*"[\d.]+s"`) // Google
	retryPhrase   = regexp.MustCompile(`(?:try again|retry) (?:in|after)(?: ?` + durationPart + `)+\b`)
	durationParts = regexp.MustCompile(durationPart)
)

// withErrorBody returns f, corrected by the body of its response.
func withErrorBody(f schedule.Feedback, body string) schedule.Feedback {
	switch {
	case !f.Failed && isSpent(body):
		return schedule.Feedback{Levels: f.Levels, Cause: SpentQuota}
	case !f.Failed && strings.Contains(body, `"Request too large`): // OpenAI
		return schedule.Feedback{Levels: f.Levels}
	case f.Rejected && f.RetryAfter == 0:
		body = strings.ToLower(body)
		if f.RetryAfter = sumDurations(retryInfo.FindString(body)); f.RetryAfter == 0 {
			f.RetryAfter = sumDurations(retryPhrase.FindString(body))
		}
	}
	return f
}

// sumDurations adds up the durations in text, such as "6m0s" or "1 minute 20 seconds".
func sumDurations(text string) (sum time.Duration) {
	for _, part := range durationParts.FindAllStringSubmatch(text, -1) {
		unit := part[2][:1]
		if part[2] == "ms" || strings.HasPrefix(part[2], "milli") {
			unit = "ms"
		}
		d, _ := time.ParseDuration(part[1] + unit) // 0 on overflow
		sum += min(d, maxRetryAfter-sum)
	}
	return sum
}

// peekBody returns the start of res.Body, decompressed, without consuming it.
func peekBody(res *http.Response) string {
	b := peek(res.Body, maxErrorBody, maxErrorWait, func([]byte) bool { return true })
	res.Body = b
	start := b.start
	if unzipped, err := gzip.NewReader(bytes.NewReader(start)); err == nil {
		start, _ = io.ReadAll(io.LimitReader(unzipped, maxErrorBody)) // the input may be truncated
	}
	return string(start)
}

// A peekedBody replays the results of earlier reads, and then continues. Close goes directly to the
// original body, and so ends a pending read.
type peekedBody struct {
	io.ReadCloser
	start   []byte
	err     error           // follows start
	pending chan readResult // a read that outlasted the wait, or nil
}

type readResult struct {
	data []byte
	err  error
}

// peek reads up to limit bytes of body, for at most wait, while wantsMore accepts each chunk.
func peek(body io.ReadCloser, limit int, wait time.Duration, wantsMore func([]byte) bool) *peekedBody {
	b, results := &peekedBody{ReadCloser: body}, make(chan readResult, 1)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for b.err == nil && len(b.start) < limit {
		b.start = slices.Grow(b.start, 4<<10)
		free := b.start[len(b.start):min(cap(b.start), limit)]
		go func() {
			n, err := body.Read(free)
			results <- readResult{free[:n], err}
		}()
		select {
		case r := <-results:
			b.start, b.err = b.start[:len(b.start)+len(r.data)], r.err
			if !wantsMore(r.data) {
				return b
			}
		case <-timer.C:
			b.pending = results
			return b
		}
	}
	return b
}

func (b *peekedBody) Read(p []byte) (int, error) {
	if len(b.start) == 0 && b.pending != nil {
		r := <-b.pending
		b.start, b.err, b.pending = r.data, r.err, nil
	}
	if len(b.start) > 0 {
		n := copy(p, b.start)
		b.start = b.start[n:]
		return n, nil
	}
	b.start = nil // a long stream must not retain the buffer
	if b.err != nil {
		return 0, b.err
	}
	return b.ReadCloser.Read(p)
}
