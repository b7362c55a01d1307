package callers

import (
	"errors"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/transport/internal/problem"
)

// WriteProblem answers r with err, an error of a Service or of package transport, as an RFC 9457 problem. The answer is for
// admins: it may have names of callers, nodes and files. WriteProblem reports whether err is a fault of the node. The answer has no
// details then, and the caller should log err.
func WriteProblem(w http.ResponseWriter, r *http.Request, err error) (isFault bool) {
	p := problemOf(err)
	p.Instance = r.URL.Path
	p.Write(w, r)
	return p.Status == http.StatusInternalServerError
}

// problemOf returns the problem that err stands for.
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
