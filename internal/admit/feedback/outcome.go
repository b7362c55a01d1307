package feedback

import (
	"errors"
	"net"
	"net/http"
)

// This file classifies an attempt to send a request to an upstream, for every kind of route.
//
// An Outcome answers two separate questions: whether the upstream is unhealthy, and whether the request
// may be sent again. Statuses count by their first digit, so an unknown one is never a success.

// A Outcome is the result of one attempt.
type Outcome uint8

// The classes.
const (
	Failed         Outcome = iota // a 5xx, a 408 or a broken connection; the request may have run
	TimedOut                      // no response in time; the request may still be running
	GatewayTimeout                // a 504; the request may still be running, at a server that other upstreams share
	Overloaded                    // a 503
	Unprocessed                   // the request provably did not run, but no connection attempt has failed
	Unsent                        // a connection attempt has failed
	Throttled                     // a 429; a provider's limit has not run the request, but an application may have
	Declined                      // by an account, for a reason that may not hold at another; the request did not run
	Invalid                       // any other 4xx, which concerns only this request
	Canceled                      // the client has left
	Served                        // a 1xx, 2xx or 3xx
)

// Nonstandard statuses of Anthropic and Cloudflare.
const (
	StatusOverloaded    = 529
	statusOriginTimeout = 524
)

// OutcomeOfStatus classifies an HTTP status.
func OutcomeOfStatus(status int) Outcome {
	switch {
	case status == http.StatusTooManyRequests:
		return Throttled
	case status == http.StatusServiceUnavailable, status == StatusOverloaded:
		return Overloaded
	case status == http.StatusGatewayTimeout, status == statusOriginTimeout:
		return GatewayTimeout
	case status >= 100 && status < 400:
		return Served
	case status/100 == 4 && status != http.StatusRequestTimeout:
		return Invalid
	}
	return Failed
}

// OutcomeOf classifies the result of a round trip of r.
func OutcomeOf(r *http.Request, res *http.Response, err error) Outcome {
	switch {
	case err == nil && res.StatusCode == http.StatusOK:
		return ofGRPCStatus(res.Header["Grpc-Status"])
	case err == nil:
		return OutcomeOfStatus(res.StatusCode)
	case r.Context().Err() != nil:
		return Canceled
	}
	return OutcomeOfError(err)
}

// ofGRPCStatus classifies a gRPC call that has failed without a message, and so has its status in the headers.
func ofGRPCStatus(values []string) Outcome {
	if len(values) == 0 {
		return Served
	}
	switch values[0] {
	case "0":
		return Served
	case "1", "3", "4", "5", "6", "7", "8", "9", "10", "11", "12", "16": // caused by the call, or by its deadline
		return Invalid
	}
	return Failed
}

// An UnsentError is the failure of a request that provably did not run.
type UnsentError struct {
	Err           error
	IsUnreachable bool // a connection attempt has failed
}

// Error implements error.
func (e *UnsentError) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *UnsentError) Unwrap() error { return e.Err }

// OutcomeOfError classifies the error of a round trip.
func OutcomeOfError(err error) Outcome {
	if unsent, ok := errors.AsType[*UnsentError](err); ok && unsent.IsUnreachable {
		return Unsent
	} else if ok {
		return Unprocessed
	}
	if wait, ok := errors.AsType[net.Error](err); ok && wait.Timeout() {
		return TimedOut
	}
	return Failed
}

// IsUnhealthy reports whether c is evidence against the upstream. Only Served is evidence for it.
func (c Outcome) IsUnhealthy() bool { return c <= Unsent }

// A Repeatability says when a request can run twice without harm.
type Repeatability struct {
	Idempotent     bool // always
	AfterRejection bool // after a 429 or a 503, which a server may send although its handler has run
	AfterThrottle  bool // after a 429, because a scheduler takes that for the upstream's limit
	IsBilled       bool // never after a timeout, because both calls might be billed
}

// MayRetry reports whether the request may be sent again, provided that its body can.
func (c Outcome) MayRetry(r Repeatability) bool {
	switch c {
	case Unprocessed, Unsent, Declined:
		return true
	case Throttled:
		return r.Idempotent || r.AfterRejection || r.AfterThrottle
	case Overloaded:
		return r.Idempotent || r.AfterRejection
	case TimedOut:
		return r.Idempotent && !r.IsBilled
	case Failed:
		return r.Idempotent
	default:
		return false
	}
}
