package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/launch"
)

// The routes calls, tokens and slots each have one shared limit, which admits scarceRate streams per second.
const (
	scarceRate, scarceBurst = 20, 5
	scarceSlots             = 4
	scarceStream            = scarceSlots * time.Second / scarceRate
	scarcePrompt            = 1 // tokens
	scarceTokens            = 100
	scarceBudget            = 4 * scarceTokens // of each user whose name starts with "capped"

	// scarceTransit is the longest time from a check to the upstream, unless the check waits for a new heir.
	scarceTransit = 250 * time.Millisecond
)

// A scarceCall is a stream as the upstream saw it.
type scarceCall struct {
	route, node string
	sent, at    time.Time
	earliest    time.Time // at which its limits can have been charged
}

// A scarceUpstream streams in OpenAI's format, and records what reaches it.
type scarceUpstream struct {
	mu            sync.Mutex // guards all fields
	calls         []scarceCall
	billed        map[string]int // tokens by user
	running, peak int            // on the route slots
}

func (u *scarceUpstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct {
		User      string `json:"user"`
		MaxTokens int    `json:"max_tokens"`
	}
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	route, slots := r.Header.Get("X-Route"), 0
	if route == "slots" {
		slots = 1
	}
	sent, err := time.Parse(time.RFC3339Nano, r.Header.Get("X-Sent"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	u.mu.Lock()
	now := time.Now()
	u.calls = append(u.calls, scarceCall{route: route, node: r.Header.Get("X-Node"), sent: sent, at: now, earliest: now.Add(-scarceTransit)})
	u.billed[call.User] += scarcePrompt + call.MaxTokens
	u.running += slots
	u.peak = max(u.peak, u.running)
	u.mu.Unlock()

	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = io.WriteString(w, `data: {"choices":[{"index":0,"delta":{"content":"Hi"}}]}`+"\n\n")
	_ = http.NewResponseController(w).Flush()
	time.Sleep(scarceStream)
	u.mu.Lock()
	u.running -= slots
	u.mu.Unlock()
	_, _ = fmt.Fprintf(w,
		`data: {"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d}}`+"\n\ndata: [DONE]\n\n", scarcePrompt, call.MaxTokens)
}

func (u *scarceUpstream) callsOf(route string) []scarceCall {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(u.calls), func(c scarceCall) bool { return c.route != route })
}

func (u *scarceUpstream) billOf(user string) int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.billed[user]
}

// A scarceLoad overloads a scarceUpstream through each gateway of a cluster.
type scarceLoad struct {
	t        *testing.T
	upstream scarceUpstream
	url      string
	routes   []string
	client   http.Client

	nodes   sync.Map     // the *harness.Node that gets requests, by name
	capped  atomic.Int64 // the number of the user who is spending a budget
	stop    func()
	rejects func(*harness.Node) bool // whether a node may reject users without a budget

	// bypassed is true while some nodes check without waiting. Their clients can retake a slot
	// before a scheduler sees it free.
	bypassed bool
}

func newScarceLoad(t *testing.T, host string, routes ...string) *scarceLoad {
	t.Helper()
	l := &scarceLoad{t: t, routes: routes, upstream: scarceUpstream{billed: map[string]int{}}}
	l.client = http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: harness.Hang}
	listener, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: &l.upstream, ReadHeaderTimeout: harness.Hang}}
	server.Start()
	t.Cleanup(server.Close)
	l.url = server.URL
	return l
}

// policy writes a policy, and returns the environment variable that selects it. waiting is "scheduler", "queue" or "".
// fields are added to each shared limit.
func (l *scarceLoad) policy(waiting, fields string) string {
	queue, use := "", "limits: [budget, NAME]"
	text := "trusted_proxies: [127.0.0.1, 10.214.0.1]\nidentities: {header: {id: X-User}}\n"
	switch waiting {
	case "queue":
		queue = " queue 100"
	case "scheduler":
		use = "limits: [budget], scheduler: NAME"
		text += "schedulers:\n" + l.perRoute("{limits: [NAME], tenant: identity.id}")
	}
	limits := map[string]string{
		"calls":  fmt.Sprintf("limit: %d/s burst %d%s", scarceRate, scarceBurst, queue),
		"tokens": fmt.Sprintf("unit: llm_tokens, limit: %d/s burst %d", scarceRate*scarceTokens, scarceBurst*scarceTokens),
		"slots":  fmt.Sprintf("unit: concurrency, limit: %d", scarceSlots),
	}
	text += fmt.Sprintf(`limits:
  budget: {unit: llm_tokens, key: identity.id, when: 'identity.id.startsWith("capped")', limit: quota %d, durability: sync, on_lost: deny}
`, scarceBudget)
	for _, route := range l.routes {
		text += fmt.Sprintf("  %s: {%s%s}\n", route, limits[route], fields)
	}
	text += "routes:\n" +
		l.perRoute(fmt.Sprintf("{kind: openai, path: /NAME, upstream_path: /, upstreams: [%q], llm: {default_max_tokens: 10}, %s}",
			l.url, use))
	return "NORIA_CONFIG_FILE=" + policyFile(l.t, text)
}

func (l *scarceLoad) perRoute(value string) string {
	var b strings.Builder
	for _, route := range l.routes {
		b.WriteString(strings.ReplaceAll("  NAME: "+value+"\n", "NAME", route))
	}
	return b.String()
}

