package shed

import (
	"math/rand/v2"
	"net/http"
	"strconv"
)

// A Kind is the kind of a request for a Gate.
type Kind struct {
	Entry    Entry
	Priority Priority
}

// Handler returns a handler that passes the requests that g admits to h. It answers the others with 503, a problem of
// type urn:noria:problem:overloaded, and Retry-After. The function kind returns the Kind of a request before its body
// is read.
func Handler(g *Gate, kind func(r *http.Request) Kind, h http.Handler) http.Handler {
	if g == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k := kind(r)
		if !g.addCall(k.Entry, k.Priority) {
			writeRefusal(w, r, fullBody)
			return
		}
		if !g.admit(r.Context(), k.Entry, k.Priority) {
			writeRefusal(w, r, busyBody)
			return
		}
		defer g.Leave()
		h.ServeHTTP(w, r)
	})
}

// The bodies of refusals.
const (
	busyBody = `{"type":"urn:noria:problem:overloaded","title":"The node has too much to do","status":503,` +
		`"detail":"overloaded: the node has too much to do; nothing was taken, ask again a little later"}` + "\n"
	fullBody = `{"type":"urn:noria:problem:overloaded","title":"The node has too much to do","status":503,` +
		`"detail":"overloaded: as many calls are under way as the node's --max-calls allows; nothing was taken, ask again a little later"}` + "\n"
)

// writeRefusal answers r with body. Retry-After varies, so that clients do not all come back at once.
func writeRefusal(w http.ResponseWriter, r *http.Request, body string) {
	h := w.Header()
	h["Content-Type"] = []string{"application/problem+json"}
	h["Content-Length"] = []string{strconv.Itoa(len(body))}
	h["Cache-Control"] = []string{"no-store"}
	h["Retry-After"] = []string{strconv.Itoa(1 + rand.IntN(2))}
	w.WriteHeader(http.StatusServiceUnavailable)
	if r.Method != http.MethodHead {
		_, _ = w.Write([]byte(body)) // an error means that the client is gone
	}
}
