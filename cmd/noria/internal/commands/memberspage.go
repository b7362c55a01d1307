package commands

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"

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

// misled reports whether r comes from this machine but names another host, as a request does after DNS rebinding.
func misled(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err != nil || from.Addr().Unmap().IsLoopback() && !isHere(r.Host)
}

// withMembers returns next with the added routes /members and /members/forget. If there are admin's tokens, the guard of the
// admin port requires one for /members/forget.
func (s *server) withMembers(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", next)
	answer := func(w http.ResponseWriter, status int, a any) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(a) // an error means that the client has disconnected
	}
	mux.HandleFunc("GET "+pathMembers, func(w http.ResponseWriter, _ *http.Request) {
		status := s.node.Status()
		answer(w, http.StatusOK, membersAnswer{Node: status.Node, Deciding: status.Deciding, Members: s.node.Presences()})
	})
	mux.HandleFunc("POST "+pathForget, func(w http.ResponseWriter, r *http.Request) {
		var q forgetRequest
		in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxForgetAnswer))
		in.DisallowUnknownFields()
		if err := in.Decode(&q); err != nil || len(q.Names) == 0 || len(q.Names) > forgetMost {
			answer(w, http.StatusBadRequest, forgetAnswer{Error: "want a JSON object with names, 1 to 1000 members, and sure"})
			return
		}
		err := s.node.Forget(r.Context(), q.Names, q.Sure)
		switch {
		case err == nil:
			answer(w, http.StatusOK, forgetAnswer{Forgotten: q.Names})
		case errors.Is(err, cluster.ErrNotReady):
			answer(w, http.StatusServiceUnavailable, forgetAnswer{Error: err.Error()})
		case errors.Is(err, cluster.ErrNotMissing):
			answer(w, http.StatusNotFound, forgetAnswer{Error: err.Error()})
		default:
			answer(w, http.StatusConflict, forgetAnswer{Error: err.Error(), Unsure: errors.Is(err, cluster.ErrUnsure)})
		}
	})
	return mux
}
