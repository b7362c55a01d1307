package gateway_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// An account is a mock provider account or model server.
type account struct {
	mu       sync.Mutex
	spacing  time.Duration // its rate limit, with a burst of 3
	fullAt   time.Time
	takes    time.Duration
	fail     func(w http.ResponseWriter, body string) bool // reports whether it has responded
	served   int
	rejected int
	running  int
	overlaps int             // calls that arrived during another
	keys     map[string]bool // the credentials that it has seen

	unreachableFrom atomic.Pointer[string] // the names of gateways
}

const accountCallCost = 10*inputPrice + 10*outputPrice

func (a *account) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Connection", "close") // so that each call dials
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys[r.Header.Get("Authorization")+r.Header.Get("Api-Key")] = true
	switch {
	case a.fail != nil && a.fail(w, string(body)):
		a.rejected++
		return
	case r.Method == http.MethodGet:
		return
	case time.Until(a.fullAt) > 2*a.spacing:
		a.rejected++
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	a.served++
	a.fullAt = time.Now().Add(max(time.Until(a.fullAt), 0) + a.spacing)
	a.overlaps += min(a.running, 1)
	a.running++
	takes := a.takes * time.Duration(1+a.served%3)
	a.mu.Unlock()
	time.Sleep(takes)
	a.mu.Lock()
	a.running--
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, `{"model":"m","usage":{"prompt_tokens":10,"completion_tokens":10}}`)
}

// failWith makes calls that contain text fail. The status 0 ends that.
func (a *account) failWith(status int, text, retryAfter string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.fail = func(w http.ResponseWriter, body string) bool {
		if status == 0 || !strings.Contains(body, text) {
			return false
		}
		w.Header().Set("Retry-After", retryAfter)
		if status == http.StatusOK {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, `data: {"error":{"code":"rate_limit_exceeded","message":"Slow down"}}`+"\n\n")
		} else {
			w.WriteHeader(status)
		}
		return true
	}
}

func (a *account) counts() (served, rejected int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.served, a.rejected
}

// An accountCluster is three gateways in front of the hosts first and second.
type accountCluster struct {
	t             *testing.T
	cluster       *clustertest.Cluster
	policy        string
	gateways      []*fixture
	first, second *account
	log           syncBuffer
	calls         atomic.Int64
}

const (
	spilloverPolicy = `
  reserved: {limit: 10/s burst 2}
  paygo: {limit: 50/s burst 10}
schedulers: {s: {tenant: identity.id}}
routes:
  r: {kind: openai, scheduler: s, limits: [budget], llm: {reserve: strict}, upstream_key: {file: DIR/route}, upstreams: [
    {url: "http://first", key: {file: DIR/first, header: Api-Key}, limits: [reserved], models: [m]},
    {url: "http://second", key: {file: DIR/second}, limits: [paygo], models: [m*], priority: 2}]}`
	oneAccountPolicy = `
  requests: {limit: 600/m burst 5, learn: requests}
  tokens: {unit: llm_tokens, limit: 30000/m burst 24000, counts: sum}
schedulers: {s: {limits: [requests, tokens], tenant: identity.id}}
routes: {r: {kind: openai, scheduler: s, upstream_key: {file: DIR/route}, upstreams: ["http://first"]}}`
	serversPolicy = `
  slots: {unit: concurrency, limit: 2}
schedulers: {s: {limits: [slots], tenant: identity.id}}
routes: {r: {kind: openai, scheduler: s, upstreams: ["http://first", "http://second"], health: {path: /, interval: 1s}}}`
)

func withAccounts(t *testing.T, name, policy string, test func(*testing.T, *accountCluster)) {
	t.Helper()
	dir := t.TempDir()
	for _, key := range []string{"first", "second", "route"} {
		if err := os.WriteFile(filepath.Join(dir, key), []byte(key+"-key"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Contains(policy, "[budget]") {
		policy = "\n  budget: {unit: usd, limit: quota 100}" + policy
	}
	policy = pricesSection(t, "m: {input: 1, output: 10}\nm2: {input: 1, output: 10}\nx: {input: 1, output: 10}") + `
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User}, anonymous: deny}
limits:` + strings.ReplaceAll(policy, "DIR", dir)
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := &accountCluster{t: t, policy: policy, cluster: startCluster(t, "a", "b", "c")}
			c.first, c.second = &account{keys: map[string]bool{}}, &account{keys: map[string]bool{}}
			for _, name := range c.cluster.Names() {
				c.addGateway(name, policy)
			}
			c.cluster.Net.SetLatency(time.Millisecond)
			test(t, c)
		})
	})
}

func (c *accountCluster) addGateway(name, policy string) {
	configure := func(config *gateway.Config) {
		dial := config.Dial
		config.AccessLog = &c.log
		config.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if from := c.first.unreachableFrom.Load(); addr == "first:80" && from != nil && strings.Contains(*from, name) {
				addr = "nowhere:80"
			}
			return dial(ctx, network, addr)
		}
	}
	c.gateways = append(c.gateways, newFixtureAt(c.t, c.cluster.Node(name), policy, hosts{"first": c.first, "second": c.second}, configure))
}

