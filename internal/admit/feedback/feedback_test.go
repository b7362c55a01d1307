package feedback

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

var testTime = time.Unix(1_800_000_000, 0) // Fri, 15 Jan 2027 08:00:00 GMT

// headers parses header lines that are separated by |.
func headers(lines string) http.Header {
	h := http.Header{}
	for line := range strings.SplitSeq(lines, "|") {
		name, value, _ := strings.Cut(line, ": ")
		h.Add(name, value)
	}
	return h
}

func TestLevels(t *testing.T) {
	both, none := schedule.Level{Limit: 60, Remaining: 7, HasLimit: true, HasRemaining: true}, schedule.Level{}
	for _, c := range []struct {
		learn, lines string
		want         schedule.Level
	}{
		{"requests", "x-ratelimit-limit-requests: 60|x-ratelimit-remaining-requests: 7|x-ratelimit-limit: 5", both},
		{"tokens", "x-ratelimit-limit-tokens: 60|x-ratelimit-remaining-tokens: 7|x-ratelimit-limit-requests: 5", both},
		{"input-tokens", "anthropic-ratelimit-input-tokens-limit: 60|anthropic-ratelimit-input-tokens-remaining: 7", both},
		{"output-tokens", "anthropic-ratelimit-tokens-limit: 60", none},
		{"tokens", "x-ratelimit-remaining-tokens: 0", schedule.Level{HasRemaining: true}},
		{"tokens", "x-ratelimit-limit-tokens: -1|x-ratelimit-remaining-tokens: -1", none},
		{"tokens", "x-ratelimit-limit-tokens: 0|x-ratelimit-remaining-tokens: 0", none},
		{"tokens", "x-ratelimit-limit-tokens: 99999999999999999999", none},
		{"tokens", "x-ratelimit-limit: 60|x-ratelimit-remaining: 7", none},
		{"requests", "x-ratelimit-limit: 60|x-ratelimit-remaining: 7.0", both},
		{"requests", "x-ratelimit-limit: 60|x-ratelimit-remaining: 7|age: 30", none},
		{"requests", "x-rate-limit-limit: 60|x-rate-limit-remaining: 7", both},
		{"requests", "ratelimit-limit: 60, 60;w=1|ratelimit-remaining: 7;w=1", both},
		{"requests", "ratelimit-limit: 60, 60;w=1, 900;w=60|ratelimit-remaining: 7", none},
		{"requests", "ratelimit: limit=60, remaining=7, reset=5|ratelimit-policy: 60;w=60", both},
		{"requests", `ratelimit: "a,\";b"; r=7; t=5|ratelimit-policy: "a,\";b";q=60;w=60`, both},
		{"requests", `ratelimit: "b";r=1|ratelimit: "a";r=7|ratelimit-policy: "a";q=60, "b";q=9;qu="content-bytes"`, both},
		{"requests", `ratelimit: "s";r=1|ratelimit-policy: "s";q=5;w=1, "m";q=60;w=60|x-ratelimit-limit: 5`, none},
	} {
		f := Read(http.StatusOK, headers(c.lines), testTime, []string{"", c.learn})
		if f.Rejected || f.Levels[0] != none || f.Levels[1] != c.want {
			t.Errorf("%s in %s: got %+v, expected %+v", c.learn, c.lines, f, c.want)
		}
	}
}

func TestRejections(t *testing.T) {
	for _, c := range []struct {
		status   int
		lines    string
		rejected bool
		seconds  float64
	}{
		{429, "", true, 0},
		{529, "retry-after: 2", true, 2},
		{503, "retry-after: 1.5", true, 1.5},
		{429, "retry-after: 1|retry-after-ms: 250", true, 0.25},
		{429, "retry-after: 1|retry-after-ms: soon", true, 1},
		{429, "x-ms-retry-after-ms: 500", true, 0.5},
		{429, "retry-after: Fri, 15 Jan 2027 08:00:09 GMT", true, 9},
		{429, "retry-after: Fri, 15 Jan 2027 09:00:09 GMT|date: Fri, 15 Jan 2027 09:00:00 GMT", true, 9},
		{429, "retry-after: Fri, 15 Jan 2027 07:00:00 GMT", true, 0},
		{429, "retry-after: -1", true, 0},
		{429, "retry-after: NaN", true, 0},
		{429, "retry-after: 99999999999999999999999", true, 86400},
		{429, "x-ratelimit-remaining-requests: 0|x-ratelimit-reset-requests: 6m0s", true, 0},
		{429, "x-ratelimit-remaining: 0|x-ratelimit-reset: 1800000004000", true, 4},
		{429, "x-ratelimit-remaining: 0|x-ratelimit-reset: 2027-01-15T08:00:03Z", true, 3},
		{429, "x-ratelimit-remaining: 0|x-ratelimit-reset: 60|retry-after: 2", true, 2},
		{429, `ratelimit: "s";r=0;t=1, "m";r=0;t=20, "d";r=5;t=9000`, true, 20},
		{429, `ratelimit: "m";a=0;w=20|ratelimit-policy: "m";q=9;w=60`, true, 20},
		{429, "x-should-retry: false", false, 0},
		{429, "x-should-retry: false|retry-after: 600", true, 600},
		{403, "x-ratelimit-remaining: 0|x-ratelimit-reset: 1800000030", true, 30},
		{403, "x-ratelimit-remaining: 9|x-ratelimit-reset: 1800000030", false, 0},
		{202, "retry-after: 5", false, 0},
		{500, "retry-after: 5", false, 0},
	} {
		if f := Read(c.status, headers(c.lines), testTime, nil); f.Rejected != c.rejected || f.RetryAfter.Seconds() != c.seconds {
			t.Errorf("got %+v, expected %+v", f, c)
		}
	}
}

