package interop

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

const tenantLimit = 60

// A caddy is a process of Caddy that is itself a node of Noria.
type caddy struct {
	*program
	url, admin string
	config     string // the text of its Caddyfile
	client     *http.Client
}

// startCaddy starts the Caddy at path with the tenant limit of caddy/embedded.caddyfile. options replace
// the options of its node.
func startCaddy(t *testing.T, path, options string) *caddy {
	t.Helper()
	text := regexp.MustCompile(`noria {\s*name address[^}]*}`).ReplaceAllString(readText(t, "caddy/embedded.caddyfile"), "")
	return startCaddyWith(t, path, strings.NewReplacer(
		"join 127.0.0.1:7946", options, "limit 6/m burst 3", fmt.Sprintf("limit %d/d\n\t\ton_lost deny", tenantLimit),
	).Replace(text))
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func startCaddyWith(t *testing.T, path, config string) *caddy {
	t.Helper()
	dir, addr, admin := t.TempDir(), harness.FreeAddr(t), harness.FreeAddr(t)
	c := &caddy{url: "http://" + addr, admin: "http://" + admin, config: config}
	c.client = &http.Client{Timeout: hangTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: 10}}
	write(t, filepath.Join(dir, "Caddyfile"), c.config)
	env := []string{
		"HOME=" + dir, "XDG_CONFIG_HOME=" + dir, "XDG_DATA_HOME=" + dir, "ADMIN=" + admin,
		"PORT=" + addr[strings.LastIndexByte(addr, ':')+1:],
		"SECRET=" + strings.Repeat("not a secret ", 3),
	}
	c.program = launch(t, dir, env, addr, path, "run", "--config", "Caddyfile")
	return c
}

// do returns status 0 if the connection broke.
func (c *caddy) do(t *testing.T, method, url, body, name, value string) reply {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return reply{}
	}
	r.Header.Set(name, value)
	res, err := c.client.Do(r)
	if err != nil {
		return reply{body: err.Error()}
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if err != nil {
		t.Errorf("%s %s: %v", method, url, err)
	}
	return reply{res.StatusCode, res.Header, string(b)}
}

func (c *caddy) request(t *testing.T, tenant string) reply {
	t.Helper()
	return c.do(t, "GET", c.url, "", "X-Tenant", tenant)
}

// decide retries until it gets a decision. An allowed request must leave left tokens, minus any
// that undecided requests took.
func (c *caddy) decide(t *testing.T, tenant string, left int) reply {
	t.Helper()
	for undecided := 0; ; undecided++ {
		r := c.request(t, tenant)
		if (r.status == 0 || r.status == http.StatusServiceUnavailable) && !isClosed(c.Ended()) {
			continue
		}
		got, err := strconv.Atoi(r.header.Get("X-RateLimit-Remaining"))
		if r.status == http.StatusOK && (err != nil || got > left || got < left-undecided) {
			t.Errorf("an allowed request of %s: %v, want %d left; %d requests were undecided", tenant, r.header, left, undecided)
		}
		return r
	}
}

// load acts like "caddy reload". It retries broken connections, because each load replaces the
// admin listener.
func (c *caddy) load(t *testing.T, config string) reply {
	t.Helper()
	for {
		r := c.do(t, "POST", c.admin+"/load", config, "Content-Type", "text/caddyfile")
		if r.status != 0 || isClosed(c.Ended()) {
			return r
		}
	}
}

