// Package listener serves a node's ports. A port declares its Protocol and routes, each with an Access
// and a Priority. The package adds TLS, authentication, load shedding, metrics and graceful
// shutdown.
package listener

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cmd/noria/internal/traces"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/reconnect"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/metrics"
)

// A Protocol declares what a port serves: HTTP, GRPC or TCP.
type Protocol interface {
	// Open returns the port's server. It fails if k cannot enforce a declared Access.
	Open(k *Guard, h *Host) (Server, error)
}

// A Host holds what all ports of a node share.
type Host struct {
	Gate        *shed.Gate
	Requests    *metrics.Requests
	Traces      *traces.Sender // nil for none
	Reconnector *reconnect.Asker
	Reconnects  bool // whether HTTP clients are told to reconnect
	Streams     int  // concurrent calls per gRPC connection
}

// HTTP declares an HTTP port.
type HTTP struct {
	Routes []Route

	// Server builds the http.Server around the router.
	Server func(http.Handler) *http.Server

	// KeepConns disables reconnect requests, and keeps the server's WriteTimeout for HTTP/1.1.
	KeepConns bool
}

// Open implements Protocol.
func (p HTTP) Open(k *Guard, h *Host) (Server, error) {
	routes, err := parseRoutes(p.Routes, k)
	if err != nil {
		return Server{}, err
	}
	for i := range routes {
		routes[i].Handler = h.protect(routes[i], k)
	}
	s := p.Server(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := findRoute(routes, r.Method, pathOf(r.URL)); m != nil {
			m.Handler.ServeHTTP(w, r)
			return
		}
		http.NotFound(w, r)
	}))
	if k.Pair != nil {
		s.TLSConfig = k.tlsConfig()
		k.Clients.HTTP(s)
	}
	if p.KeepConns {
		return ForHTTP(s), nil
	}
	if h.Reconnects {
		h.Reconnector.HTTP(s)
	}
	return ForHTTP(api.BoundAnswers(s)), nil
}

// pathOf returns the routing path. As in proxies, an encoded slash is not a separator.
func pathOf(u *url.URL) string {
	if strings.Contains(strings.ToUpper(u.RawPath), "%2F") {
		return u.RawPath
	}
	return u.Path
}

// protect wraps m in authentication, the origin check, load shedding and metrics, in that order.
func (h *Host) protect(m parsedRoute, k *Guard) http.Handler {
	next := m.Handler
	if m.Method != "" {
		next = http.HandlerFunc(m.serveMethod)
	}
	if m.Priority != Exempt {
		name, kind := m.Entry.String(), m.kind()
		if m.Entry == shed.RLS {
			name = shed.API.String() // metrics count /json as a part of the API
		}
		next = shed.Handler(h.Gate, func(*http.Request) shed.Kind { return kind }, h.Traces.HTTP(name, h.Requests.HTTP(name, next)))
	}
	if !m.AnyOrigin {
		next = k.sameOrigin(m.Access, next)
	}
	return k.require(m.Access, next)
}

func (m *parsedRoute) serveMethod(w http.ResponseWriter, r *http.Request) {
	if m.allowsMethod(r.Method) {
		m.Handler.ServeHTTP(w, r)
		return
	}
	w.Header().Set("Allow", strings.Replace(m.Method, http.MethodGet, "GET, HEAD", 1))
	http.Error(w, http.StatusText(http.StatusMethodNotAllowed), http.StatusMethodNotAllowed)
}

// GRPC declares a gRPC port.
type GRPC struct {
	// Routes must cover every method with Anyone or Caller. Anyone requires a full method name.
	Routes []Route

	// Server returns the server, which must have the given options.
	Server func([]grpc.ServerOption) *grpc.Server
}

// Open implements Protocol.
func (p GRPC) Open(k *Guard, h *Host) (Server, error) {
	routes, err := parseRoutes(p.Routes, k)
	if err != nil {
		return Server{}, err
	}
	kind := func(method string) shed.Kind {
		if m := findRoute(routes, "", method); m != nil {
			return m.kind()
		}
		return shed.Kind{Entry: shed.GRPC, Priority: shed.Check}
	}
	options := slices.Concat(h.Traces.GRPC(), h.Requests.GRPC(), p.authOptions(k, h), shed.Options(h.Gate, kind))
	s := p.Server(append(options, grpc.MaxConcurrentStreams(uint32(h.Streams))))
	for service, info := range s.GetServiceInfo() {
		for _, method := range info.Methods {
			name := "/" + service + "/" + method.Name
			if m := findRoute(routes, "", name); m == nil || m.Access != Anyone && m.Access != Caller {
				s.Stop()
				return Server{}, fmt.Errorf("method %s has no route with the access Anyone or Caller", name)
			}
		}
	}
	return forGRPC(s), nil
}

func (p GRPC) authOptions(k *Guard, h *Host) []grpc.ServerOption {
	creds := insecure.NewCredentials()
	if k.Pair != nil {
		creds = k.Clients.Credentials(credentials.NewTLS(k.tlsConfig()))
	}
	options := []grpc.ServerOption{grpc.Creds(h.Reconnector.Credentials(creds))}
	if !k.requiresCredentials() {
		return options
	}
	var open []string
	for _, r := range p.Routes {
		if r.Access == Anyone {
			open = append(open, r.Path)
		}
	}
	return append(options, k.bearerGuard("grpc").ServerOptions(open...)...)
}

// TCP declares an API port with a custom protocol. Its server must apply the TCPGuard.
type TCP func(TCPGuard) Server

// A TCPGuard holds the checks that a TCP server applies itself.
type TCPGuard struct {
	// Handshake performs TLS and reports whether the client certificate is valid. It is nil without TLS.
	Handshake func(net.Conn) (c net.Conn, admitted bool, err error)

	// A client without a valid certificate needs one of these tokens, unless both are nil.
	Tokens, Admins *bearer.Tokens

	// Gate must admit each request.
	Gate *shed.Gate
}

// Open implements Protocol.
func (p TCP) Open(k *Guard, h *Host) (Server, error) {
	if err := k.check("TCP", Caller); err != nil {
		return Server{}, err
	}
	g := TCPGuard{Gate: h.Gate}
	if k.requiresCredentials() {
		g.Tokens, g.Admins = k.Tokens, k.Admins
	}
	if k.Pair != nil {
		config := k.tlsConfig()
		g.Handshake = func(raw net.Conn) (net.Conn, bool, error) {
			c := tls.Server(raw, config)
			if err := c.HandshakeContext(context.Background()); err != nil {
				return nil, false, err
			}
			return k.Clients.Conn(c), len(c.ConnectionState().VerifiedChains) > 0, nil
		}
	}
	return p(g), nil
}
