package shed

import (
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/noriahq/noria/transport/internal/problem"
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
			writeRefusal(w, r, "the node has reached its limit of in-flight requests (--max-calls)")
			return
		}
		if !g.admit(r.Context(), k.Entry, k.Priority) {
			writeRefusal(w, r, "the node is shedding load")
			return
		}
		defer g.Leave()
		h.ServeHTTP(w, r)
	})
}

// writeRefusal answers that r is shed for the given reason. Retry-After varies, so that clients do not all come back at once.
func writeRefusal(w http.ResponseWriter, r *http.Request, reason string) {
	detail := "Overloaded: " + reason + ". No tokens were consumed"
	problem.New("overloaded", http.StatusServiceUnavailable, "Node overloaded", detail).
		RetryIn(time.Duration(1+rand.IntN(2))*time.Second).Write(w, r)
}
