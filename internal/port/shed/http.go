package shed

import (
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/problem"
)

// A Kind classifies a request for a Gate.
type Kind struct {
	Entry    Entry
	Priority Priority
}

// Handler passes admitted requests to h. Others get a 503 urn:noria:problem:overloaded with
// Retry-After. kind runs before the body is read.
func Handler(g *Gate, kind func(r *http.Request) Kind, h http.Handler) http.Handler {
	if g == nil {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		k := kind(r)
		if !g.addCall(k.Entry, k.Priority) {
			writeRejection(w, r, "the node has reached its limit of in-flight requests (--max-calls)")
			return
		}
		if !g.admit(r.Context(), k.Entry, k.Priority) {
			writeRejection(w, r, "the node is shedding load")
			return
		}
		defer g.Leave()
		h.ServeHTTP(w, r)
	})
}

// writeRejection jitters Retry-After to spread out retries.
func writeRejection(w http.ResponseWriter, r *http.Request, reason string) {
	detail := "Overloaded: " + reason + ". No tokens were consumed"
	problem.New("overloaded", http.StatusServiceUnavailable, "Node overloaded", detail).
		RetryIn(time.Duration(1+rand.IntN(2))*time.Second).Write(w, r)
}
