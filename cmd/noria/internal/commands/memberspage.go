package commands

import (
	"errors"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/ring"
)

const (
	// pathMembers lists all members, including the missing ones, by GET.
	pathMembers = "/members"

	// pathForget makes the fleet forget missing members, by POST.
	pathForget = "/members/forget"
)

// A membersAnswer is the answer to GET /members.
type membersAnswer struct {
	Node     ring.Member        `json:"node"`
	Deciding bool               `json:"deciding"` // false while too many members are missing, and always at a gateway
	Members  []cluster.Presence `json:"members"`
}

// A forgetRequest is the body of POST /members/forget.
type forgetRequest struct {
	Names []ring.Member `json:"names"`

	// Sure confirms that the members are dead although the node cannot verify it.
	Sure bool `json:"sure,omitempty"`
}

// A forgetAnswer is the answer to POST /members/forget. If Error is not empty, no member was forgotten.
type forgetAnswer struct {
	Forgotten []ring.Member `json:"forgotten,omitempty"`
	Error     string        `json:"error,omitempty"`

	// Unsure is set if the node cannot verify that the members are dead, so that a person has to confirm it.
	Unsure bool `json:"unsure,omitempty"`
}

const (
	forgetMost      = 1000      // names at a time
	maxForgetAnswer = 256 << 10 // bytes of a request
)

// serveMembers lists all members.
func (s *server) serveMembers(w http.ResponseWriter, _ *http.Request) {
	status := s.node.Status()
	writeAnswer(w, http.StatusOK, membersAnswer{Node: status.Node, Deciding: status.Deciding, Members: s.node.Presences()})
}

// serveForget makes the fleet forget missing members.
func (s *server) serveForget(w http.ResponseWriter, r *http.Request) {
	var q forgetRequest
	if err := readRequest(w, r, maxForgetAnswer, &q); err != nil || len(q.Names) == 0 || len(q.Names) > forgetMost {
		writeAnswer(w, http.StatusBadRequest, forgetAnswer{Error: "want a JSON object with names, 1 to 1000 members, and sure"})
		return
	}
	err := s.node.Forget(r.Context(), q.Names, q.Sure)
	switch {
	case err == nil:
		writeAnswer(w, http.StatusOK, forgetAnswer{Forgotten: q.Names})
	case errors.Is(err, cluster.ErrNotReady):
		writeAnswer(w, http.StatusServiceUnavailable, forgetAnswer{Error: err.Error()})
	case errors.Is(err, cluster.ErrNotMissing):
		writeAnswer(w, http.StatusNotFound, forgetAnswer{Error: err.Error()})
	default:
		writeAnswer(w, http.StatusConflict, forgetAnswer{Error: err.Error(), Unsure: errors.Is(err, cluster.ErrUnsure)})
	}
}
