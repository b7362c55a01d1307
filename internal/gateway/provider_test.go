package gateway_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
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
)

// providerPrices are in dollars per million tokens, for input and output alike.
const providerPrices = `
m: {input: 1, output: 1}
other: {input: 1, output: 1}
cheap: {input: 2, output: 2}
dear: {input: 50, output: 50}
free: {input: 0, output: 0}`

// callCost returns the bill for a call, which uses 10 input and 10 output tokens.
func callCost(model string) int64 {
	return 20 * map[string]int64{"m": 1, "other": 1, "cheap": 2, "dear": 50}[model] * money.One / 1_000_000
}

// A providerCall is what a provider reads of a request.
type providerCall struct {
	Model    string
	Stream   bool
	Invalid  bool   // every account rejects it
	Previous string `json:"previous_response_id"`
	Input    []struct {
		State string `json:"encrypted_content"`
	}
	Options *struct{} `json:"stream_options"`

	request *http.Request
	body    string
}

// A provider is an account that stores responses, and keeps a bill.
type provider struct {
	name string

	mu           sync.Mutex
	fault        func(w http.ResponseWriter, c *providerCall) bool // reports whether it has responded
	foreignError string                                            // for state of another account
	servesAs     string                                            // the model of all responses, or ""
	takes        time.Duration
	received     []*providerCall
	bill         int64
	served       int
}

func (p *provider) set(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

// failWith makes the calls for a model fail, or all if it is "". The status 0 ends that.
func (p *provider) failWith(status int, model, text string) {
	p.set(func() {
		p.fault = func(w http.ResponseWriter, c *providerCall) bool {
			if status == 0 || model != "" && c.Model != model {
				return false
			}
			http.Error(w, fmt.Sprintf(`{"error":{"message":%q}}`, text), status)
			return true
		}
	})
}

func (p *provider) counts() (received, served int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.received), p.served
}

func (p *provider) last() *providerCall {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.received[len(p.received)-1]
}

func (p *provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	c := &providerCall{request: r, body: string(body)}
	_ = json.Unmarshal(body, c) // forms have none of the fields
	p.mu.Lock()
	p.received = append(p.received, c)
	fault, foreignError, takes := p.fault, p.foreignError, p.takes
	p.mu.Unlock()
	_, stored, _ := strings.Cut(r.URL.Path, "/responses/")
	isForeign := func(id string) bool { return id != "" && !strings.HasPrefix(id, p.name) }
	switch {
	case fault != nil && fault(w, c):
	case isForeign(c.Previous), len(c.Input) > 0 && isForeign(c.Input[0].State):
		http.Error(w, foreignError, http.StatusBadRequest)
	case c.Invalid:
		http.Error(w, "invalid", http.StatusBadRequest)
	case stored == "input_tokens", r.Method != http.MethodPost && stored == "":
	case isForeign(stored):
		http.NotFound(w, r)
	case stored == "":
		time.Sleep(takes)
		p.respond(w, c)
	}
}

func (p *provider) respond(w http.ResponseWriter, c *providerCall) {
	p.mu.Lock()
	model := c.Model
	if p.servesAs != "" {
		model = p.servesAs
	}
	p.served++
	p.bill += callCost(model)
	result := fmt.Sprintf(`{"id":"%s%d","model":%q,"choices":[{"delta":{"content":"Hello"}}]`, p.name, p.served, model)
	p.mu.Unlock()
	if !c.Stream || c.Options != nil {
		result += `,"usage":{"prompt_tokens":10,"completion_tokens":10}`
	}
	if c.Stream {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprintf(w, "data: %s}\n\ndata: [DONE]\n\n", result)
	} else {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, result+"}")
	}
}

// An accountRoute has the fields of a route and its two accounts, in YAML.
type accountRoute struct {
	limits        string // besides the budget
	route         string
	first, second string
	budget        string // in dollars; "" for 100
	reserve       string // "" for strict
}

// accountRoutes returns the ways to put a second account behind a first.
func accountRoutes() map[string]accountRoute {
	scheduled := func(key string) accountRoute {
		return accountRoute{
			limits: fmt.Sprintf("a: {%s limit: 100/s}, b: {%[1]s limit: 100/s}", key), route: "scheduler: s,",
			first: "limits: [a]", second: "limits: [b], priority: 2",
		}
	}
	return map[string]accountRoute{
		"one queue": scheduled(""), "queue per model": scheduled("key: model,"), "unscheduled": {second: "priority: 2"},
	}
}

