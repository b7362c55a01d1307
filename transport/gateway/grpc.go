package gateway

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/transport/internal/describe"
	"github.com/noriahq/noria/transport/internal/problem"
)

// grpcType is the beginning of the Content-Type of gRPC and gRPC-Web calls.
const grpcType = "application/grpc"

// isGRPC reports whether r is a gRPC call. gRPC clients do not read HTTP statuses: they take a 429 for an unavailable
// upstream and retry.
func isGRPC(r *http.Request) bool {
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), grpcType)
	return ok && (rest == "" || strings.ContainsAny(rest[:1], "+-; "))
}

// writeGRPC answers r with the gRPC status for f and no body. Grpc-Retry-Pushback-Ms tells clients with a retry policy
// when to retry, or not to retry if the wait is long.
func writeGRPC(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	h := w.Header()
	h.Set("Content-Type", r.Header.Get("Content-Type"))
	h.Set("Grpc-Status", strconv.Itoa(int(grpcCode(f.Status))))
	h.Set("Grpc-Message", grpcText(f.Message()))
	switch {
	case f.After > time.Minute:
		h.Set("Grpc-Retry-Pushback-Ms", "-1")
	case f.After > 0:
		h.Set("Grpc-Retry-Pushback-Ms", strconv.FormatInt(describe.Milliseconds(f.After), 10))
	}
	w.WriteHeader(http.StatusOK)
}

// grpcCode returns the gRPC code for an HTTP status of the gateway.
func grpcCode(status int) codes.Code {
	switch status {
	case http.StatusTooManyRequests, http.StatusRequestEntityTooLarge, http.StatusRequestHeaderFieldsTooLarge:
		return codes.ResourceExhausted
	case http.StatusUnauthorized:
		return codes.Unauthenticated
	case http.StatusForbidden:
		return codes.PermissionDenied
	case http.StatusNotFound:
		return codes.Unimplemented
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return codes.DeadlineExceeded
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return codes.Unavailable
	}
	if status >= http.StatusInternalServerError {
		return codes.Internal
	}
	return codes.InvalidArgument
}

// grpcText returns s in the encoding of grpc-message: everything but printable ASCII is percent-encoded.
func grpcText(s string) string {
	var b strings.Builder
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '%' {
			fmt.Fprintf(&b, "%%%02X", c)
			continue
		}
		b.WriteByte(s[i])
	}
	return b.String()
}
