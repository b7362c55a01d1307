// Package noriaadmin serves the health, admin API and console of an embedded node on a service's own mux:
//
//	admin, err := noriaadmin.New(fleet, noriaadmin.Config{Token: token})
//	mux.Handle("/noria/", http.StripPrefix("/noria", admin))
//
// This package is for applications.
//
// Open /noria/ in a browser, with any user name and the token as the password. The noria command
// reads the token from a file with the line "admin TOKEN":
//
//	noria status --admin orders:8080/noria --token-file tokens
//	noria limits reset login --for key.1=ann --for key.2=192.0.2.1 --admin orders:8080/noria --token-file tokens
//
// The commands health, members, ring, state, top and events work too. For the usage, overrides and
// API keys of a policy file, see Rules.Admin of package rules.
//
// It is a separate package so that other services do not link the console.
package noriaadmin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admin/admintoken"
	"github.com/noriahq/noria/internal/admin/clusteradmin"
	"github.com/noriahq/noria/internal/admin/console"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/transport/noria"
)

// ErrConfig is wrapped by the errors of New.
var ErrConfig = errors.New("noriaadmin configuration")

// Config configures New.
type Config struct {
	// Token grants access to all routes, as a bearer token or as the password of HTTP Basic. It is
	// a random value of 16 to 512 letters, digits and -._~+/= characters; surrounding white space
	// is ignored. It is sent with each request, so use HTTPS or a private port, and never the
	// cluster's secret. Default: none, and only /healthz and /readyz are served.
	Token string

	// Logger records resets and test checks. Default: slog.Default().
	Logger *slog.Logger
}

// New returns a handler for the paths of a node's admin port. To mount it under a prefix, use
// http.StripPrefix. It works in every state of fleet; routes that need the cluster respond with 503
// until it has joined. Console streams end when their http.Server shuts down.
//
//	GET /healthz, /readyz   200, because a Fleet always serves checks; no token
//	GET /readyz?strict      503 while Fleet.Health has problems, for alerts; no token, and no details
//	GET /health             Fleet.Health as JSON
func New(fleet *noria.Fleet, c Config) (http.Handler, error) {
	if fleet == nil {
		return nil, fmt.Errorf("%w: the Fleet is nil; expected the result of noria.Start", ErrConfig)
	}
	token, err := admintoken.Parse(c.Token)
	if err != nil && token != "" {
		return nil, fmt.Errorf("%w: Token %w", ErrConfig, err)
	}
	private, err := privateRoutes(fleet, cmp.Or(c.Logger, slog.Default()))
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		writeReady(w, fleet.Health(), r.URL.Query().Has("strict"))
	})
	if token == "" {
		mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
			problem.Of(fmt.Errorf("%w: the admin API is disabled: set noriaadmin.Config.Token", failure.ErrForbidden)).Write(w, r)
		})
	} else {
		mux.Handle("/", admintoken.Require(token, private))
	}
	return admintoken.Rooted(mux), nil
}

// privateRoutes returns the routes that require the token.
func privateRoutes(fleet *noria.Fleet, log *slog.Logger) (http.Handler, error) {
	mux, node := http.NewServeMux(), fleet.Node()
	mux.HandleFunc("GET /health", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, fleet.Health()) })
	if node == nil {
		mux.HandleFunc("/", problem.Of(fmt.Errorf("%w: %s", cluster.ErrNotReady, strings.Join(fleet.Health().Problems, "; "))).Write)
		return mux, nil
	}
	page, err := console.New(console.Config{Node: node, Admin: func(*http.Request) bool { return true }, Logger: log})
	if err != nil {
		return nil, err
	}
	members := clusteradmin.New(node)
	for _, route := range []string{"/members", "/members/forget", "/state/begin-anew", "/ring"} {
		mux.Handle(route, members)
	}
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, statusOf(fleet)) })
	mux.Handle("POST /limits/changes", resetter{fleet, log})
	mux.Handle("/console", page)
	mux.Handle("/console/", page)
	mux.Handle("/console/live", untilShutdown(page))
	mux.HandleFunc("GET /{$}", redirectToConsole)
	mux.HandleFunc("/", notServed)
	return mux, nil
}

// statusOf returns the status of fleet's node, with the problems of the Fleet.
func statusOf(fleet *noria.Fleet) cluster.Status {
	s, h := fleet.Node().Status(), fleet.Health()
	if h.Members > 0 { // h has them, with advice for an embedding service
		s.Problems, s.Warnings = nil, nil
	}
	s.Warnings = slices.DeleteFunc(s.Warnings, func(w string) bool { return w == s.JoinError }) // h has it, without advice about flags
	s.JoinError = ""
	s.Problems = append(slices.DeleteFunc(h.Problems, func(p string) bool { return p == s.Trouble() }), s.Problems...)
	return s
}

// writeReady summarizes h for anyone. It omits the problems, which name hosts.
func writeReady(w http.ResponseWriter, h noria.Health, strict bool) {
	const degraded = `degraded: run "noria status" for details`
	w.Header().Set("Cache-Control", "no-store")
	switch {
	case len(h.Problems) == 0:
		fmt.Fprintln(w, "ready")
	case strict:
		http.Error(w, "not ready; "+degraded, http.StatusServiceUnavailable)
	default:
		fmt.Fprintln(w, "ready; "+degraded)
	}
}

// redirectToConsole sends a relative location, because the handler does not know its prefix.
func redirectToConsole(w http.ResponseWriter, r *http.Request) {
	sent, _, _ := strings.Cut(r.RequestURI, "?")
	last := sent[strings.LastIndexByte(sent, '/')+1:] // some routers pass the prefix without its final slash
	w.Header().Set("Location", "./"+path.Join(last, "console"))
	w.WriteHeader(http.StatusFound)
}

func notServed(w http.ResponseWriter, r *http.Request) {
	fix := "If that path includes your prefix, mount the handler with http.StripPrefix"
	if strings.HasPrefix(r.URL.Path, "/limits/") || r.URL.Path == "/usage" || strings.HasPrefix(r.URL.Path, "/api-keys") {
		fix = "To look up or block a customer, call Middleware.Usage or Middleware.Block in your service. " +
			"For the limits of a policy file, use the prefix of Rules.Admin"
	}
	problem.NoRoute(fmt.Sprintf("An embedded node does not serve %s %.100q. %s", r.Method, r.URL.Path, fix)).Write(w, r)
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	_ = json.NewEncoder(w).Encode(v) // an error means that the client has disconnected
}
