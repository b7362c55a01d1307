package api

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit/capability"
)

// NewAdmin returns the admin handler for l's node:
//
//	/healthz       200 while the process responds
//	/readyz        200 once the node has joined and serves, else 503; the body explains, and notes degraded mode
//	/readyz?strict also 503 in degraded mode or if API keys cannot be verified
//	/status        cluster.Status as JSON
//	/debug/pprof/  profiles
//
// The caller may register more paths. Do not expose the handler publicly.
func NewAdmin(l capability.Limiter) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { writeLine(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) { writeReadyz(w, l.Status(), r.URL.Query().Has("strict")) })
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { writeStatus(w, l.Status()) })
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	return mux
}

// writeReadyz reports a node without a quorum as ready, because it still applies each limit's
// fallback rule (on_lost). Otherwise a cluster-wide quorum loss would leave the load balancer
// without backends. Load balancers that fail open should use "strict".
func writeReadyz(w http.ResponseWriter, s cluster.Status, strict bool) {
	// s.Ledger is the state of the replicated overrides and API keys.
	trouble := cmp.Or(s.Trouble(), s.Impaired, s.Ledger.Untrusted)
	if !s.Ready || strict && trouble != "" {
		why := cluster.ErrNotReady.Error()
		switch {
		case s.Ready, s.Joining && s.Outage > time.Second: // a join usually takes less
			why = trouble
		case len(s.Problems) > 0:
			why = strings.Join(s.Problems, "\n")
		case len(s.Members) == 0:
			why = cmp.Or(s.JoinError, why)
		case s.Role == cluster.RoleGateway && !s.HasHolder():
			why = "this gateway has not discovered a holder"
		case s.Impaired != "":
			why = s.Impaired
		default:
			why = "the node is leaving, or has not converged with the cluster yet"
		}
		w.Header().Set("Retry-After", "1")
		writeLine(w, http.StatusServiceUnavailable, fmt.Sprintf("not ready: %s: %s", s.Node, why))
		return
	}
	line := fmt.Sprintf("ready: %s, one of %d in %s", s.Node, len(s.Members), s.Label)
	if trouble != "" {
		line += "; degraded: " + trouble
	}
	writeLine(w, http.StatusOK, line)
}

func writeStatus(w http.ResponseWriter, s cluster.Status) {
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil { // cannot fail: s has only strings and numbers
		writeLine(w, http.StatusInternalServerError, err.Error())
		return
	}
	w.Header().Set("Cache-Control", "no-store")
	writeJSON(w, http.StatusOK, append(b, '\n'))
}

func writeLine(w http.ResponseWriter, status int, line string) {
	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, line) // the client disconnected
}
