package interop

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
)

// failurePolicy admits one request per hour and address, so that any later one at the app has bypassed it.
const failurePolicy = `
trusted_proxies: [127.0.0.0/8]
identities:
  keys: {file: %q}
  anonymous: allow
limits:
  ip: {key: client.ip, limit: 1/h}
  user: {key: header.X-User, limit: 1000/s}
  strict: {key: header.X-User, limit: 1000/s, on_lost: deny}
  queued: {key: header.X-User, limit: 1/25s queue 100}
  keyed: {key: identity.id, limit: 1000/s, on_lost: allow, when: '!identity.anonymous'} # so that keys are verified
routes:
  web: {limits: [ip, user, keyed]}
  strict: {path: /strict, limits: [strict]}
  queued: {path: /queued, limits: [queued]}
`

// testFailures checks that only an outage selects a recipe's fail-open branch. The proxy calls a
// node that holds no keys, so that the holder can fail while the node responds.
func (r proxyRecipe) testFailures(t *testing.T) {
	s := newProxyFixture(t, r)
	write(t, s.policy, fmt.Sprintf(failurePolicy, s.keys))
	s.fleet = harness.Start(t, 1, harness.Options{Gateways: 1, Args: []string{"--config", s.policy}})
	holder, node := s.fleet.Node("a"), s.fleet.Node("b")
	useRoute := func(name string, more ...string) {
		s.startProxy(node.Addr.API, node.Addr.API, node.Addr.API, append(more,
			"/v1/auth/web", "/v1/auth/"+name, "lua.noria web", "lua.noria "+name)...)
	}
	s.run("malformed requests", func(t *testing.T) {
		useRoute("web")
		s.testMalformed(t)
	})
	if r.failOpen {
		s.run("unknown route", func(*testing.T) {
			useRoute("unknown")
			s.wantRejected(s.do("GET", "/a", ""), 404, 503)
		})
		s.run("queued beyond the timeout", func(*testing.T) {
			useRoute("queued", "timeout 8s", "timeout 1s", "timeout server 8s", "timeout server 1s")
			s.testQueueTimeout()
		})
	}
	if r.failOpen && runtime.GOOS == "linux" {
		s.run("unreachable hosts", func(t *testing.T) {
			addr := unreachableAddr(t)
			s.startProxy(addr, addr, addr)
			s.wantOutage()
		})
	}
	s.run("undecided", func(*testing.T) {
		useRoute("strict")
		s.awaitStatus("/a", func(status int) bool { return status == 200 })
		holder.Pause()
		s.wantOutage(503)
	})
	s.run("no node", func(*testing.T) {
		useRoute("strict")
		holder.Signal(syscall.SIGKILL)
		node.Signal(syscall.SIGKILL)
		holder.Wait()
		node.Wait()
		for range 3 { // also after the proxy has marked the nodes as failed
			s.wantOutage(502, 503)
		}
	})
}

// testMalformed checks that no request bypasses an exhausted limit, or makes the proxy take the
// nodes for failed.
func (s *proxyFixture) testMalformed(t *testing.T) {
	s.awaitStatus("/a", func(status int) bool { return status == 429 })
	statuses := map[int]int{}
	for _, request := range malformedRequests() {
		before, status := s.seen.Load(), sendRaw(t, s.addr, request)
		statuses[status]++
		if reached := s.seen.Load() != before; reached || status == 502 || status == 503 {
			t.Errorf("%.150q (%d bytes): status %d, reached the app: %v; want a rejection", request, len(request), status, reached)
		}
		s.denied(fmt.Sprintf("after %.150q", request), s.do("GET", "/a", ""), "ip")
	}
	if t.Logf("statuses: %v", statuses); statuses[400] == 0 || statuses[429] == 0 {
		t.Error("the requests did not cause both 400 and 429")
	}
}

// testQueueTimeout checks that clients cannot cause an outage by waiting in a queue.
func (s *proxyFixture) testQueueTimeout() {
	var clients sync.WaitGroup
	var timedOut atomic.Bool
	for i := range 6 {
		clients.Go(func() {
			user := fmt.Sprint("X-User: ", i)
			s.do("GET", "/a", "", user) // takes the token
			start := time.Now()
			s.wantRejected(s.do("GET", "/a", "", user), 429, 503, 504) // a retry may find the queue taken
			if time.Since(start) >= time.Second {
				timedOut.Store(true)
			}
		})
	}
	clients.Wait()
	if !timedOut.Load() {
		s.t.Error("no request waited until the proxy's timeout")
	}
}

// wantOutage sends a request, which must pass unchanged if the recipe fails open, and otherwise get one of the statuses.
func (s *proxyFixture) wantOutage(statuses ...int) {
	s.t.Helper()
	r := s.do("POST", "/a?b=c", "hello")
	if !s.recipe.failOpen {
		s.wantRejected(r, statuses...)
	} else if r.status != 200 || r.body != "POST /a?b=c hello" || r.header.Get("X-App-Host") != "shop.example" ||
		r.header.Get("Retry-After") != "" {
		s.t.Errorf("%d %v %s, want the app's response to the unchanged request", r.status, r.header, r.body)
	}
}

func (s *proxyFixture) wantRejected(r reply, statuses ...int) {
	s.t.Helper()
	if !slices.Contains(statuses, r.status) {
		s.t.Errorf("%d %s, want one of %v", r.status, r.body, statuses)
	}
}

// awaitStatus requests path until done accepts the status.
func (s *proxyFixture) awaitStatus(path string, done func(status int) bool) {
	s.t.Helper()
	for deadline := time.Now().Add(hangTimeout); ; time.Sleep(20 * time.Millisecond) {
		r := s.do("GET", path, "")
		if done(r.status) {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s still gets %d %s after %v", path, r.status, r.body, hangTimeout)
		}
	}
}