// spend loads all Caddys until each denies and during has returned, and verifies that exactly the
// limit was allowed. A slow node, or a reload that closes the listener, leaves a request undecided
// and possibly charged.
func spend(t *testing.T, all []*caddy, tenant string, during func()) {
	t.Helper()
	var passed, undecided atomic.Int64
	done := make(chan struct{})
	var workers sync.WaitGroup
	for i := range 4 * len(all) {
		workers.Go(func() {
			for rejected := 0; rejected < 5 || !isClosed(done); {
				switch r := all[i%len(all)].request(t, tenant); r.status {
				case http.StatusOK:
					passed.Add(1)
					rejected = 0
				case http.StatusTooManyRequests:
					rejected++
				case 0, http.StatusServiceUnavailable:
					undecided.Add(1)
				default:
					t.Errorf("a request of %s: %d %s, want 200 or 429", tenant, r.status, r.body)
					return
				}
			}
		})
	}
	during()
	close(done)
	workers.Wait()
	if got := passed.Load(); got > tenantLimit || got+undecided.Load() < tenantLimit {
		t.Errorf("%d requests of %s were allowed, and %d were undecided, want %d", got, tenant, undecided.Load(), tenantLimit)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Caddys with Noria's module share their limits, and keep the counts when one is reloaded or stops.
func TestCaddyNode(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	path := build(t, "caddy", "./cmd/caddy")
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		options, all := "join "+harness.FreeAddr(t)+"\n\t\tsecret {env.SECRET}", make([]*caddy, 3)
		for i := range all {
			all[i] = startCaddy(t, path, options)
		}
		t.Run("limit", func(t *testing.T) { testCaddyLimit(t, all) })
		t.Run("reload", func(t *testing.T) { testCaddyReload(t, all) })
		t.Run("invalid config", func(t *testing.T) { testCaddyRejectsConfig(t, all[0]) })
		t.Run("removed", func(t *testing.T) { testCaddyRemoved(t, all[1]) })
		t.Run("stop", func(t *testing.T) { testCaddyStops(t, all) })
	})
	t.Run("alone", func(t *testing.T) {
		t.Parallel()
		testCaddyAlone(t, path)
	})
	t.Run("fail open", func(t *testing.T) {
		t.Parallel()
		testCaddyFailsOpen(t, path)
	})
	t.Run("guide", func(t *testing.T) {
		t.Parallel()
		testCaddyGuide(t, path)
	})
	t.Run("secret rollout", func(t *testing.T) {
		t.Parallel()
		testCaddySecretRollout(t, path)
	})
	t.Run("insecure", func(t *testing.T) {
		t.Parallel()
		if r := startCaddy(t, path, "gossip 127.0.0.1:0\n\t\tpeer 0.0.0.0:0\n\t\tinsecure").decide(t, "a", tenantLimit-1); r.status != 200 {
			t.Errorf("an exposed node that opts out: %d %s, want 200", r.status, r.body)
		}
	})
}

// testCaddyGuide checks that the guide's limits stop a tenant, and also a client that invents tenants.
func testCaddyGuide(t *testing.T, path string) {
	file := readText(t, "caddy/embedded.caddyfile")
	shown := regexp.MustCompile(`(?s)http://:8000 {\n(.*?respond "hello")`).FindStringSubmatch(readText(t, "../../docs/tasks/caddy-module.md"))
	if shown == nil || !strings.Contains(file, shown[1]) {
		t.Fatalf("the guide shows %q, want the limits of embedded.caddyfile", shown)
	}
	c := startCaddyWith(t, path, strings.Replace(file, "join 127.0.0.1:7946", "gossip "+harness.FreeAddr(t), 1))
	for _, test := range []struct {
		limit  string
		burst  int
		tenant func(int) string
	}{{"tenant", 3, func(int) string { return "a" }}, {"address", 50, strconv.Itoa}} {
		served, r := 0, c.request(t, test.tenant(0))
		for ; r.status == 200 && served < 1000; r = c.request(t, test.tenant(served)) {
			served++
		}
		if r.status != 429 || r.header.Get("X-RateLimit-Type") != test.limit || served < test.burst {
			t.Errorf("after %d requests: %d %v, want 429 by %s after at least %d", served, r.status, r.header, test.limit, test.burst)
		}
	}
}

// testCaddySecretRollout checks that a cluster keeps its counts while it adds a secret.
func testCaddySecretRollout(t *testing.T, path string) {
	gossip := harness.FreeAddr(t)
	old := startCaddy(t, path, "name plain\n\t\tgossip "+gossip)
	spend(t, []*caddy{old}, "a", func() {})
	for _, mode := range []string{"accept", "use", "require"} {
		seed := gossip
		gossip = harness.FreeAddr(t)
		c := startCaddy(t, path, fmt.Sprintf("name %s\ngossip %s\njoin %s\nsecret {env.SECRET}\nsecret_mode %[1]s", mode, gossip, seed))
		spend(t, []*caddy{old, c}, mode, func() {})
		old.Stop(hangTimeout)
		if r := c.decide(t, "a", 0); r.status != 429 {
			t.Fatalf("a tenant without tokens, in mode %s: %d %s, want 429", mode, r.status, r.body)
		}
		if warns := strings.Contains(c.Log.String(), "continue the rollout"); warns != (mode != "require") {
			t.Errorf("in mode %s, Caddy warns: %t", mode, warns)
		}
		old = c
	}
}