func (a accountRoute) policy() string {
	schedulers := ""
	if strings.Contains(a.route, "scheduler") {
		schedulers = "schedulers: {s: {tenant: identity.id}}"
	}
	or := func(text, otherwise string) string { return map[bool]string{true: otherwise, false: text}[text == ""] }
	return fmt.Sprintf(`
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User}, anonymous: deny}
limits: {budget: {unit: usd, limit: quota %s}, %s}
%s
routes:
  r: {kind: openai, limits: [budget], llm: {reserve: %s, calls: all}, %s upstreams: [
    {name: first, url: "http://first", headers: {Authorization: Bearer 1}, %s},
    {name: second, url: "http://second", headers: {Authorization: Bearer 2}, %s}]}`,
		or(a.budget, "100"), a.limits, schedulers, or(a.reserve, "strict"), a.route, a.first, a.second)
}

// A providerCluster is three gateways in front of two providers.
type providerCluster struct {
	t             *testing.T
	route         accountRoute
	cluster       *clustertest.Cluster
	gateways      []*fixture
	first, second *provider
	log           syncBuffer
	calls         atomic.Int64
}

func withProviders(t *testing.T, name string, route accountRoute, test func(*testing.T, *providerCluster)) {
	t.Helper()
	policy := pricesSection(t, providerPrices) + route.policy()
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := &providerCluster{t: t, route: route, cluster: startCluster(t, "a", "b", "c")}
			c.first, c.second = &provider{name: "first", foreignError: "no"}, &provider{name: "second", foreignError: "no"}
			for _, name := range c.cluster.Names() {
				c.gateways = append(c.gateways, newFixtureAt(t, c.cluster.Node(name), policy, hosts{"first": c.first, "second": c.second},
					func(config *gateway.Config) { config.AccessLog = &c.log }))
			}
			test(t, c)
		})
	})
}

// onAllRoutes runs test on each of accountRoutes.
func onAllRoutes(t *testing.T, name string, test func(*testing.T, *providerCluster)) {
	t.Helper()
	for kind, route := range accountRoutes() {
		withProviders(t, name+"/"+kind, route, test)
	}
}

// A result is a response to a client. Its status is 0 if the client has given up.
type result struct {
	status int
	body   string
	took   time.Duration
}

func (r result) isFrom(p *provider) bool {
	return r.status == http.StatusOK && strings.Contains(r.body, `"id":"`+p.name)
}

// send uses the next gateway.
func (c *providerCluster) send(user, method, path, body string, patience time.Duration, headers ...string) result {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	g, began := c.gateways[c.calls.Add(1)%int64(len(c.gateways))], time.Now()
	res, err := g.client.Do(g.request(method, path, body, append(headers, "X-User", user)...).WithContext(ctx))
	if err != nil {
		return result{}
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		return result{}
	}
	return result{res.StatusCode, string(text), time.Since(began)}
}

func modelChat(model, fields string) string {
	return `{"model":"` + model + `","max_tokens":10,"messages":[{"role":"user","content":"Hi"}]` + fields + `}`
}

func (c *providerCluster) chat(user, model, fields string) result {
	return c.send(user, "POST", "/v1/chat/completions", modelChat(model, fields), time.Hour)
}

// turn calls the Responses API with the model m.
func (c *providerCluster) turn(user, fields string) result {
	return c.send(user, "POST", "/v1/responses", `{"model":"m","max_output_tokens":16`+fields+`}`, time.Hour)
}

func withState(issuer string) string {
	return `,"store":false,"input":[{"encrypted_content":"` + issuer + `"}]`
}

// paced runs call concurrently, at a steady rate.
func paced(perSecond, seconds int, call func(i int)) {
	var all sync.WaitGroup
	for i := range perSecond * seconds {
		all.Go(func() { call(i) })
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	all.Wait()
}

func (c *providerCluster) expectBudgetEqualsBills() {
	c.t.Helper()
	time.Sleep(time.Second)
	limit := bucket.Limit{Burst: 100 * money.One}
	if c.route.budget != "" {
		limit.Burst, _ = money.Parse(c.route.budget) // the policy has accepted it
	}
	d, err := c.cluster.Node("a").Peek(c.t.Context(), "6$budget", limit)
	var billed int64
	c.first.set(func() { billed += c.first.bill })
	c.second.set(func() { billed += c.second.bill })
	if spent := limit.Burst - d.Remaining; err != nil || spent != billed {
		c.t.Errorf("the budget was charged %d (%v), and the accounts billed %d", spent, err, billed)
	}
	for _, g := range c.gateways {
		g.wantSettled()
	}
}
