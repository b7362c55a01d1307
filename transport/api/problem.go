package api

import (
	"net/http"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/unjudged"
)

// WriteProblem answers r with err, which is not nil, as an RFC 9457 problem. It returns the Failure that it sent. If
// that has Code Internal, it is the node's fault and the caller should log it.
func WriteProblem(w http.ResponseWriter, r *http.Request, err error) transport.Failure {
	p := problem.Of(err)
	p.Instance = clipText(r.URL.Path)
	p.Write(w, r)
	return transport.FailureOf(err)
}

// notJudged counts a request that is answered with err before l is asked. It returns err.
func notJudged(l Limiter, err error) error { return unjudged.Count(unjudged.CounterOf(l), err) }

// writeProblem answers r with err and logs it if it is the node's fault.
func (h *handler) writeProblem(w http.ResponseWriter, r *http.Request, err error) {
	if WriteProblem(w, r, err).Code == codes.Internal {
		h.log.ErrorContext(r.Context(), "cannot decide request", "err", err)
	}
}
