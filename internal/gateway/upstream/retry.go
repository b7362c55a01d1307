package upstream

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/policy"
)

// Options describe a request to Pool.Send, which calls the functions on the caller's goroutine.
// HasLeft and Client are required.
type Options struct {
	IsModelCall bool        // the request is an LLM call
	Creates     bool        // a retry of that call would create a second batch, video, thread or the like
	IsUpkeep    bool        // it only opens or maintains an MCP session
	HasLeft     func() bool // reports whether the client has disconnected, or is rejected anyway
	Caller      Caller

	Client   context.Context //nolint:containedctx // ends when the client disconnects
	IsStream bool            // the call's response begins before its output is complete
	Model    string          // as in the policy
	HasState bool            // the call has encrypted or stored state, which only one account may be able to read
	Reader   *Server         // a server whose account has accepted that state before, or nil
	Affinity uint64          // unless 0, calls with the same one prefer the same of several equal upstreams

	// Amend returns a variant of r for the upstream that has found its body invalid, or nil. It is
	// called again if the variant is invalid too, and must return nil after a few calls.
	Amend func(r *http.Request, res *http.Response) *http.Request

	// UndoAmend makes the original request valid again, before another account gets it. Amend requires it.
	UndoAmend func()

	// Adapt, unless it is nil, changes an attempt's own copy of the request for its server.
	Adapt func(out *http.Request, to *Server)

	// Turn is nil unless a scheduler has admitted the request.
	Turn Turn

	// HasSeparateLimit is set if the provider limits the request's service tier separately.
	HasSeparateLimit bool

	// Stream supplies a body that has no GetBody.
	Stream Stream
}

// A Stream is a body that arrives while it is sent. It is implemented by *body.Replay.
type Stream interface {
	Next(current io.Reader) (io.ReadCloser, error) // returns the body for an attempt; current is the request's
	CanReplay() bool
	IsBroken() bool // the client has failed to send it
}

// repeatabilityOf follows the table of retries in the policy reference.
func repeatabilityOf(r *http.Request, kind policy.Kind, o *Options) feedback.Repeatability {
	rules := feedback.Repeatability{IsBilled: o.IsModelCall, AfterThrottle: o.Turn != nil}
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		rules.Idempotent = r.Header.Get("Upgrade") == ""
	default:
		rules.Idempotent = o.IsModelCall && !o.Creates || r.Header.Get("Idempotency-Key") != "" || r.Header.Get("X-Idempotency-Key") != ""
	}
	isProvider := kind != policy.HTTP && kind != policy.MCP // providers reject requests before they run them
	rules.AfterRejection = isIdempotentMethod(r.Method) || isProvider || o.IsUpkeep
	return rules
}

// isIdempotentMethod follows RFC 9110, 9.2.2.
func isIdempotentMethod(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// isSlowFailure reports whether err took a whole timeout.
func isSlowFailure(err error) bool {
	wait, ok := errors.AsType[net.Error](err)
	return ok && wait.Timeout()
}

// honorRetryAfter makes the pool prefer other upstreams. A 429 counts only for LLM calls, which
// share one key; other services limit each caller.
func (u *Server) honorRetryAfter(res *http.Response, class feedback.Outcome, isModelCall bool) {
	if class != feedback.Overloaded && (class != feedback.Throttled || !isModelCall) {
		return
	}
	now := time.Now()
	if wait := min(parseRetryAfter(res.Header.Get("Retry-After"), now), maxPause); wait > 0 {
		u.pausedUntil.Store(now.Add(wait).UnixNano())
	}
}

// parseRetryAfter returns 0 for an invalid value.
func parseRetryAfter(text string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return at.Sub(now)
	}
	return 0
}
