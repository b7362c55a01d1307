package differential

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/noriahq/noria/e2e/internal/bypass"
	"github.com/noriahq/noria/e2e/internal/harness"
)

// An entryPoint is the way in which requests reach Noria.
type entryPoint string

const (
	gateway entryPoint = "gateway"
	auth    entryPoint = "auth"
)

// An outcome is what became of a request.
type outcome struct {
	Status    int
	Charged   []string  // the limit of each charged bucket, sorted
	Identity  string    // what /v1/auth tells the proxy about the caller
	Forwarded forwarded // zero unless a gateway has forwarded the request

	// Remaining is the RateLimit header. It depends on earlier requests, so only the replay compares it.
	Remaining string
}

// forwarded is a request as the upstream has received it.
type forwarded struct {
	Route                      string // "" for a preflight, which gets no headers of its route
	Method, Target, Host, Body string
	Header, Trailer            http.Header
}

// A server is a noria process with its own upstream. It serves one request at a time.
type server struct {
	t     *testing.T
	entry entryPoint
	node  *harness.Node
	dir   string

	upstream string // "" for /v1/auth
	received atomic.Pointer[forwarded]

	policy  bypass.Policy
	reloads int
}

// startServer returns a server whose shadow limit is spent, so that responses name it whenever it is checked.
func startServer(t *testing.T, binary string, entry entryPoint) *server {
	s := &server{t: t, entry: entry, dir: t.TempDir()}
	if entry == gateway {
		upstream := httptest.NewServer(http.HandlerFunc(s.record))
		t.Cleanup(upstream.Close)
		s.upstream = upstream.URL
	}
	s.write("keys.yaml", bypass.KeyFile())
	s.writePolicy(bypass.GeneratedPolicy{Routes: []bypass.Route{{Name: "first", Path: "/", Limits: []string{shadowLimit}}}})
	args := []string{"--config", filepath.Join(s.dir, "noria.yaml"), "--shed-after", "0"} // shedding depends on the machine's load
	s.node = harness.Start(t, 1, harness.Options{Binary: binary, Args: args}).Node("a")
	s.send(request("GET /"))
	return s
}

// request returns a request for api.test with a method and target, and any header lines.
func request(line string, headers ...string) bypass.Request {
	method, target, _ := strings.Cut(line, " ")
	return bypass.Request{Method: method, Target: target, Host: "api.test", Headers: append(headers, "X-Forwarded-For: 192.0.2.1")}
}

func withKey(r bypass.Request) bypass.Request {
	r.Headers = append(r.Headers, "X-Api-Key: "+bypass.APIKey)
	return r
}

func withBody(r bypass.Request) bypass.Request {
	r.Body, r.Headers = "payload", append(r.Headers, "Content-Length: 7")
	return r
}

func (s *server) write(name, text string) {
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) writePolicy(p bypass.Policy) {
	s.policy = p
	s.write("noria.yaml", p.Text(filepath.Join(s.dir, "keys.yaml"), s.upstream))
}

// reload returns once s serves p.
func (s *server) reload(p bypass.Policy) {
	s.writePolicy(p)
	s.node.Signal(syscall.SIGHUP)
	s.reloads++
	if line := s.node.FindLine(s.reloads, `"msg":"SIGHUP: files reloaded"`); !strings.Contains(line, `"refused":null`) {
		s.t.Fatalf("the policy was rejected: %s%v", line, p)
	}
}

// record is the upstream's handler. It reads the whole request before it responds.
func (s *server) record(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		s.t.Errorf("read the body of %s %s: %v", r.Method, r.RequestURI, err)
	}
	f := forwarded{
		Route: r.Header.Get(routeHeader), Method: r.Method, Target: r.RequestURI, Host: r.Host, Body: string(body),
		Header: r.Header.Clone(), Trailer: r.Trailer.Clone(),
	}
	f.Header.Del(routeHeader)
	if "http://"+f.Host == s.upstream {
		f.Host = "upstream"
	}
	if len(r.TransferEncoding) > 0 {
		f.Header["Transfer-Encoding"] = r.TransferEncoding
	}
	if s.received.Swap(&f) != nil {
		s.t.Errorf("%s %s was forwarded twice", r.Method, r.RequestURI)
	}
}

const routeHeader = "X-Route-Secret"

func (s *server) send(r bypass.Request) outcome {
	send := s.sendToGateway
	if s.entry == auth {
		send = s.sendSubrequest
	}
	status, header, err := send(r)
	if err != nil || status == 0 {
		s.t.Fatalf("no response to %q: %v", r, err)
	}
	o := outcome{Status: status, Charged: charged(header), Identity: header.Get("X-Caller-Id"), Remaining: header.Get("Ratelimit")}
	if f := s.received.Swap(nil); f != nil {
		o.Forwarded = *f
	}
	return o
}

func (s *server) sendToGateway(r bypass.Request) (int, http.Header, error) {
	o, err := bypass.Gateway(dialer(s.node.Addr.HTTP, io.Discard), new(bypass.Tap))(s.t.Context(), r)
	return o.Status, o.Header, err
}

// sendSubrequest returns the response of /v1/auth. What the proxy then forwards is not Noria's work.
func (s *server) sendSubrequest(r bypass.Request) (int, http.Header, error) {
	var response bytes.Buffer
	errAdmitted := errors.New("admitted")
	noApp := func(context.Context) (net.Conn, error) { return nil, errAdmitted }
	o, err := bypass.Subrequests(dialer(s.node.Addr.API, &response), noApp, s.policy)(s.t.Context(), r)
	if !errors.Is(err, errAdmitted) {
		return o.Status, o.Header, err
	}
	res, err := http.ReadResponse(bufio.NewReader(&response), nil)
	if err != nil {
		return 0, nil, fmt.Errorf("read the recorded response: %w", err)
	}
	return res.StatusCode, res.Header, nil
}

var limitName = regexp.MustCompile(`"([\w-]+)";r=`)

// charged returns the limits that a response reports as charged. A denial charges none.
func charged(h http.Header) (names []string) {
	if h.Get("X-Ratelimit-Type") != "" {
		return nil
	}
	for _, m := range limitName.FindAllStringSubmatch(h.Get("Ratelimit"), -1) {
		names = append(names, m[1])
	}
	if shadows := h.Get("X-Ratelimit-Shadow"); shadows != "" {
		names = append(names, strings.Split(shadows, ", ")...)
	}
	slices.Sort(names)
	return names
}

// dialer copies what it reads to w. It resets its connections on Close, so that thousands of them leave no ports waiting.
func dialer(addr string, w io.Writer) bypass.Dialer {
	return func(ctx context.Context) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return nil, err
		}
		return teeConn{c, io.TeeReader(c, w)}, c.(*net.TCPConn).SetLinger(0)
	}
}

type teeConn struct {
	net.Conn
	tee io.Reader
}

func (c teeConn) Read(p []byte) (int, error) { return c.tee.Read(p) }