func testCaddyLimit(t *testing.T, all []*caddy) {
	spend(t, all, "a", func() {})
	r := all[0].decide(t, "a", 0)
	if r.status != 429 || r.header.Get("Retry-After") == "" || r.header.Get("X-RateLimit-Type") != "tenant" ||
		!strings.HasPrefix(r.header.Get("RateLimit"), `"tenant";r=0`) {
		t.Errorf("a request beyond the limit: %d %v, want 429 with Retry-After and RateLimit", r.status, r.header)
	}
	if want := `Rate limit "tenant" (60/d) exceeded`; !strings.Contains(r.body, want) {
		t.Errorf("handle_errors writes %q, want %q in it", r.body, want)
	}
	if r := all[1].decide(t, "b", tenantLimit-1); r.status != 200 || r.body != "hello" {
		t.Errorf("another tenant: %d %s, want 200 hello", r.status, r.body)
	}
}

// testCaddyReload checks that a reload under load loses no counts and fails no request.
func testCaddyReload(t *testing.T, all []*caddy) {
	spend(t, all, "c", func() {
		for i := range 3 {
			config := strings.Replace(all[0].config, "hello", fmt.Sprintf("hello %d", i), 1)
			if r := all[0].load(t, config); r.status != 200 {
				t.Errorf("reload: %d %s", r.status, r.body)
			}
		}
	})
	if r := all[0].decide(t, "d", tenantLimit-1); r.body != "hello 2" {
		t.Errorf("after the reload: %d %s, want hello 2", r.status, r.body)
	}
}

// testCaddyRejectsConfig checks that an invalid Caddyfile leaves the running one in use.
func testCaddyRejectsConfig(t *testing.T, c *caddy) {
	for _, test := range []struct{ old, new, want string }{
		{"limit 60/d", "limit 60/fortnight", `limit \"tenant\": bad limit`},
		{"limit 60/d", "", `limit \"tenant\": bad limit`},
		{"limit 60/d", "limit concurrency 3", "use a rate, window or quota"},
		{"limit 60/d", "rate 60/d", `unknown option \"rate\"`},
		{"on_lost deny", "on_lost", "on_lost has no value"},
		{"on_lost deny", "on_lost maybe", "expected share, deny or allow"},
		{"respond", "noria {\n\t\tname tenant\n\t\tlimit 1/s\n\t}\n\trespond", "give each a unique name"},
		{"join 127", "join http://127", "expected dns://, srv://, file:// or plain HOST:PORT"},
		{"secret {env.SECRET}", "secret short", "the secret is 5 bytes, expected 32 or more"},
		{"secret {env.SECRET}", "secret {env.NO_SUCH}", "secret: evaluated placeholder {env.NO_SUCH} is empty"},
		{"secret {env.SECRET}", "name new", "a reload cannot change the node's name, secret"},
		{"secret {env.SECRET}", "secret {env.SECRET}\nsecret_mode use\ninsecure", "a reload cannot change the node's secret_mode, insecure"},
		{"secret {env.SECRET}", "join 192.0.2.1:7946", "the node has no secret"},
	} {
		if r := c.load(t, strings.Replace(c.config, test.old, test.new, 1)); r.status != 400 || !strings.Contains(r.body, test.want) {
			t.Errorf("%q in place of %q: %d %s, want 400 with %s", test.new, test.old, r.status, r.body, test.want)
		}
	}
	if r := c.decide(t, "a", 0); r.status != 429 {
		t.Errorf("after rejected Caddyfiles: %d %s, want 429 as before", r.status, r.body)
	}
}

// testCaddyRemoved checks that the node runs only while the configuration has a limit.
func testCaddyRemoved(t *testing.T, c *caddy) {
	plain := "{\n\tadmin {$ADMIN}\n\tpersist_config off\n\tauto_https off\n\tskip_install_trust\n}\nhttp://:{$PORT} {\n\tbind 127.0.0.1\n\trespond plain\n}\n"
	if r := c.load(t, plain); r.status != 200 {
		t.Fatalf("load: %d %s", r.status, r.body)
	}
	if r := c.request(t, "a"); r.body != "plain" {
		t.Errorf("without a limit: %d %s, want plain", r.status, r.body)
	}
	if r := c.do(t, "GET", c.admin+"/debug/pprof/goroutine?debug=2", "", "Accept", "*/*"); r.status != 200 ||
		strings.Contains(r.body, "noria/cluster") {
		t.Errorf("goroutines of the node are left: %d %s", r.status, r.body)
	}
	if r := c.load(t, c.config); r.status != 200 {
		t.Fatalf("load: %d %s", r.status, r.body)
	}
	if r := c.decide(t, "a", 0); r.status != 429 {
		t.Errorf("with the limit again: %d %s, want 429 as before", r.status, r.body)
	}
}

