package server

import (
	"errors"
	"net/http"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
)

const (
	forgetMost      = 1000      // names at a time
	maxForgetAnswer = 256 << 10 // bytes of a request
)

// serveMembers lists all members.
func (s *Server) serveMembers(w http.ResponseWriter, _ *http.Request) {
	status := s.Node.Status()
	writeAnswer(w, http.StatusOK, adminapi.MembersAnswer{Node: status.Node, Deciding: status.Deciding, Members: s.Node.Presences()})
}

// serveForget makes the fleet forget missing members.
func (s *Server) serveForget(w http.ResponseWriter, r *http.Request) {
	var q adminapi.ForgetRequest
	if err := readRequest(w, r, maxForgetAnswer, &q); err != nil || len(q.Names) == 0 || len(q.Names) > forgetMost {
		writeAnswer(w, http.StatusBadRequest, adminapi.ForgetAnswer{Error: "expected a JSON object with the fields names (1 to 1000 members) and sure"})
		return
	}
	err := s.Node.Forget(r.Context(), q.Names, q.Sure)
	switch {
	case err == nil:
		writeAnswer(w, http.StatusOK, adminapi.ForgetAnswer{Forgotten: q.Names})
	case errors.Is(err, cluster.ErrNotReady):
		writeAnswer(w, http.StatusServiceUnavailable, adminapi.ForgetAnswer{Error: err.Error()})
	case errors.Is(err, cluster.ErrNotMissing):
		writeAnswer(w, http.StatusNotFound, adminapi.ForgetAnswer{Error: err.Error()})
	default:
		writeAnswer(w, http.StatusConflict, adminapi.ForgetAnswer{Error: err.Error(), Unsure: errors.Is(err, cluster.ErrUnsure)})
	}
}

// serveBeginAnew makes the fleet give up the spending that missing members had.
func (s *Server) serveBeginAnew(w http.ResponseWriter, r *http.Request) {
	var q adminapi.AnewRequest
	a, status := adminapi.AnewAnswer{Node: s.Node.Status().Node}, http.StatusOK
	err := readRequest(w, r, maxForgetAnswer, &q)
	if err != nil || !q.Sure {
		a.Error, status = `expected the JSON object {"sure": true}`, http.StatusBadRequest
	} else if a.Partitions, err = s.Node.BeginAnew(r.Context()); err != nil {
		a.Error, status = err.Error(), http.StatusServiceUnavailable
	}
	writeAnswer(w, status, a)
}