// unreachableAddr returns an address at which connecting times out: Linux drops packets for a full accept queue.
func unreachableAddr(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	addr := netip.MustParseAddrPort(harness.FreeAddr(t))
	local := &syscall.SockaddrInet4{Addr: addr.Addr().As4(), Port: int(addr.Port())}
	if err := errors.Join(syscall.Bind(fd, local), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	filler, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { filler.Close() })
	return addr.String()
}

// sendRaw sends bytes that Go's client would refuse. It returns the final status, or 0 if the server only closes the connection.
func sendRaw(t *testing.T, addr, request string) int {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(hangTimeout))
	_, _ = io.WriteString(conn, request) // a server may respond before it has read everything
	for in := bufio.NewReader(conn); ; {
		res, err := http.ReadResponse(in, nil)
		if err != nil {
			return 0
		}
		if res.StatusCode != http.StatusContinue {
			conn.Close() // so that closing the body does not wait for it
			res.Body.Close()
			return res.StatusCode
		}
	}
}

// malformedRequests returns each unusual request line and header once, and then seeded combinations.
func malformedRequests() []string {
	lines, headers := unusualRequestLines(), unusualHeaders()
	var all []string
	add := func(line, header string) { all = append(all, line+"\r\nHost: shop.example\r\n"+header+"\r\n") }
	for _, line := range lines {
		add(line, "")
	}
	for _, header := range headers {
		add("GET /a HTTP/1.1", header)
	}
	for range 30 { // Noria rejects it while the proxy is still writing, so the outcome depends on a race
		add("GET /a HTTP/1.1", "X-User: "+strings.Repeat("a", 70_000)+"\r\n")
	}
	random := rand.New(rand.NewPCG(1, 1))
	for range 100 {
		add(lines[random.IntN(len(lines))], headers[random.IntN(len(headers))]+headers[random.IntN(len(headers))])
	}
	return all
}

func unusualRequestLines() []string {
	lines := []string{"GET /a HTTP/1.0", "GET /a HTTP/1.9"}
	for _, method := range []string{"HEAD", "OPTIONS", "TRACE", "PRI", "get", "G_T", strings.Repeat("A", 5000)} {
		lines = append(lines, method+" /a HTTP/1.1")
	}
	for _, target := range []string{
		"*", "a", "?a", "//", "//a", "/%", "/%zz", "/%00", "/%0d%0a", "/a?%zz", "/a?deny=true", "/a?deny=403;", "/a#b", "/a b", "/\x01",
		"/\x7f", "/\xff", `/\a`, "/{uri}", "/..", "/a/../b", "/a/%2e%2e/b", "/_noria", "/v1/status", "/../status",
		"http://shop.example", "http://shop.example/a", "http://shop.example?a", "http://[/a", "http:a", "http:/v1/status",
		"http:http://shop.example/a", "http:http://127.0.0.1/v1/status", "http:http://127.0.0.1/v1/auth/strict",
		"/" + strings.Repeat("a", 8000), "/" + strings.Repeat("a", 15000), "/a?" + strings.Repeat("a", 40000),
	} {
		lines = append(lines, "GET "+target+" HTTP/1.1")
	}
	return lines
}

// unusualHeaders returns header lines, each with its line ending.
func unusualHeaders() []string {
	var headers []string
	for _, line := range []string{
		"X-User:", "X User: a", "X-User : a", ": a", "X(User): a", "X-\xff: a", "X-User: a\r\n b", "X-User: \xff\xfe", "X-User: {uri}",
		"Host: other.example", "Expect: 100-continue", "Expect: nothing", "Content-Length: -1", "Content-Length: 0\r\nContent-Length: 1",
		"Transfer-Encoding: gzip", "Trailer: Content-Length", "Te: trailers", "Content-Type: application/grpc", "Content-Encoding: br",
		"Connection: Upgrade\r\nUpgrade: websocket", "Connection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings:",
		"Connection: X-Forwarded-For, X-Forwarded-Uri, X-Original-URI, X-Real-IP", "Origin: null\r\nAccess-Control-Request-Method: GET",
		"X-Forwarded-For: 192.0.2.1", "X-Forwarded-For: a\r\nX-Forwarded-For: b", "X-Real-IP: a\r\nX-Real-IP: b", "X-Forwarded-Uri: %",
		"X-Original-URI: %", "X-Original-Method: a\r\nX-Original-Method: b", "X-Forwarded-Host: a\r\nX-Forwarded-Host: b",
		"X-Noria-Token: a", "Authorization: Bearer a.b.c", "X-Api-Key: a\r\nX-Api-Key: b", "Range: bytes=9-1", "If-None-Match: *",
	} {
		headers = append(headers, line+"\r\n")
	}
	for c := range byte(0x20) {
		if c != '\n' {
			headers = append(headers, fmt.Sprintf("X-User: a%cb\r\n", c))
		}
	}
	headers = append(headers, "X-User: a\x7fb\r\n")
	// The sizes and counts surround the limits of HAProxy, nginx and Noria.
	for _, size := range []int{300, 5000, 8000, 14000, 14500, 15000, 15200, 16000, 33000, 40000, 200_000} {
		headers = append(headers, "X-User: "+strings.Repeat("a", size)+"\r\n")
	}
	for _, count := range []int{90, 93, 94, 95, 97, 99, 100, 900, 4000} {
		headers = append(headers, strings.Repeat("X-User:\r\n", count))
	}
	return append(headers, strings.Repeat("X-User: "+strings.Repeat("a", 7900)+"\r\n", 4), strings.Repeat("a:\r\n", 7500))
}