// testCaddyStops checks that the other Caddys have the counts of one that stops.
func testCaddyStops(t *testing.T, all []*caddy) {
	var left [12]int
	for i := range left {
		left[i], _ = strconv.Atoi(all[0].decide(t, fmt.Sprint("stop", i), tenantLimit-1).header.Get("X-RateLimit-Remaining"))
	}
	if err := all[0].Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	select {
	case <-all[0].Ended():
	case <-time.After(hangTimeout):
		t.Fatal("Caddy does not stop")
	}
	for i := range left {
		if r := all[1+i%2].decide(t, fmt.Sprint("stop", i), left[i]-1); r.status != 200 {
			t.Errorf("the second request of a tenant, after its first Caddy stopped: %d %s, want 200", r.status, r.body)
		}
	}
	if r := all[1].decide(t, "a", 0); r.status != 429 {
		t.Errorf("a tenant without tokens: %d %s, want 429", r.status, r.body)
	}
}

// testCaddyAlone checks that an isolated Caddy applies on_lost, and joins others after a reload changes join.
func testCaddyAlone(t *testing.T, path string) {
	gossip, nobody := harness.FreeAddr(t), harness.FreeAddr(t)
	first := startCaddy(t, path, "name first\n\t\tgossip "+gossip)
	second := startCaddy(t, path, "name second\n\t\tgossip "+harness.FreeAddr(t))
	lost := startCaddy(t, path, "name lost\n\t\tgossip "+harness.FreeAddr(t)+"\n\t\tjoin "+nobody)
	if r := lost.request(t, "a"); r.status != 503 {
		t.Errorf("without another node: %d %s, want 503 by on_lost deny", r.status, r.body)
	}
	if r := second.load(t, strings.Replace(second.config, "name second", "name second\n\t\tjoin "+gossip, 1)); r.status != 200 {
		t.Errorf("reload with a new join: %d %s", r.status, r.body)
	}
	if r := lost.load(t, strings.Replace(lost.config, nobody, gossip, 1)); r.status != 200 {
		t.Errorf("reload with another join: %d %s", r.status, r.body)
	}
	for deadline := time.Now().Add(hangTimeout); lost.request(t, "a").status != 200; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("no limits are shared %v after the reload", hangTimeout)
		}
	}
	spend(t, []*caddy{first, second, lost}, "b", func() {})
}

// testCaddyFailsOpen checks that on_lost allow admits requests beyond the limit in an outage, but
// for nothing that a client sends. Requests that the directive does not match have no limit.
func testCaddyFailsOpen(t *testing.T, path string) {
	start := func(options string) *caddy {
		c := startCaddy(t, path, options+"\n\t\tgossip "+harness.FreeAddr(t))
		config := strings.NewReplacer("on_lost deny", "on_lost allow", "limit 60/d", "limit 1/d", "{header.X-Tenant}", "{header.X-User}",
			"noria {\n\t\tname tenant", "@limited not path /unlimited\n\tnoria @limited {\n\t\tname tenant").Replace(c.config)
		if r := c.load(t, config); r.status != 200 {
			t.Fatalf("load: %d %s", r.status, r.body)
		}
		return c
	}
	c := start("name single")
	for _, request := range malformedRequests() {
		addr := strings.TrimPrefix(c.url, "http://")
		if first, second := sendRaw(t, addr, request), sendRaw(t, addr, request); second == 200 {
			t.Errorf("%.150q (%d bytes): statuses %d and %d, want the second rejected", request, len(request), first, second)
		}
	}
	lost := start("name lost\n\t\tjoin " + harness.FreeAddr(t))
	for range 3 {
		if r := c.do(t, "GET", c.url+"/unlimited", "", "X-User", ""); r.body != "hello" || r.header.Get("RateLimit") != "" {
			t.Errorf("without a limit: %d %v %s, want hello without RateLimit", r.status, r.header, r.body)
		}
		if r := lost.do(t, "GET", lost.url, "", "X-User", "a"); r.body != "hello" {
			t.Errorf("without another node: %d %s, want hello", r.status, r.body)
		}
	}
}
