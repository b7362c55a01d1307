package capability

import (
	"strings"

	"github.com/noriahq/noria/internal/failure"
)

// This file counts requests that fail before any limit checks them. Many clients fail open,
// so each must show in the metrics, and the first of each kind in the log. The limiter counts its
// own errors.

// A Counter counts unchecked requests. The limiters of package metrics implement it.
type Counter interface {
	// CountUnchecked counts one request under err's gRPC code, and logs the first of each kind. kind
	// is a constant such as "unknown-script", never client text. err names the cause and the fix,
	// without keys or secrets.
	CountUnchecked(kind string, err error)
}

// Count counts a request with c, under the kind of err. It returns err.
func Count(c Counter, err error) error {
	c.CountUnchecked(KindOf(err), err)
	return err
}

// KindOf returns the last part of the problem type of err, such as "bad-limit".
func KindOf(err error) string {
	problem := failure.Of(err).Type
	return problem[strings.LastIndexByte(problem, ':')+1:]
}