const smallCall = `"model":"m","max_tokens":10`

// expect sends a chat call with the given JSON fields to the next gateway.
func (c *accountCluster) expect(user, fields string, status int, within time.Duration) {
	c.t.Helper()
	began := time.Now()
	res, body := c.gateways[c.calls.Add(1)%3].do("POST", "/v1/chat/completions",
		`{`+fields+`,"messages":[{"role":"user","content":"Hi"}]}`, "X-User", user, "Authorization", "Bearer caller")
	if took := time.Since(began); res.StatusCode != status || took > within {
		c.t.Errorf("%s got %d after %v, expected %d within %v: %s", user, res.StatusCode, took, status, within, body)
	}
}

// load sends calls of two users at a steady rate. All must succeed within the given time.
func (c *accountCluster) load(perSecond, seconds int, within time.Duration) {
	var all sync.WaitGroup
	for i := range perSecond * seconds {
		all.Go(func() { c.expect([]string{"ann", "bob"}[i%2], smallCall, 200, within) })
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	all.Wait()
}

func (c *accountCluster) expectBudgetEqualsBills() {
	c.t.Helper()
	time.Sleep(time.Second)
	first, _ := c.first.counts()
	second, _ := c.second.counts()
	limit := bucket.Limit{Burst: 100 * money.One}
	d, err := c.cluster.Node("a").Peek(c.t.Context(), "6$budget", limit)
	if spent, billed := limit.Burst-d.Remaining, int64(first+second)*accountCallCost; err != nil || spent != billed {
		c.t.Errorf("the budget was charged %d (%v), and the accounts billed %d", spent, err, billed)
	}
	for _, g := range c.gateways {
		g.wantSettled()
	}
}

const promptly = 200 * time.Millisecond

func TestSpillover(t *testing.T) {
	testtier.Slow(t)
	withAccounts(t, "150% of the first account", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		c.first.spacing = time.Second / 10
		c.load(15, 10, promptly)
		served, rejected := c.first.counts()
		t.Logf("the first account served %d of 150 calls at 10/s, and rejected %d", served, rejected)
		if served < 90 || rejected > 0 {
			t.Error("expected at least 90 and no rejection")
		}
		c.expectBudgetEqualsBills()
		if logged := strings.Count(c.log.String(), `"upstream":"first"`); logged != served {
			t.Errorf("the access log names the first account %d times, expected %d", logged, served)
		}
	})
}

func TestAccountFailover(t *testing.T) {
	testtier.Slow(t)
	for _, status := range []int{0, 200, 429, 500, 503} {
		withAccounts(t, strconv.Itoa(status), spilloverPolicy, func(t *testing.T, c *accountCluster) {
			c.first.failWith(status, "", "1")
			if status == 0 {
				c.first.unreachableFrom.Store(new("abc"))
			}
			c.load(15, 10, promptly)
			c.first.failWith(0, "", "")
			c.first.unreachableFrom.Store(nil)
			c.load(15, 10, promptly)
			if served, rejected := c.first.counts(); served < 60 || rejected > 25 {
				t.Errorf("the first account served %d after its outage and failed %d, expected at least 60 and at most 25",
					served, rejected)
			}
			c.expectBudgetEqualsBills()
			if got := fmt.Sprint(c.first.keys, c.second.keys); got != "map[first-key:true] map[Bearer second-key:true]" {
				t.Errorf("the accounts saw the credentials %s", got)
			}
		})
	}
}

func TestAccountEligibility(t *testing.T) {
	withAccounts(t, "stored objects wait for the first account, and block nobody", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		var pinned sync.WaitGroup
		for range 40 {
			pinned.Go(func() { c.expect("ann", smallCall+`,"store":true`, 200, 6*time.Second) })
		}
		time.Sleep(promptly)
		if spilled, _ := c.second.counts(); spilled > 0 {
			t.Errorf("%d pinned calls went to the second account", spilled)
		}
		c.load(10, 2, promptly)
		pinned.Wait()
		c.first.failWith(500, "", "")
		c.expect("ann", smallCall+`,"store":true`, 500, promptly)
	})
	withAccounts(t, "models", spilloverPolicy, func(t *testing.T, c *accountCluster) {
		c.expect("ann", `"model":"m2"`, 200, promptly)
		c.expect("ann", `"model":"x"`, 404, promptly)
		if served, _ := c.first.counts(); served > 0 {
			t.Error("the first account got a model that it does not serve")
		}
	})
}

