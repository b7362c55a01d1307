package server

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/adminapi"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/admin/callers"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/metrics"
)

// adminTimeout allows for long profiles.
const adminTimeout = 5 * time.Minute

// adminPort declares --admin. A new route needs its handler, a row here, and a row in docs/reference/security.md.
func (s *Server) adminPort() (listener.Protocol, error) {
	const get, post = http.MethodGet, http.MethodPost
	route := func(method, path string, access listener.Access, h http.HandlerFunc) listener.Route {
		// never shed admin requests
		return listener.Route{Method: method, Path: path, Access: access, Priority: listener.Exempt, Handler: h}
	}
	node, members, console := api.NewAdmin(s.limiter).ServeHTTP, clusteradmin.New(s.Node).ServeHTTP, s.console.ServeHTTP
	var routes []listener.Route
	access := [...]listener.Access{callers.MayView: listener.Viewer, callers.MayRead: listener.Reader, callers.MayChange: listener.Writer}
	for _, r := range s.callers.Routes(s.adminSender, s.logAdminFault) {
		routes = append(routes, route(r.Method, r.Path, access[r.Needs], r.Handler))
	}
	return listener.HTTP{Server: s.PlainServer(adminTimeout), Routes: append(routes,
		route(get, "/healthz", listener.Anyone, node),
		route(get, "/readyz", listener.Anyone, node),
		route(get, "/status", listener.Viewer, node),
		route(get, "/metrics", listener.Viewer, metrics.Handler(s.Registry).ServeHTTP),
		route(get, "/ring", listener.Viewer, members),
		route(get, adminapi.PathMembers, listener.Viewer, members),
		route(post, adminapi.PathForget, listener.Operator, members),
		route(post, adminapi.PathBeginAnew, listener.Operator, members),
		route(post, adminapi.PathKeys, listener.Admin, s.serveKeys),

		route(get, "/{$}", listener.Viewer, http.RedirectHandler("console", http.StatusFound).ServeHTTP),
		// triggers the browser's login prompt
		route(get, "/login", listener.AdminOrReadOnly, http.RedirectHandler("/console", http.StatusSeeOther).ServeHTTP),
		route(get, "/console", listener.Viewer, console),
		route(get, "/console/{$}", listener.Viewer, console),
		route(get, "/console/static/{name}", listener.Viewer, console),
		route(get, "/console/state", listener.Viewer, console),
		route(get, "/console/live", listener.Viewer, console),
		route(post, "/console/key", listener.Viewer, console), // these two also call Guard.SeesKeys
		route(post, "/console/check", listener.Tester, console),

		route("", "/debug/pprof/cmdline", listener.Viewer, node),
		route("", "/debug/pprof/profile", listener.Viewer, node),
		route("", "/debug/pprof/symbol", listener.Viewer, node),
		route("", "/debug/pprof/trace", listener.Viewer, node),
		route("", "/debug/pprof/", listener.Viewer, node),
		route("", "", listener.Viewer, node), // 404, or a redirect to a clean path
	)}, nil
}

func (s *Server) logAdminFault(r *http.Request, err error) {
	s.log.Error("admin request failed", "node", s.Settings.Name, "path", r.URL.Path, "err", err)
}

func (s *Server) adminSender(r *http.Request) callers.Sender {
	k := &s.Guards.Admin
	return callers.Sender{Name: listener.SenderName(r), Reads: k.SeesKeys(r), Changes: k.MayChange(r), WhyNot: k.WhyNot(r)}
}

// readRequest decodes a bounded JSON body and rejects unknown fields.
func readRequest(w http.ResponseWriter, r *http.Request, maxBytes int64, q any) error {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBytes))
	in.DisallowUnknownFields()
	return in.Decode(q)
}

func writeJSON(w http.ResponseWriter, status int, a any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(a) // the client disconnected
}
