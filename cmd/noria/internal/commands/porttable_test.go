package commands

import (
	"cmp"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/server"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/peerpb"
	"github.com/noriahq/noria/transport/redis"
	"github.com/noriahq/noria/transport/rls"
)

// In every auth mode, each route serves exactly the callers that security.md lists. A new route
// needs a row there.
func TestPortTable(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	rows := portRows(t)
	files := newAuthFixture(t)
	upstream := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer upstream.Close()
	rules, _ := writeRulesDir(t, rlsRules)
	if err := pprof.StartCPUProfile(io.Discard); err == nil { // otherwise /debug/pprof/profile would run for a long time
		defer pprof.StopCPUProfile()
	}
	used := map[string]bool{}
	for i, w := range files.modes() {
		t.Run(w.name, func(t *testing.T) {
			n := openNode(t, w, "--rls-config", rules, "--upstream", upstream.URL, "--redis", "127.0.0.1:0")
			for _, r := range n.routes(t) {
				name := r.port + " " + r.name
				if withMethod := r.port + " " + r.method + " " + r.name; rows[withMethod] != nil { // the methods of a path differ in access
					name = withMethod
				}
				row, ok := rows[name]
				if !ok {
					t.Errorf("the table of security.md has no %s in a row of --%s", r.name, r.port)
					continue
				}
				used[name] = true
				for _, c := range files.callers {
					if w.tls == "" && c.cert != nil {
						continue // no caller has such credentials
					}
					if got, want := n.accepts(t, r, c), w.admits(t, row[i], r.port, c); got != want {
						t.Errorf("%s: a caller with %s is accepted: %v; security.md says %q, which is %v", name, c.name, got, row[i], want)
					}
				}
			}
		})
	}
	for name := range maps.Keys(rows) {
		if !used[name] {
			t.Errorf("security.md has a row for --%s, which no node has", name)
		}
	}
}