// A 429 that waiting cannot fix pauses nobody, and the client still gets the whole body.
func TestPermanentErrors(t *testing.T) {
	for plain, rejected := range map[string]bool{
		`{"error":{"type":"insufficient_quota"}}` + strings.Repeat(" ", 2*maxErrorBody): false,
		`{"error":{"code":"project_spend_limit_exceeded"}}`:                             false,
		`{"error":{"details":{"error_code":"enforced_spend_limit_reached"}}}`:           false,
		`{"error":{"message":"Request too large for m","code":"rate_limit_exceeded"}}`:  false,
		`{"error":{"message":"Request a quota increase","code":"rate_limit_exceeded"}}`: true,
		"": true,
	} {
		var zipped strings.Builder
		w := gzip.NewWriter(&zipped)
		if _, err := io.WriteString(w, plain); err != nil || w.Close() != nil {
			t.Fatal("cannot compress the body")
		}
		for _, body := range []string{plain, zipped.String()} {
			res := &http.Response{
				StatusCode: http.StatusTooManyRequests, Header: headers("retry-after: 1"), Body: io.NopCloser(strings.NewReader(body)),
			}
			if f := ReadResponse(res, testTime, nil); f.Rejected != rejected || (f.RetryAfter > 0) != rejected {
				t.Errorf("%.80s: got %+v, expected Rejected to be %t", plain, f, rejected)
			}
			if err := iotest.TestReader(res.Body, []byte(body)); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestBrokenBodyKeepsItsError(t *testing.T) {
	res := &http.Response{StatusCode: http.StatusTooManyRequests, Body: io.NopCloser(iotest.TimeoutReader(strings.NewReader("{")))}
	ReadResponse(res, testTime, nil)
	if body, err := io.ReadAll(res.Body); string(body) != "{" || !errors.Is(err, iotest.ErrTimeout) {
		t.Errorf("got %q and %v, expected the partial body and its error", body, err)
	}
}

// No headers yield values that are out of range.
func FuzzRead(f *testing.F) {
	f.Add(`ratelimit: "a";r=0;t=5|ratelimit-policy: "a";q=60, "\`)
	f.Add("x-ratelimit-limit: 5|x-ratelimit-remaining: 9|retry-after: 1e99")
	f.Fuzz(func(t *testing.T, lines string) {
		got := Read(http.StatusTooManyRequests, headers(lines), testTime, []string{"requests"})
		if l := got.Levels[0]; got.RetryAfter < 0 || got.RetryAfter > maxRetryAfter || l.Remaining < 0 ||
			l.HasLimit && l.Limit < max(l.Remaining, 1) {
			t.Errorf("out of range: %+v", got)
		}
	})
}

func TestScopeAndRetryTime(t *testing.T) {
	for _, c := range []struct {
		status                    int
		lines, body               string
		rejected, failed, certain bool
		seconds                   float64
	}{
		{502, "", "", false, true, false, 0},
		{500, "x-should-retry: false", "", false, false, false, 0},
		{503, "x-ratelimit-remaining: 0", "Retry after 20 seconds.", true, true, false, 20},
		{429, "x-ratelimit-remaining-tokens: 0", "Try again in 6m1.5s.", true, false, true, 361.5},
		{429, "x-ratelimit-remaining-tokens: -1", "try again in 250ms", true, false, false, 0.25},
		{429, "anthropic-fast-input-tokens-remaining: 0", "try again in 2 months", true, false, false, 0},
		{429, `ratelimit: "s";r=1, "m";r=0;t=3`, "try again in 9s", true, false, true, 3},
		{429, "", `{"retryDelay": "12s"}`, true, false, false, 12},
		{429, "x-ratelimit-remaining: 0", `{"quotaId": "RequestsPerDayPerProject", "retryDelay": "12s"}`, false, false, false, 0},
	} {
		res := &http.Response{StatusCode: c.status, Header: headers(c.lines), Body: io.NopCloser(strings.NewReader(c.body))}
		f := ReadResponse(res, testTime, nil)
		if f.Rejected != c.rejected || f.Failed != c.failed || f.Certain != c.certain || f.RetryAfter.Seconds() != c.seconds {
			t.Errorf("got %+v, expected %+v", f, c)
		}
	}
}
