// Package unjudged lets a port report requests that it answers with an error before any limit has judged them. Many clients
// admit a request after an error, so each one must show in the node's metrics, and the first of each kind in its log.
//
// Errors of the limiter need no report: the limiter that counts decisions counts those too.
package unjudged

import (
	"strings"

	"github.com/noriahq/noria/transport"
)

// A Counter counts requests that were not judged. The limiters of package metrics are Counters.
type Counter interface {
	// CountUnjudged counts one request under the gRPC code of err, and logs err if it is the first of its kind. The kind is a
	// constant such as "unknown-script", and never text from a client. The text of err names the cause and the way out, and
	// has no key or secret.
	CountUnjudged(kind string, err error)
}

// CounterOf returns limiter as a Counter, or a Counter that does nothing if limiter does not count.
func CounterOf(limiter any) Counter {
	if c, ok := limiter.(Counter); ok {
		return c
	}
	return discard{}
}

// Count counts a request with c, under the kind of err. It returns err.
func Count(c Counter, err error) error {
	c.CountUnjudged(KindOf(err), err)
	return err
}

// KindOf returns the last part of the problem type of err, such as "bad-limit".
func KindOf(err error) string {
	problem := transport.FailureOf(err).Type
	return problem[strings.LastIndexByte(problem, ':')+1:]
}

type discard struct{}

func (discard) CountUnjudged(string, error) {}
