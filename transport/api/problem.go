package api

import (
	"net/http"

	"google.golang.org/grpc/codes"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
)

// WriteProblem writes the non-nil err as an RFC 9457 problem and returns its Failure. The caller
// should log failures with Code Internal.
func WriteProblem(w http.ResponseWriter, r *http.Request, err error) failure.Failure {
	p := problem.Of(err)
	p.Instance = clipText(r.URL.Path)
	p.Write(w, r)
	return failure.Of(err)
}

// writeProblem also logs internal errors.
func (h *handler) writeProblem(w http.ResponseWriter, r *http.Request, err error) {
	if WriteProblem(w, r, err).Code == codes.Internal {
		h.log.ErrorContext(r.Context(), "cannot decide request", "err", err)
	}
}
