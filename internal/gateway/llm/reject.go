package llm

import (
	"encoding/json"
	"net/http"
	"strconv"
	"time"
)

// maxSDKWait is the longest wait that SDKs accept. Some ignore a longer one, and retry within a second.
const maxSDKWait = time.Minute

// A wait of at least never means that the limit is permanently exhausted.
const never = 2 * 365 * 24 * time.Hour

// A Refusal is a rejection that the gateway sends instead of an upstream response.
type Refusal struct {
	// Status is an HTTP status of at least 400.
	Status int

	// Message explains the problem and its fix. It must not contain secrets.
	Message string

	// Param is the invalid field of the request, or empty.
	Param string

	// Path is the request path, or empty. Paths of APIs such as Gemini and Ollama select their own
	// error format; otherwise the route's style does.
	Path string

	// RequestID identifies the request in logs. It is omitted if empty.
	RequestID string

	// Tokens reports whether the rejecting limit counts tokens rather than requests.
	Tokens bool

	// Quota reports whether it is a quota, exhausted permanently or for long.
	Quota bool

	// RetryAfter is the wait before a retry may succeed. The header is omitted at 0 and from two years up.
	RetryAfter time.Duration

	// Hard marks retries as futile. It disables SDK retries, as does a RetryAfter over a minute.
	Hard bool

	// Final makes coding agents print Message and stop. Use it with Status 400: they hide or retry others.
	Final bool
}

// WriteRefusal writes d in the format of d.Path's API or else of style s, with retry-after,
// retry-after-ms and x-should-retry. Existing headers are kept.
func WriteRefusal(w http.ResponseWriter, s Style, d Refusal) {
	h, form := w.Header(), errorFormatOf(s, d.Path)
	setUnlessEmpty(h, form.requestID, d.RequestID)
	text, err := json.Marshal(form.body(d))
	if err != nil {
		http.Error(w, d.Message, d.Status)
		return
	}
	if form.typeHeader != "" {
		h.Set(form.typeHeader, form.typeOf(d.Status))
	}
	writeRetry(h, d)
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Length", strconv.Itoa(len(text)+1))
	w.WriteHeader(d.Status)
	_, _ = w.Write(append(text, '\n')) // the client may be gone
}

func setUnlessEmpty(h http.Header, name, value string) {
	if value != "" {
		h.Set(name, value)
	}
}

func writeRetry(h http.Header, d Refusal) {
	if d.Final {
		// opencode retries five times before printing any error containing "500" or "rate limit",
		// as for a $500 budget, so it must not wait.
		h.Del("Retry-After")
		h.Set("Retry-After-Ms", "0")
		h.Set("X-Should-Retry", "false")
		return
	}
	if d.RetryAfter > 0 && d.RetryAfter < never {
		h.Set("Retry-After", strconv.FormatInt(roundUp(d.RetryAfter, time.Second), 10))
		h.Set("Retry-After-Ms", strconv.FormatInt(roundUp(d.RetryAfter, time.Millisecond), 10))
	}
	if d.Hard || d.RetryAfter > maxSDKWait {
		h.Set("X-Should-Retry", "false")
	}
}

func roundUp(d, unit time.Duration) int64 {
	n := int64(d / unit)
	if d%unit > 0 {
		n++
	}
	return n
}
