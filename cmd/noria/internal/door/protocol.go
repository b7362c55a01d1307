// Package door serves the ports of a node. A port declares its Protocol and its routes, each with an Access and a Priority. The
// package applies the TLS and the tokens of the port's Lock, shedding, metrics, and the graceful end of connections.
package door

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

	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/reconnect"
	"github.com/noriahq/noria/transport/shed"
	"github.com/noriahq/noria/transport/traces"
)

// A Protocol declares what a port serves. It is an HTTP, a GRPC or a TCP.
type Protocol interface {
	// Open returns the door that serves the port behind the lock k. It returns an error if k cannot enforce a declared access.
	Open(k *Lock, h *Host) (Door, error)
}

// A Host has the parts of a node that apply to all its ports.
type Host struct {
	Gate     *shed.Gate
	Requests *metrics.Requests
	Traces   *traces.Sender // nil for none
	Asker    *reconnect.Asker
	Renews   bool // whether Asker asks HTTP clients to reconnect
	Streams  int  // maximum number of calls on one connection of gRPC
}

// HTTP declares an HTTP port.
type HTTP struct {
	Routes []Route

	// Server returns the server for the handler of all routes.
	Server func(http.Handler) *http.Server

	// KeepConns leaves connections alone: clients are not asked to reconnect, and the server's WriteTimeout applies to HTTP/1.1 too.
	KeepConns bool
}

// Open implements Protocol.
func (p HTTP) Open(k *Lock, h *Host) (Door, error) {
	routes, err := parseRoutes(p.Routes, k)
	if err != nil {
		return Door{}, err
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
	if h.Renews {
		h.Asker.HTTP(s)
	}
	return ForHTTP(api.BoundAnswers(s)), nil
}

// pathOf returns the path by which a route is found. An encoded slash separates no segments, as for the proxies that guard a path.
func pathOf(u *url.URL) string {
	if strings.Contains(strings.ToUpper(u.RawPath), "%2F") {
		return u.RawPath
	}
	return u.Path
}

// protect returns the handler of m behind its guards. A request passes the lock, the check of its origin, the gate, and the
// metrics, in this order.
func (h *Host) protect(m parsedRoute, k *Lock) http.Handler {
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
	if !m.AnySite {
		next = k.ownPages(m.Access, next)
	}
	return k.require(m.Access, next)
}

// serveMethod passes r to the handler of m if m takes its method, and answers 405 otherwise.
func (m *parsedRoute) serveMethod(w http.ResponseWriter, r *http.Request) {
	if m.takes(r.Method) {
		m.Handler.ServeHTTP(w, r)
		return
	}
	w.Header().Set("Allow", strings.Replace(m.Method, http.MethodGet, "GET, HEAD", 1))
	http.Error(w, http.StatusText(http.StatusMethodNotAllowed), http.StatusMethodNotAllowed)
}

// GRPC declares a gRPC port.
type GRPC struct {
	// Routes has a route for every method of the server, with the access Anyone or Caller. Anyone needs the method's full name.
	Routes []Route

	// Server returns the server, which must have the given options.
	Server func([]grpc.ServerOption) *grpc.Server
}

// Open implements Protocol.
func (p GRPC) Open(k *Lock, h *Host) (Door, error) {
	routes, err := parseRoutes(p.Routes, k)
	if err != nil {
		return Door{}, err
	}
	kind := func(method string) shed.Kind {
		if m := findRoute(routes, "", method); m != nil {
			return m.kind()
		}
		return shed.Kind{Entry: shed.GRPC, Priority: shed.Check}
	}
	options := slices.Concat(h.Traces.GRPC(), h.Requests.GRPC(), p.guards(k, h), shed.Options(h.Gate, kind))
	s := p.Server(append(options, grpc.MaxConcurrentStreams(uint32(h.Streams))))
	for service, info := range s.GetServiceInfo() {
		for _, method := range info.Methods {
			name := "/" + service + "/" + method.Name
			if m := findRoute(routes, "", name); m == nil || m.Access != Anyone && m.Access != Caller {
				s.Stop()
				return Door{}, fmt.Errorf("method %s has no route with the access Anyone or Caller", name)
			}
		}
	}
	return forGRPC(s), nil
}

// guards returns the options that add the TLS and the tokens of k to a server.
func (p GRPC) guards(k *Lock, h *Host) []grpc.ServerOption {
	creds := insecure.NewCredentials()
	if k.Pair != nil {
		creds = k.Clients.Credentials(credentials.NewTLS(k.tlsConfig()))
	}
	options := []grpc.ServerOption{grpc.Creds(h.Asker.Credentials(creds))}
	if !k.knowsCallers() {
		return options
	}
	var open []string
	for _, r := range p.Routes {
		if r.Access == Anyone {
			open = append(open, r.Path)
		}
	}
	return append(options, k.guard("grpc").ServerOptions(open...)...)
}

// TCP declares a port for callers of the API with a protocol of its own. Its server must apply the Guard.
type TCP func(Guard) Door

// A Guard has the checks that the server of a TCP port applies itself.
type Guard struct {
	// Greet does the TLS handshake of a new connection, and reports whether the client has a valid certificate. It is nil
	// without TLS.
	Greet func(net.Conn) (c net.Conn, admitted bool, err error)

	// Tokens and Admins have the tokens of which a client must show one, unless Greet has admitted it. If both are nil, the
	// client needs none.
	Tokens, Admins *bearer.Tokens

	// Gate must admit each request.
	Gate *shed.Gate
}

// Open implements Protocol.
func (p TCP) Open(k *Lock, h *Host) (Door, error) {
	if err := k.check("TCP", Caller); err != nil {
		return Door{}, err
	}
	g := Guard{Gate: h.Gate}
	if k.knowsCallers() {
		g.Tokens, g.Admins = k.Tokens, k.Admins
	}
	if k.Pair != nil {
		config := k.tlsConfig()
		g.Greet = func(raw net.Conn) (net.Conn, bool, error) {
			c := tls.Server(raw, config)
			if err := c.HandshakeContext(context.Background()); err != nil {
				return nil, false, err
			}
			return k.Clients.Conn(c), len(c.ConnectionState().VerifiedChains) > 0, nil
		}
	}
	return p(g), nil
}
