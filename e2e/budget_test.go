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

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/testtier"
	"github.com/noriahq/noria/e2e/harness"
	"github.com/noriahq/noria/e2e/internal/launch"
)

// The last dollar pays for 10,000 tokens of answers, and the first 100 streams want some 30,000.
const (
	lastPrices  = "m: {input: 1, output: 100}"
	promptPrice = money.One / 1_000_000 // of a token
	answerPrice = 100 * promptPrice

	lastStreams = 100
	lastMost    = 400 // max_tokens of a call
	lastSlice   = 16  // tokens
	lastPiece   = 4   // tokens of an event
)

// A billingProvider streams answers in OpenAI's format, and keeps its own bill. It generates an event only when the caller
// has got the one before, so a slow machine adds nothing to the bill of a stream that is ended.
type billingProvider struct {
	*httptest.Server
	bill    atomic.Int64 // in amounts of package money
	ceiling atomic.Int64 // the provider stands still while its bill is above this
	served  atomic.Int64 // number of streams
	got     sync.Map     // by the call's user: a chan struct{} that gets a value for each event that the caller has read
}

func (p *billingProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct {
		User string `json:"user"`
		Most int    `json:"max_tokens"`
	}
	err := json.NewDecoder(r.Body).Decode(&call)
	got, ok := p.got.Load(call.User)
	if err != nil || !ok || call.Most != lastMost {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	p.served.Add(1)
	p.bill.Add(promptPrice)
	w.Header().Set("Content-Type", "text/event-stream")
	pieces := (lastMost/2 + rand.IntN(lastMost/2+1)) / lastPiece
	for range pieces {
		for p.bill.Load() > p.ceiling.Load() && r.Context().Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		if r.Context().Err() != nil {
			return
		}
		p.bill.Add(lastPiece * answerPrice)
		_, _ = fmt.Fprintf(w, `data: {"object":"chat.completion.chunk","choices":[{"index":0,"delta":{"content":%q}}]}`+"\n\n", strings.Repeat("abcd", lastPiece))
		_ = http.NewResponseController(w).Flush() // a failure ends the request's context
		select {
		case <-got.(chan struct{}):
		case <-r.Context().Done():
			return
		}
	}
	_, _ = fmt.Fprintf(w, `data: {"object":"chat.completion.chunk","choices":[],"usage":{"prompt_tokens":1,"completion_tokens":%d}}`+"\n\ndata: [DONE]\n\n", pieces*lastPiece)
}

// A lastDollar is a fleet of three gateways with a budget of one dollar, its provider and its callers.
type lastDollar struct {
	t        *testing.T
	provider billingProvider
	fleet    *harness.Fleet
	client   http.Client
	nodes    atomic.Pointer[[]*harness.Node] // those that callers ask
	calls    atomic.Int64
	broken   atomic.Int64 // calls whose gateway was killed
	calling  atomic.Int64 // callers that have not been refused yet
}

// startLastDollar starts a fleet whose route has the given llm.reserve.
func startLastDollar(t *testing.T, reserve string) *lastDollar {
	t.Helper()
	d := &lastDollar{t: t}
	d.provider.Server = httptest.NewServer(&d.provider)
	t.Cleanup(d.provider.Close)
	d.client.Transport = &http.Transport{DisableKeepAlives: true} // no call gets a connection of a dead node
	prices := filepath.Join(t.TempDir(), "prices.yaml")
	write(t, prices, lastPrices)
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
	d.ask(d.fleet.Alive())
	return d
}

// ask makes callers send their next calls to the given nodes.
func (d *lastDollar) ask(nodes []*harness.Node) { d.nodes.Store(&nodes) }

// spend makes one call after the other, until one is refused for money.
func (d *lastDollar) spend(ctx context.Context) {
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
	d.t.Error("a caller was never refused")
}

// call makes one call at a node, and reads its whole answer.
func (d *lastDollar) call(ctx context.Context, n *harness.Node) (status int, err error) {
	user, got := fmt.Sprint("call-", d.calls.Add(1)), make(chan struct{}, lastMost)
	d.provider.got.Store(user, got)
	body := fmt.Sprintf(`{"model":"m","stream":true,"user":%q,"max_tokens":%d,"messages":[{"role":"user","content":"hi"}]}`, user, lastMost)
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

// reach lets the provider go on until its bill is above the amount, or all callers have been refused.
func (d *lastDollar) reach(amount int64) {
	d.provider.ceiling.Store(amount)
	for d.provider.bill.Load() <= amount && d.calling.Load() > 0 {
		time.Sleep(5 * time.Millisecond)
	}
}

// kill kills one node in the middle of its streams, and later all. It then starts all again.
func (d *lastDollar) kill() {
	d.reach(money.One * 3 / 10)
	b := d.fleet.Node("b")
	d.ask(d.fleet.Others(b))
	b.Kill()
	d.reach(money.One * 6 / 10)
	d.ask(nil)
	d.fleet.KillAll()
	d.fleet.StartTogether("a", "b", "c")
	d.ask(d.fleet.Alive())
}

// loggedCost returns the sum of the access logs, once they have a line for each of the provider's streams.
func (d *lastDollar) loggedCost() (sum int64) {
	d.t.Helper()
	err := launch.Poll(bounded(d.t), 10*time.Millisecond, func() error {
		var answered int64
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
					answered++
				}
			}
		}
		if served := d.provider.served.Load(); answered < served {
			return fmt.Errorf("the access logs have %d of %d streams", answered, served)
		}
		return nil
	})
	if err != nil {
		d.t.Error(err)
	}
	return sum
}

// 100 streams through three gateways compete for the last dollar of a budget. The provider's bill stays within the promise of
// llm.reserve, also if one node is killed and then all. No more money is left unused than the broken calls had reserved.
func TestLastDollar(t *testing.T) {
	testtier.Process(t)
	t.Parallel()
	harness.AvoidMidnight()
	const margin = 100 * promptPrice // more than the estimate of a prompt
	for _, c := range []struct {
		reserve    string
		over, lost int64 // the amount by which a stream may pass the budget, and the most that its crash costs
	}{
		{"strict", 0, lastMost*answerPrice + margin},
		{"slices", lastSlice * answerPrice, lastSlice*answerPrice + margin},
	} {
		for name, kills := range map[string]bool{c.reserve: false, c.reserve + " with kills": true} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				d := startLastDollar(t, c.reserve)
				ctx, cancel := context.WithCancel(bounded(t))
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
				d.reach(1000 * money.One)
				d.spend(ctx) // alone, so that no other call's reservation is the reason for its refusal

				bill, broken := d.provider.bill.Load(), d.broken.Load()
				most := money.One + (lastStreams+broken)*c.over
				least := money.One - (broken+1)*c.lost - d.provider.served.Load()*margin/10
				t.Logf("the bill is %s for %d streams; %d calls broke", money.Format(bill), d.provider.served.Load(), broken)
				if bill > most || bill < least || broken > 0 && !kills {
					t.Errorf("the bill is %s and %d calls broke, want %s to %s", money.Format(bill), broken, money.Format(max(least, 0)), money.Format(most))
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
