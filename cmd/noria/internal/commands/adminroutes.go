package commands

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/metrics"
)

// profiling is the time limit of an answer on the admin port. A client may request a profile of some minutes.
const profiling = 5 * time.Minute

// adminPort declares --admin. A new route needs its handler, a row here, and a row in docs/reference/security.md.
func (s *server) adminPort() (Protocol, error) {
	const get, post = http.MethodGet, http.MethodPost
	route := func(method, path string, access Access, h http.HandlerFunc) Route {
		return Route{Method: method, Path: path, Access: access, Priority: Exempt, Handler: h} // an overloaded node still answers admins
	}
	node, console := api.NewAdmin(s.limiter).ServeHTTP, s.console.ServeHTTP
	return HTTP{Server: s.plainServer(profiling), Routes: []Route{
		route(get, "/healthz", Anyone, node),
		route(get, "/readyz", Anyone, node),
		route(get, "/status", Viewer, node),
		route(get, "/metrics", Viewer, metrics.Handler(s.registry).ServeHTTP),
		route(get, "/ring", Viewer, s.serveRing),
		route(get, pathMembers, Viewer, s.serveMembers),
		route(post, pathForget, Operator, s.serveForget),
		route(post, pathKeys, Admin, s.serveKeys),

		route(get, "/{$}", Viewer, http.RedirectHandler("console", http.StatusFound).ServeHTTP),
		route(get, "/login", Admin, http.RedirectHandler("/console", http.StatusSeeOther).ServeHTTP), // makes a browser ask for the token
		route(get, "/console", Viewer, console),
		route(get, "/console/{$}", Viewer, console),
		route(get, "/console/static/{name}", Viewer, console),
		route(get, "/console/state", Viewer, console),
		route(get, "/console/live", Viewer, console),
		route(post, "/console/key", Viewer, console), // for these two, the console also asks Lock.SeesKeys
		route(post, "/console/check", Viewer, console),

		route("", "/debug/pprof/cmdline", Viewer, node),
		route("", "/debug/pprof/profile", Viewer, node),
		route("", "/debug/pprof/symbol", Viewer, node),
		route("", "/debug/pprof/trace", Viewer, node),
		route("", "/debug/pprof/", Viewer, node),
		route("", "", Viewer, node), // answers 404, or redirects to a clean path
	}}, nil
}

// readRequest decodes the JSON in r's body into q. The body may have maxBytes, and no unknown fields.
func readRequest(w http.ResponseWriter, r *http.Request, maxBytes int64, q any) error {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBytes))
	in.DisallowUnknownFields()
	return in.Decode(q)
}

// writeAnswer answers with a as JSON.
func writeAnswer(w http.ResponseWriter, status int, a any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(a) // an error means that the client has disconnected
}
