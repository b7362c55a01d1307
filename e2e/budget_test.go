package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	"github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// The last dollar buys 10,000 output tokens; the first 100 streams want about 30,000.
const (
	lastPrices  = "m: {input: 1, output: 100}"
	promptPrice = money.One / 1_000_000 // per token
	outputPrice = 100 * promptPrice

	lastStreams    = 100
	lastMaxTokens  = 400
	lastSlice      = 16 // tokens
	tokensPerEvent = 4
)

// A billingProvider is a mock of OpenAI that keeps a bill. It sends an event only after the caller
// read the previous one, so a slow machine does not inflate the bill of an aborted stream.
type billingProvider struct {
	*httptest.Server
	bill    atomic.Int64 // in money units
	ceiling atomic.Int64 // stalls while bill exceeds this
	served  atomic.Int64 // number of streams
	acks    sync.Map     // user to chan struct{}, signaled per event read
}

func (p *billingProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct {
		User string `json:"user"`
		Most int    `json:"max_tokens"`
	}
	err := json.NewDecoder(r.Body).Decode(&call)
	got, ok := p.acks.Load(call.User)
	if err != nil || !ok || call.Most != lastMaxTokens {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	p.served.Add(1)
	p.bill.Add(promptPrice)
	w.Header().Set("Content-Type", "text/event-stream")
	pieces := (lastMaxTokens/2 + rand.IntN(lastMaxTokens/2+1)) / tokensPerEvent
	for range pieces {
		for p.bill.Load() > p.ceiling.Load() && r.Context().Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		if r.Context().Err() != nil {
			return
		}
		p.bill.Add(tokensPerEvent * outputPrice)
		_, _ = fmt.Fprintf(w, `data: {"object":"chat.completion.chunk","choices":[{"index":0,"delta":{"content":%q}}]}`+
			"\n\n", strings.Repeat("abcd", tokensPerEvent))
		_ = http.NewResponseController(w).Flush() // a failure ends the request's context
		select {
		case <-got.(chan struct{}):
		case <-r.Context().Done():
			return
		}
	}
	_, _ = fmt.Fprintf(w,
		`data: {"object":"chat.completion.chunk","choices":[],"usage":{"prompt_tokens":1,"completion_tokens":%d}}`+
			"\n\ndata: [DONE]\n\n", pieces*tokensPerEvent)
}

// A lastDollarFixture has three gateways with a $1 budget.
type lastDollarFixture struct {
	t        *testing.T
	provider billingProvider
	fleet    *harness.Fleet
	client   http.Client
	nodes    atomic.Pointer[[]*harness.Node] // the callers' targets
	calls    atomic.Int64
	broken   atomic.Int64 // calls whose gateway was killed
	calling  atomic.Int64 // callers not yet rejected
}

func startLastDollar(t *testing.T, reserve string) *lastDollarFixture {
	t.Helper()
	d := &lastDollarFixture{t: t}
	d.provider.Server = httptest.NewServer(&d.provider)
	t.Cleanup(d.provider.Close)
	d.client.Transport = &http.Transport{DisableKeepAlives: true} // avoids connections to dead nodes
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	writeFile(t, prices, lastPrices)
	llm := "reserve: " + reserve
	if reserve == "slices" {
		llm += fmt.Sprint(", slice: ", lastSlice)
	}
	var o harness.Options
	o.State = t.TempDir()
	o.Args = append(o.Args, "--access-log", "/dev/stdout", "--config", policyFile(t, fmt.Sprintf(`
prices: {file: %q}
identities:
  keys: {file: KEYS}
limits:
  budget: {unit: usd, key: identity.id, limit: quota 1.00 per month}
routes:
  chat: {path: /v1, kind: openai, upstreams: [%q], limits: [budget], llm: {%s}}
`, prices, d.provider.URL, llm)))
	d.fleet = harness.Start(t, 3, o)
	waitReplicas(t, d.fleet)
	d.setTargets(d.fleet.Alive())
	return d
}

func (d *lastDollarFixture) setTargets(nodes []*harness.Node) { d.nodes.Store(&nodes) }

// spend calls until the budget is exhausted.
func (d *lastDollarFixture) spend(ctx context.Context) {
	for ctx.Err() == nil {
		nodes := *d.nodes.Load()
		if len(nodes) == 0 {
			time.Sleep(5 * time.Millisecond)
			continue
		}
		switch status, err := d.call(ctx, nodes[rand.IntN(len(nodes))]); {
		case err != nil:
			d.broken.Add(1)
		case status == http.StatusTooManyRequests:
			return
		case status == http.StatusServiceUnavailable:
			time.Sleep(20 * time.Millisecond)
		case status != http.StatusOK:
			d.t.Errorf("a call has the status %d", status)
			return
		}
	}
	d.t.Error("a caller was never rejected")
}

func (d *lastDollarFixture) call(ctx context.Context, n *harness.Node) (status int, err error) {
	user, got := fmt.Sprint("call-", d.calls.Add(1)), make(chan struct{}, lastMaxTokens)
	d.provider.acks.Store(user, got)
	body := fmt.Sprintf(`{"model":"m","stream":true,"user":%q,"max_tokens":%d,"messages":[{"role":"user","content":"hi"}]}`, user,
		lastMaxTokens)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+n.Addr.HTTP+"/v1/chat/completions", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Authorization", "Bearer "+secret)
	a, err := d.client.Do(r)
	if err != nil {
		return 0, err
	}
	defer a.Body.Close()
	lines := bufio.NewScanner(a.Body)
	for lines.Scan() {
		if strings.Contains(lines.Text(), `"delta"`) {
			got <- struct{}{}
		}
	}
	return a.StatusCode, lines.Err()
}

// runUntilBill resumes the provider until its bill exceeds amount or all callers are rejected.
func (d *lastDollarFixture) runUntilBill(amount int64) {
	d.provider.ceiling.Store(amount)
	for d.provider.bill.Load() <= amount && d.calling.Load() > 0 {
		time.Sleep(5 * time.Millisecond)
	}
}

// kill kills one node mid-stream, then all, and restarts them.
func (d *lastDollarFixture) kill() {
	d.runUntilBill(money.One * 3 / 10)
	b := d.fleet.Node("b")
	d.setTargets(d.fleet.Others(b))
	b.Kill()
	d.runUntilBill(money.One * 6 / 10)
	d.setTargets(nil)
	d.fleet.KillAll()
	d.fleet.StartTogether("a", "b", "c")
	d.setTargets(d.fleet.Alive())
}

// loggedCost sums the access logs once they cover every stream.
func (d *lastDollarFixture) loggedCost() (sum int64) {
	d.t.Helper()
	err := launch.Poll(testContext(d.t), 10*time.Millisecond, func() error {
		var succeeded int64
		sum = 0
		for _, n := range d.fleet.Alive() {
			for text := range strings.Lines(n.Log.String()) {
				var line struct {
					Status int    `json:"status"`
					Cost   string `json:"cost_usd"`
				}
				if json.Unmarshal([]byte(text), &line) != nil {
					continue
				}
				if cost, err := money.Parse(line.Cost); err == nil {
					sum += cost
				}
				if line.Status == http.StatusOK {
					succeeded++
				}
			}
		}
		if served := d.provider.served.Load(); succeeded < served {
			return fmt.Errorf("the access logs have %d of %d streams", succeeded, served)
		}
		return nil
	})
	if err != nil {
		d.t.Error(err)
	}
	return sum
}

// 100 streams compete for a budget's last dollar. The bill stays within the llm.reserve guarantee,
// even with crashes, and only the reservations of broken calls go unused.
func TestLastDollar(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	harness.AvoidMidnight()
	const margin = 100 * promptPrice // more than the estimate of a prompt
	for _, c := range []struct {
		reserve    string
		over, lost int64 // per stream: maximum overspend, and maximum loss in a crash
	}{
		{"strict", 0, lastMaxTokens*outputPrice + margin},
		{"slices", lastSlice * outputPrice, lastSlice*outputPrice + margin},
	} {
		for name, kills := range map[string]bool{c.reserve: false, c.reserve + " with kills": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				d := startLastDollar(t, c.reserve)
				ctx, cancel := context.WithCancel(testContext(t))
				var callers sync.WaitGroup
				defer callers.Wait()
				defer cancel()
				d.calling.Store(lastStreams)
				for range lastStreams {
					callers.Go(func() { d.spend(ctx); d.calling.Add(-1) })
				}
				if kills {
					d.kill()
				}
				d.runUntilBill(1000 * money.One)
				d.spend(ctx) // alone, so no other reservation causes the rejection

				bill, broken := d.provider.bill.Load(), d.broken.Load()
				most := money.One + (lastStreams+broken)*c.over
				least := money.One - (broken+1)*c.lost - d.provider.served.Load()*margin/10
				t.Logf("the bill is %s for %d streams; %d calls broke", money.Format(bill), d.provider.served.Load(), broken)
				if bill > most || bill < least || broken > 0 && !kills {
					t.Errorf("the bill is %s and %d calls broke, want %s to %s",
						money.Format(bill), broken, money.Format(max(least, 0)), money.Format(most))
				}
				if c.reserve == "strict" && !kills {
					if logged := d.loggedCost(); logged != bill {
						t.Errorf("the access logs add up to %s, and the bill is %s", money.Format(logged), money.Format(bill))
					}
				}
			})
		}
	}
}