// start runs five clients for each node and route. Four belong to the node's own tenant, and one spends a budget.
func (l *scarceLoad) start(fleet *harness.Fleet) {
	waitReplicas(l.t, fleet)
	ctx, cancel := context.WithCancel(l.t.Context())
	var clients sync.WaitGroup
	l.stop = func() {
		cancel()
		clients.Wait()
	}
	l.t.Cleanup(l.stop)
	for _, n := range fleet.Alive() {
		l.nodes.Store(n.Name, n)
		for _, route := range l.routes {
			for i := range 5 {
				clients.Go(func() { l.runClient(ctx, n.Name, route, i == 0) })
			}
		}
	}
}

func (l *scarceLoad) runClient(ctx context.Context, node, route string, isCapped bool) {
	for user := node; ctx.Err() == nil; {
		if isCapped {
			user = fmt.Sprint("capped-", l.capped.Load())
		}
		if found, ok := l.nodes.Load(node); ok {
			n := found.(*harness.Node)
			rejection := l.call(n, route, user)
			if rejection == "" {
				continue
			}
			if !isCapped && !l.rejects(n) {
				l.t.Errorf("%s: %s rejected a call to %s: %s", time.Now().Format(time.StampMilli), node, route, rejection)
				return
			}
		}
		time.Sleep(500 * time.Millisecond)
	}
}

// call returns "" after a complete stream, or else the reason. Anything but a stream or a rejection fails the test.
func (l *scarceLoad) call(n *harness.Node, route, user string) string {
	text := fmt.Sprintf(`{"model":"m","user":%q,"stream":true,"max_tokens":%d,"messages":[{"role":"user","content":"Hi"}]}`, user,
		scarceTokens-scarcePrompt)
	r := httptest.NewRequest(http.MethodPost, "http://"+n.Addr.HTTP+"/"+route+"/v1/chat/completions", strings.NewReader(text))
	r.RequestURI, r.Header = "", http.Header{"Content-Type": {"application/json"}, "X-User": {user}, "X-Node": {n.Name}, "X-Route": {route}}
	r.Header.Set("X-Sent", time.Now().Format(time.RFC3339Nano))
	res, err := l.client.Do(r)
	if err != nil {
		l.t.Errorf("%s: %v", n.Name, err)
		return err.Error()
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err == nil && strings.HasSuffix(string(body), "data: [DONE]\n\n") {
		return ""
	}
	if res.StatusCode != http.StatusTooManyRequests && res.StatusCode != http.StatusServiceUnavailable {
		l.t.Errorf("%s: %s responded with %s %q, %v", n.Name, route, res.Status, body, err)
	}
	return res.Status + " " + string(body)
}

// expectService watches the upstream for 4 s. Half of each limit must be used, and each of nodes
// must get at least the given fraction of the calls.
func (l *scarceLoad) expectService(phase string, fraction float64, nodes ...*harness.Node) {
	l.t.Helper()
	const seconds = 4
	began := time.Now()
	l.capped.Add(1)
	time.Sleep(seconds * time.Second)
	for _, route := range l.routes {
		served, total := map[string]float64{}, 0.0
		for _, c := range l.upstream.callsOf(route) {
			if c.at.After(began) {
				served[c.node]++
				total++
			}
		}
		l.t.Logf("%s, %s: %s served %v", began.Format(time.StampMilli), phase, route, served)
		isStarved := slices.ContainsFunc(nodes, func(n *harness.Node) bool { return served[n.Name] < fraction*total })
		if isStarved && (route != "slots" || !l.bypassed) || total < seconds*scarceRate/2 {
			l.t.Errorf("%s: %s served %v, expected about %d in total, and %.0f%% or more per node",
				phase, route, served, seconds*scarceRate, 100*fraction)
		}
	}
}

// expectRate fails if, in any interval, there are more calls than the given fraction of the rate
// and the given burst allow.
func (l *scarceLoad) expectRate(calls []scarceCall, fraction, burst float64) {
	l.t.Helper()
	for i, first := range calls {
		count := 0
		for _, last := range calls {
			if last.earliest.Before(first.earliest) {
				continue
			}
			count++
			span := last.at.Sub(first.earliest)
			if most := burst + fraction*scarceRate*span.Seconds(); float64(count) > most {
				l.t.Errorf("%s: %d calls in the %v until %s, expected at most %.1f",
					first.route, count, span, last.at.Format(time.StampMilli), most)
				var timeline []string
				for _, c := range calls[max(i-10, 0):min(i+30, len(calls))] {
					timeline = append(timeline, c.node+c.at.Format("@05.000"))
				}
				l.t.Log("calls around its start:", timeline)
				return
			}
		}
	}
}

// finish ends the load, and checks slots and budgets. Each user must be able to spend the budget to
// within one call, and no more.
func (l *scarceLoad) finish(n *harness.Node) {
	l.t.Helper()
	l.stop()
	ctx, cancel := context.WithTimeout(l.t.Context(), harness.Hang/2)
	defer cancel()
	for i := range l.capped.Load() + 1 {
		user := fmt.Sprint("capped-", i)
		err := launch.Poll(ctx, 100*time.Millisecond, func() error {
			rejection := l.call(n, l.routes[0], user)
			if bill := l.upstream.billOf(user); bill < scarceBudget-scarceTokens || rejection == "" && bill <= scarceBudget {
				return fmt.Errorf("last rejection: %q", rejection)
			}
			return nil
		})
		if bill := l.upstream.billOf(user); err != nil || bill > scarceBudget {
			l.t.Errorf("%s used %d tokens of a budget of %d: %v", user, bill, scarceBudget, err)
		}
	}
	l.upstream.mu.Lock()
	defer l.upstream.mu.Unlock()
	if l.upstream.peak > scarceSlots {
		l.t.Errorf("%d concurrent streams, expected at most %d", l.upstream.peak, scarceSlots)
	}
}
