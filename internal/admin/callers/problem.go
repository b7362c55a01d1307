package callers

import (
	"errors"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/problem"
)

// The ledger, whose errors are also mapped here, stores the replicated overrides and API keys.

// WriteProblem writes a Service or transport error as an RFC 9457 problem. It is for admins, and
// may name callers, nodes and files. For internal errors it omits details and returns true; the
// caller should log err.
func WriteProblem(w http.ResponseWriter, r *http.Request, err error) (isFault bool) {
	p := problemOf(err)
	p.Instance = r.URL.Path
	p.Write(w, r)
	return p.Status == http.StatusInternalServerError
}

func problemOf(err error) *problem.Problem {
	switch {
	case errors.Is(err, ErrRequest):
		return problem.BadRequest(err.Error())
	case errors.Is(err, ErrNotFound):
		return problem.New("no-such-entry", http.StatusNotFound, "Override, grant or API key not found", err.Error())
	case errors.Is(err, ErrConflict):
		return problem.New("change-conflict", http.StatusConflict, "The change conflicts with an earlier one", err.Error())
	case errors.Is(err, ledger.ErrFull):
		return problem.New("ledger-full", http.StatusInsufficientStorage, "The cluster has no capacity for the change", err.Error())
	case errors.Is(err, cluster.ErrNotSaved):
		return problem.New("not-saved", http.StatusInsufficientStorage, "The node cannot save the change", err.Error())
	}
	return problem.Of(err)
}