// portRows returns the table's cells by port and route, in the order of authFixture.modes.
func portRows(t *testing.T) map[string][]string {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/reference/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, ok := strings.Cut(string(page), "\n| port | routes, methods |")
	if !ok {
		t.Fatal("security.md has no table of ports")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	rows, port := map[string][]string{}, ""
	for _, line := range strings.Split(table, "\n")[2:] {
		cells := strings.Split(strings.Trim(line, "|"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		if len(cells) != 3+5 {
			t.Fatalf("%d cells in %s", len(cells), line)
		}
		if cells[0] != "" {
			port = strings.Trim(cells[0], "`-")
		}
		for _, route := range regexp.MustCompile("`[^`]+`").FindAllString(cells[1], -1) {
			name := port + " " + strings.Trim(route, "`")
			if rows[name] != nil {
				t.Errorf("security.md has two rows for --%s", name)
			}
			rows[name] = cells[3:]
		}
	}
	return rows
}

type portRoute struct {
	port   string // the flag of its address
	name   string // name in the table
	method string // HTTP method; "" for gRPC
	target string // request target
	stream bool   // whether it is a gRPC stream
}

func (n *testNode) routes(t *testing.T) []portRoute {
	t.Helper()
	var all []portRoute
	for id, one := range settings.PortTable() {
		if n.Protocols()[id] == nil {
			if one.Name != "peer" && one.Name != "gossip" { // see below
				t.Errorf("--%s declares no protocol", one.Name)
			}
			continue
		}
		switch p := n.Declared[one.Name].(type) {
		case listener.HTTP:
			all = append(all, httpRoutes(one.Name, p)...)
		case listener.GRPC:
			g := p.Server(nil)
			for service, info := range g.GetServiceInfo() {
				for _, m := range info.Methods {
					all = append(all, grpcRoute(one.Name, service, m.Name, m.IsClientStream || m.IsServerStream))
				}
			}
			g.Stop()
		default:
			if one.Name != "redis" { // see below
				t.Errorf("--%s is a %T: this test needs its commands and a client, to prove that it applies its guard", one.Name, p)
			}
		}
	}
	all = append(all, portRoute{port: "gossip", name: "UDP"})
	for _, m := range peerpb.Peer_ServiceDesc.Methods {
		all = append(all, grpcRoute("peer", peerpb.Peer_ServiceDesc.ServiceName, m.MethodName, false))
	}
	for _, s := range peerpb.Peer_ServiceDesc.Streams {
		all = append(all, grpcRoute("peer", peerpb.Peer_ServiceDesc.ServiceName, s.StreamName, true))
	}
	for _, command := range redis.Commands() {
		all = append(all, portRoute{port: "redis", name: command, target: command})
	}
	return all
}

// grpcRoute omits the service's package from the name, as the table does.
func grpcRoute(port, service, method string, stream bool) portRoute {
	short := service[strings.LastIndexByte(service, '.')+1:]
	return portRoute{port: port, name: short + "/" + method, target: "/" + service + "/" + method, stream: stream}
}

func httpRoutes(port string, p listener.HTTP) (all []portRoute) {
	for _, r := range p.Routes {
		path, method := strings.TrimSuffix(r.Path, "{$}"), cmp.Or(r.Method, http.MethodGet)
		switch {
		case path == "" && len(p.Routes) > 1: // the route for unknown paths
			continue
		case path == "":
			path = "/"
		case port == "api" && path != rls.HealthPath:
			method = http.MethodPost
		}
		name := path
		for _, many := range []string{"/debug/pprof/", "/console/static/"} {
			if strings.HasPrefix(path, many) {
				name = many + "*"
			}
		}
		all = append(all, portRoute{port: port, name: name, method: method, target: path + "?seconds=0.001"})
	}
	return all
}

// A testNode is a running node that can simulate remote clients.
type testNode struct {
	*server.Server
	mode    authMode
	remote  map[string]string           // remoteListener addresses, by port
	clients map[string]*http.Client     // by the credentials of their caller
	conns   map[string]*grpc.ClientConn // by port and credentials
}

// openNode runs a node until the test ends.
func openNode(t *testing.T, w authMode, args ...string) *testNode {
	t.Helper()
	s, err := parseSettings(t, w.config, nil, slices.Concat(withFreePorts("--name", "a", "--state", "off", "--members-dir", "off"), w.args, args)...)
	if err != nil {
		t.Fatal(err)
	}
	logs := newLineBuffer()
	log := slog.New(slog.NewTextHandler(logs, nil))
	srv, err := server.New(s, log)
	if err != nil {
		t.Fatal(err)
	}
	if w.remote {
		s.Listen[settings.PortAdmin] = "192.0.2.1:8082" // a non-loopback address changes which pages need a token
		guards, err := server.LoadGuards(s, log)
		if err != nil {
			t.Fatal(err)
		}
		srv.Guards.Admin.OpenToViewers = guards.Admin.OpenToViewers
	}
	if w.prepare != nil {
		w.prepare(srv)
	}
	n := &testNode{
		Server: srv, mode: w, remote: map[string]string{}, clients: map[string]*http.Client{}, conns: map[string]*grpc.ClientConn{},
	}
	ended := make(chan error, 1)
	go func() { ended <- srv.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Errorf("the node ended with %v", err)
		}
		if t.Failed() {
			t.Log(logs)
		}
	})
	select {
	case <-srv.Node.Ready():
	case err := <-ended:
		t.Fatalf("the node ended with %v: %s", err, logs)
	}
	for _, d := range append([]listener.Server{srv.Admin}, srv.Listeners...) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		n.remote[d.Name] = l.Addr().String()
		go func() { _ = d.Serve(remoteListener{l}) }() // ends with the node
	}
	return n
}

// A remoteListener's connections appear to come from another machine.
type remoteListener struct{ net.Listener }

func (l remoteListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return remoteConn{c}, nil
}

type remoteConn struct{ net.Conn }

func (remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1024} }
