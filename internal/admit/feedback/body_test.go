package feedback

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// The retry time in an error message is the sum of its parts, however their units are spelled.
func TestRetryTimeInErrorBody(t *testing.T) {
	units := map[string]time.Duration{}
	for unit, spellings := range map[time.Duration]string{
		time.Millisecond: "ms millisecond milliseconds",
		time.Second:      "s sec secs second Seconds",
		time.Minute:      "m min mins minute minutes",
		time.Hour:        "h hour hours",
	} {
		for name := range strings.FieldsSeq(spellings) {
			units[name] = unit
		}
	}
	check := func(message string, want time.Duration) {
		t.Helper()
		body := fmt.Sprintf(`{"error":{"message":"Limit: 60 per 1 minute. %s. Used 3s ago."}}`, message)
		res := &http.Response{StatusCode: http.StatusTooManyRequests, Body: io.NopCloser(strings.NewReader(body))}
		if got := ReadResponse(res, testTime, nil).RetryAfter; got != min(want, maxRetryAfter) {
			t.Errorf("%q: retry after %v, want %v", message, got, min(want, maxRetryAfter))
		}
	}
	check("Try again in 2 months", 0)
	for first, a := range units {
		check("Try again in 500 "+first, 500*a)
		for second, b := range units {
			check("Please retry after 2 "+first+" 7 "+second, 2*a+7*b)
			check("Try again in 6"+first+"1.5"+second, 6*a+3*b/2)
		}
	}
}
