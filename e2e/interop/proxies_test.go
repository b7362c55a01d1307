package interop

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/auth"
)

const proxyPolicy = `
trusted_proxies: [127.0.0.0/8]
identities:
  keys: {file: %q}
  anonymous: allow
limits:
  user: {key: header.X-User, limit: %s, on_lost: allow, when: path != "/unlimited"}
  reports: {key: path, limit: 1/h, on_lost: allow, when: path == "/reports" && method == "PUT" && host == "shop.example"}
  ordered: {limit: 1/h, on_lost: allow, when: 'header["X-Order"] == "a, b"'}
  keyed: {key: identity.id, limit: 1000/s, on_lost: allow, when: '!identity.anonymous'} # so that keys are verified
routes:
  web: {limits: [user, reports, ordered, keyed]}
`

// A proxyRecipe is a documented proxy configuration.
type proxyRecipe struct {
	start     func(*proxyFixture)
	failOpen  bool // requests pass during an outage
	noHeaders bool // only rejections have rate limit headers
}

// test runs every branch of the recipe against the real proxy.
func (r proxyRecipe) test(t *testing.T) {
	t.Run("cluster", func(t *testing.T) {
		s := newProxyFixture(t, r)
		write(t, s.policy, fmt.Sprintf(proxyPolicy, s.keys, "3/h"))
		s.fleet = harness.Start(t, 3, harness.Options{Args: []string{"--config", s.policy}})
		nodes := s.fleet.Alive()
		s.startProxy(nodes[0].Addr.API, nodes[1].Addr.API, nodes[2].Addr.API)
		s.run("limits", s.testLimits)
		s.run("no limit", s.testNoLimit)
		s.run("query", s.testQuery)
		s.run("repeated header", s.testRepeatedHeader)
		s.run("claims", s.testForgedHeaders)
		s.run("credentials", s.testCredentials)
		s.run("dot segments", s.testDotSegments)
		s.run("kill", s.testKill)
		s.run("reload", s.testReload)
	})
	t.Run("failures", r.testFailures)
	t.Run("forgery", r.testForgery)
}

// A proxyFixture is an app behind a proxy that uses Noria for forward auth.
type proxyFixture struct {
	t         *testing.T
	recipe    proxyRecipe
	fleet     *harness.Fleet
	policy    string       // the path of the policy
	keys      string       // the path of the file of API keys
	dir       string       // the proxy's directory
	addr      string       // the proxy's address
	app       string       // the app's address
	seen      atomic.Int64 // requests that reached the app
	addresses *strings.Replacer

	lastHeader atomic.Pointer[http.Header] // of the app's latest request
}

// newProxyFixture starts only the app.
func newProxyFixture(t *testing.T, r proxyRecipe) *proxyFixture {
	t.Helper()
	s := &proxyFixture{t: t, recipe: r}
	app := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		s.lastHeader.Store(&r.Header)
		w.Header().Set("X-App-Host", r.Host)
		fmt.Fprintf(w, "%s %s %s", r.Method, r.URL, body)
	}))
	// Other servers accept requests that Go's rejects before the handler, so count connections.
	app.Config.SetKeepAlivesEnabled(false)
	app.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.seen.Add(1)
		}
	}
	app.Start()
	t.Cleanup(app.Close)
	dir := t.TempDir()
	s.app, s.policy, s.keys = app.Listener.Addr().String(), filepath.Join(dir, "noria.yaml"), filepath.Join(dir, "keys.yaml")
	write(t, s.keys, fmt.Sprintf("keys: [{sha256: %s, id: alice}]\n", identity.HashKey("sesame")))
	return s
}

// startProxy starts a proxy for the nodes at a, b and c, which gets all later requests. more are
// further pairs of old and new text in its configuration.
func (s *proxyFixture) startProxy(a, b, c string, more ...string) {
	s.t.Helper()
	s.dir, s.addr = s.t.TempDir(), harness.FreeAddr(s.t)
	s.addresses = strings.NewReplacer(append(more,
		"127.0.0.1:8000", s.addr, "http://:8000", "http://"+s.addr[strings.LastIndexByte(s.addr, ':'):],
		"127.0.0.1:8089", harness.FreeAddr(s.t), "127.0.0.1:9000", s.app, "127.0.0.1:9009", s.app,
		"127.0.0.1:8083", a, "127.0.0.1:8093", b, "127.0.0.1:8103", c,
	)...)
	s.recipe.start(s)
}