func TestRejectionPausesOnlyWhatItConcerns(t *testing.T) {
	testtier.Slow(t)
	for _, tt := range []struct {
		name, fields  string
		status, later int // the upstream's, and that of the same user's next call
	}{
		{"ordinary", smallCall, 429, 429},
		{"provoked outage", smallCall, 503, 503},
		{"oversized", `"model":"m","max_tokens":32000`, 429, 200},
		{"flex", smallCall + `,"service_tier":"flex"`, 429, 200},
	} {
		withAccounts(t, tt.name, oneAccountPolicy, func(t *testing.T, c *accountCluster) {
			c.first.failWith(tt.status, "poison", "50")
			c.expect("ann", tt.fields+`,"user":"poison"`, tt.status, promptly)
			c.expect("bob", smallCall, 200, promptly)
			c.expect("ann", smallCall, tt.later, promptly)
		})
	}
	withAccounts(t, "an accepted oversized call leaves no debt", oneAccountPolicy, func(t *testing.T, c *accountCluster) {
		c.expect("ann", `"model":"m","max_tokens":90000`, 200, promptly)
		c.expect("bob", smallCall, 200, promptly)
	})
	withAccounts(t, "a slow failure delays its tenant only briefly", oneAccountPolicy, func(t *testing.T, c *accountCluster) {
		c.first.fail = func(w http.ResponseWriter, _ string) bool {
			time.Sleep(20 * time.Second)
			w.WriteHeader(http.StatusInternalServerError)
			return true
		}
		c.expect("ann", smallCall, 500, time.Minute)
		c.first.failWith(0, "", "")
		c.first.takes = 10 * time.Second
		time.AfterFunc(2*time.Second, func() {
			if started, _ := c.first.counts(); started != 6 {
				t.Errorf("%d calls have started, expected 6", started)
			}
		})
		c.load(6, 1, time.Minute)
	})
	withAccounts(t, "two tenants pause all, for the shorter time", oneAccountPolicy, func(t *testing.T, c *accountCluster) {
		c.first.failWith(429, "", "35")
		c.expect("ann", smallCall, 429, promptly)
		c.first.failWith(429, "", "60")
		c.expect("bob", smallCall, 429, promptly)
		c.first.failWith(0, "", "")
		c.expect("cy", smallCall, 429, promptly)
		time.Sleep(10 * time.Second)
		c.expect("cy", smallCall, 200, 26*time.Second)
	})
}

func TestRequestsWaitForAnUpstream(t *testing.T) {
	testtier.Slow(t)
	withAccounts(t, "restart", oneAccountPolicy, func(t *testing.T, c *accountCluster) {
		c.first.unreachableFrom.Store(new("abc"))
		time.AfterFunc(10*time.Second, func() { c.first.unreachableFrom.Store(nil) })
		c.load(8, 3, 17*time.Second)
		c.load(9, 5, time.Second) // the rate was not cut
	})
	withAccounts(t, "one gateway's link is broken", oneAccountPolicy, func(t *testing.T, c *accountCluster) {
		c.first.unreachableFrom.Store(new("a"))
		time.AfterFunc(20*time.Second, func() { c.first.unreachableFrom.Store(nil) })
		time.AfterFunc(16*time.Second, func() {
			if served, _ := c.first.counts(); served != 60 {
				t.Errorf("the other gateways served %d calls, expected 60", served)
			}
		})
		c.load(6, 15, 25*time.Second)
	})
	withAccounts(t, "health checks fail", serversPolicy, func(t *testing.T, c *accountCluster) {
		c.first.failWith(503, "", "")
		c.second.failWith(503, "", "")
		time.Sleep(2 * time.Second)
		c.expect("ann", smallCall, 503, 31*time.Second)
		time.AfterFunc(5*time.Second, func() { c.second.failWith(0, "", "") })
		c.load(5, 2, 7*time.Second)
	})
}

func TestCallsGoToTheIdleServer(t *testing.T) {
	withAccounts(t, "two slots", serversPolicy, func(t *testing.T, c *accountCluster) {
		c.first.takes, c.second.takes = 31*time.Millisecond, 47*time.Millisecond
		time.AfterFunc(time.Second, func() {
			if res, _ := c.gateways[0].do("GET", "/v1/models", "", "X-User", "ann"); res.Header.Get("X-Noria-Queued-Ms") != "" {
				t.Errorf("the model list took a turn: %v", res.Header)
			}
		})
		c.load(50, 2, 4*time.Second)
		if n := c.first.overlaps + c.second.overlaps; n > 0 {
			t.Errorf("%d calls went to a busy server", n)
		}
	})
}

func TestNewTenantsDoNotReserveMaxTokens(t *testing.T) {
	withAccounts(t, "used", strings.Replace(oneAccountPolicy, "counts: sum", "counts: used", 1), func(t *testing.T, c *accountCluster) {
		c.first.takes = time.Second
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() { c.expect(strconv.Itoa(i), `"model":"m","max_tokens":20000`, 200, 4*time.Second) })
		}
		all.Wait()
	})
}
