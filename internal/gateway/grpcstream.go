package gateway

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/problem"
)

// A grpcStream is the response body of a gRPC call. If one of the route's bounds breaks it, the call
// ends with a status that names the bound. A reset would reach the client as an unexplained INTERNAL.
type grpcStream struct {
	*download
	response *http.Response
	upload   *body.Upload // may be nil
}

// Read implements io.Reader.
func (s grpcStream) Read(p []byte) (int, error) {
	n, err := s.download.Read(p)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	var cause *problem.Problem
	switch broken := s.upload.Err(); {
	case broken != nil && s.clientCtx.Err() == nil:
		cause = bodyProblem(broken)
	case s.progress.isIdle.Load():
		cause = idleUpstream(s.progress.idle)
	default:
		return n, err
	}
	s.response.Trailer = http.Header{}
	problem.SetGRPCStatus(s.response.Trailer, cause)
	return n, io.EOF
}

func idleUpstream(timeout time.Duration) *problem.Problem {
	return problem.New("upstream-timeout", http.StatusGatewayTimeout, "Upstream timeout",
		fmt.Sprintf("The upstream sent nothing within the route's idle_timeout (%v)", timeout))
}