// run runs a subtest, to which the fixture reports its failures.
func (s *proxyFixture) run(name string, test func(*testing.T)) {
	parent := s.t
	defer func() { s.t = parent }()
	parent.Run(name, func(t *testing.T) {
		s.t = t
		test(t)
	})
}

// save writes a file into the proxy's directory, with the addresses of this test, and returns the path.
func (s *proxyFixture) save(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	write(s.t, path, s.addresses.Replace(text))
	return path
}

// A reply is the response that the end client receives.
type reply struct {
	status int
	header http.Header
	body   string
}

// do sends a request through the proxy. lines are its headers, each as "name: value".
func (s *proxyFixture) do(method, path, body string, lines ...string) reply {
	s.t.Helper()
	return s.send("http://"+s.addr, method, path, body, lines...)
}

func (s *proxyFixture) send(server, method, path, body string, lines ...string) reply {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, server+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	r.Host = "shop.example"
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	client := &http.Client{Timeout: hangTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	res, err := client.Do(r)
	if err != nil {
		s.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		s.t.Fatalf("%s %s: %v", method, path, err)
	}
	return reply{res.StatusCode, res.Header, string(b)}
}

// denied checks the status, headers and body of a denial by limit.
func (s *proxyFixture) denied(what string, r reply, limit string) {
	s.t.Helper()
	after, err := strconv.Atoi(r.header.Get("Retry-After"))
	if r.status != 429 || r.header.Get("X-RateLimit-Type") != limit || err != nil || after < 1 || after > 3600 ||
		r.header.Get("RateLimit") == "" || !strings.Contains(r.body, `"denied_by":"`+limit+`"`) {
		s.t.Errorf("%s: %d %v %s, want 429 by %s with Retry-After, RateLimit and a body that says so",
			what, r.status, r.header, r.body, limit)
	}
}

// testLimits checks that allowed requests reach the app unchanged, and that denied ones do not reach it.
func (s *proxyFixture) testLimits(t *testing.T) {
	for i := range 3 {
		r := s.do("POST", "/a?b=c", "hello", "X-User: alice")
		if r.status != 200 || r.body != "POST /a?b=c hello" {
			t.Errorf("request %d: %d %s, want 200 of the app", i, r.status, r.body)
		}
		if s.recipe.noHeaders {
			continue
		}
		if got, want := r.header.Get("X-RateLimit-Remaining"), strconv.Itoa(2-i); got != want ||
			!strings.HasPrefix(r.header.Get("RateLimit"), `"user";r=`+want) {
			t.Errorf("request %d: X-RateLimit-Remaining %q, RateLimit %q, want %s left of user", i, got, r.header.Get("RateLimit"), want)
		}
	}
	before := s.seen.Load()
	s.denied("the fourth of alice", s.do("GET", "/a", "", "X-User: alice"), "user")
	if got := s.seen.Load() - before; got != 0 {
		t.Errorf("%d denied requests reached the app, want none", got)
	}
}

// testNoLimit checks that a request reaches the app if no limit applies to it.
func (s *proxyFixture) testNoLimit(t *testing.T) {
	for _, body := range []string{"", "hello", strings.Repeat("x", 2<<20)} {
		r := s.do("POST", "/unlimited?b=c", body, "X-User: alice")
		if r.status != 200 || r.body != "POST /unlimited?b=c "+body || r.header.Get("RateLimit") != "" {
			t.Errorf("with a body of %d bytes: %d %v %.80q, want 200 of the app without RateLimit", len(body), r.status, r.header, r.body)
		}
	}
}

// testQuery checks that the client's query is not taken for the subrequest's.
func (s *proxyFixture) testQuery(t *testing.T) {
	if r := s.do("GET", "/a?deny=true", "", "X-User: dave"); r.status != 200 || r.body != "GET /a?deny=true " {
		t.Errorf("?deny=true: %d %s, want 200 of the app", r.status, r.body)
	}
	s.denied("?deny=403", s.do("GET", "/a?deny=403", "", "X-User: alice"), "user")
}

// testRepeatedHeader checks that Noria gets a header's lines in the client's order, as the app does.
func (s *proxyFixture) testRepeatedHeader(t *testing.T) {
	lines := []string{"X-User: erin", "X-Order: a", "X-Order: b"}
	if r := s.do("GET", "/a", "", lines...); r.status != 200 {
		t.Errorf("the first request: %d %s, want 200", r.status, r.body)
	}
	s.denied("the second request", s.do("GET", "/a", "", lines...), "ordered")
}

// testDotSegments checks that Noria's 400 reaches the client, and is not taken for a denial or an outage.
func (s *proxyFixture) testDotSegments(t *testing.T) {
	before := s.seen.Load()
	r := s.do("GET", "/a/..;/unlimited", "", "X-User: alice") // Traefik resolves other spellings itself
	if r.status != 400 || s.seen.Load() != before {
		t.Errorf("%d %s, want 400 without a request to the app", r.status, r.body)
	}
}

func (s *proxyFixture) testForgedHeaders(t *testing.T) {
	claims := []string{
		"X-Forwarded-Uri: /free", "X-Original-URI: /free", "X-Forwarded-Method: GET", "X-Original-Method: GET",
		"X-Forwarded-For: 203.0.113.9", "X-Real-IP: 203.0.113.9", "X-Forwarded-Host: free.example",
	}
	if r := s.do("PUT", "/reports?x=1", "", append(claims, "X-User: bob")...); r.status != 200 {
		t.Errorf("the first report: %d %s, want 200", r.status, r.body)
	}
	s.denied("the second report", s.do("PUT", "/reports?x=2", "", append(claims, "X-User: bob")...), "reports")
	if r := s.do("GET", "/reports", "", "X-User: bob"); r.status != 200 {
		t.Errorf("a GET of the report: %d %s, want 200", r.status, r.body)
	}
}

func (s *proxyFixture) testCredentials(t *testing.T) {
	if r := s.do("GET", "/a", "", "X-User: carol", "X-Api-Key: simsim"); r.status != 401 || r.header.Get("WWW-Authenticate") == "" {
		t.Errorf("with a wrong key: %d %v, want 401 with WWW-Authenticate", r.status, r.header)
	}
	if r := s.do("GET", "/a", "", "X-User: carol", "X-Api-Key: sesame"); r.status != 200 {
		t.Errorf("with a key: %d %s, want 200", r.status, r.body)
	}
}

// testKill checks that no request fails when a node dies, and that the other nodes have the counts.
func (s *proxyFixture) testKill(t *testing.T) {
	victim := s.fleet.Node("b")
	for i := range 90 {
		if i == 30 {
			victim.Signal(syscall.SIGKILL) // it dies while the next ones are sent
		}
		if r := s.do("GET", "/a", "", "X-User: "+strconv.Itoa(i)); r.status != 200 {
			t.Errorf("request %d while a node dies: %d %v %s, want 200", i, r.status, r.header, r.body)
		}
	}
	victim.Wait()
	s.fleet.WaitAgreed()
	s.denied("alice after a node died", s.do("GET", "/a", "", "X-User: alice"), "user")
}

// testReload checks that a changed policy applies to proxies without a restart.
func (s *proxyFixture) testReload(t *testing.T) {
	write(t, s.policy, fmt.Sprintf(proxyPolicy, s.keys, "300/h"))
	for _, n := range s.fleet.Alive() {
		s.await(n, "300")
	}
	r := s.do("GET", "/a", "", "X-User: alice")
	if r.status != 200 || !s.recipe.noHeaders && r.header.Get("X-RateLimit-Limit") != "300" {
		t.Errorf("alice after the policy changed: %d %v, want 200 with a limit of 300", r.status, r.header)
	}
}

// await blocks until a node applies a policy with the given limit of user.
func (s *proxyFixture) await(n *harness.Node, limit string) {
	s.t.Helper()
	for deadline := time.Now().Add(hangTimeout); ; time.Sleep(20 * time.Millisecond) {
		r := s.send("http://"+n.Addr.API, "GET", auth.Path+"web", "", "X-User: someone")
		if r.header.Get("X-RateLimit-Limit") == limit {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("%s still responds %d %v after %v, want a limit of %s", n.Name, r.status, r.header, hangTimeout, limit)
		}
	}
}

// The sample policy has the route that the proxy configurations use.
func TestRecipePolicy(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	text, err := os.ReadFile("noria.yaml")
	if err != nil {
		t.Fatal(err)
	}
	p, err := policy.Parse("noria.yaml", text, nil)
	if err != nil || len(p.Routes) != 1 || p.Routes[0].Name != "web" || len(p.Routes[0].Limits) != 1 {
		t.Errorf("noria.yaml: %v, want a policy with the route web that has a limit", err)
	}
}
