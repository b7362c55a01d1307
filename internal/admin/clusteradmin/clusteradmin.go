// Package clusteradmin serves the admin routes for a cluster's members and ring. A service that embeds a node uses
// transport/noria/noriaadmin instead, which adds authentication and the console.
package clusteradmin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/problem"
)

const (
	maxForgetNames = 1000
	maxRequest     = 256 << 10 // bytes
)

// New returns an unauthenticated handler for GET /members, POST /members/forget, POST
// /state/begin-anew and GET /ring.
func New(node *cluster.Node) http.Handler {
	h, mux := handler{node}, http.NewServeMux()
	mux.HandleFunc("GET /members", h.serveMembers)
	mux.HandleFunc("POST /members/forget", h.serveForget)
	mux.HandleFunc("POST /state/begin-anew", h.serveBeginAnew)
	mux.HandleFunc("GET /ring", h.serveRing)
	return mux
}

type handler struct{ node *cluster.Node }

func (h handler) serveMembers(w http.ResponseWriter, _ *http.Request) {
	status := h.node.Status()
	writeJSON(w, http.StatusOK, MembersAnswer{Node: status.Node, Deciding: status.Deciding, Members: h.node.Presences()})
}

// serveForget removes missing members from the cluster.
func (h handler) serveForget(w http.ResponseWriter, r *http.Request) {
	var q ForgetRequest
	if err := readRequest(w, r, &q); err != nil || len(q.Names) == 0 || len(q.Names) > maxForgetNames {
		writeJSON(w, http.StatusBadRequest,
			ForgetAnswer{Error: "expected a JSON object with the fields names (1 to 1000 members) and sure"})
		return
	}
	err := h.node.Forget(r.Context(), q.Names, q.Sure)
	switch {
	case err == nil:
		writeJSON(w, http.StatusOK, ForgetAnswer{Forgotten: q.Names})
	case errors.Is(err, cluster.ErrNotReady):
		writeJSON(w, http.StatusServiceUnavailable, ForgetAnswer{Error: err.Error()})
	case errors.Is(err, cluster.ErrNotMissing):
		writeJSON(w, http.StatusNotFound, ForgetAnswer{Error: err.Error()})
	default:
		writeJSON(w, http.StatusConflict, ForgetAnswer{Error: err.Error(), Unsure: errors.Is(err, cluster.ErrUnsure)})
	}
}

// serveBeginAnew accepts the loss of the spend that missing members held.
func (h handler) serveBeginAnew(w http.ResponseWriter, r *http.Request) {
	var q AnewRequest
	a, status := AnewAnswer{Node: h.node.Status().Node}, http.StatusOK
	err := readRequest(w, r, &q)
	if err != nil || !q.Sure {
		a.Error, status = `expected the JSON object {"sure": true}`, http.StatusBadRequest
	} else if a.Partitions, err = h.node.BeginAnew(r.Context()); err != nil {
		a.Error, status = err.Error(), http.StatusServiceUnavailable
	}
	writeJSON(w, status, a)
}

func (h handler) serveRing(w http.ResponseWriter, r *http.Request) {
	a, err := h.ring(r.URL.Query()["key"])
	if err != nil {
		p := problem.Of(err)
		p.Instance = r.URL.Path
		p.Write(w, r)
		return
	}
	writeJSON(w, http.StatusOK, a)
}

// ring returns this node's view of the partition distribution and the keys' locations.
func (h handler) ring(keys []string) (RingAnswer, error) {
	if len(keys) > MaxRingKeys {
		return RingAnswer{}, fmt.Errorf("%w: %d keys, expected at most %d", bucket.ErrKey, len(keys), MaxRingKeys)
	}
	s := h.node.Status()
	a := RingAnswer{Node: s.Node, Epoch: s.Epoch, Ring: s.Ring}
	for _, m := range s.Members {
		a.Members = append(a.Members, Share{ID: m.ID, Partitions: m.Partitions})
	}
	for _, k := range keys {
		if k == "" || len(k) > bucket.MaxKey {
			return RingAnswer{}, fmt.Errorf("%w: key has %d bytes, expected 1 to %d", bucket.ErrKey, len(k), bucket.MaxKey)
		}
		at, err := h.node.Locate(k)
		if err != nil {
			return RingAnswer{}, err
		}
		place := Place{Key: k, Partition: at.Partition, Target: at.Target, Holder: at.Holder, Heir: at.Heir, Term: at.Term}
		if shown := keyparts.Show(k); shown != k {
			place.Shown = shown
		}
		a.Keys = append(a.Keys, place)
	}
	return a, nil
}

func readRequest(w http.ResponseWriter, r *http.Request, q any) error {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequest))
	in.DisallowUnknownFields()
	return in.Decode(q)
}

func writeJSON(w http.ResponseWriter, status int, a any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(a) // the client disconnected
}
