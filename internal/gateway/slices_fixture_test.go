package gateway_test

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/money"
)

// A streamSpec describes a call to a sliceCluster's upstream, which generates 100 tokens per second.
type streamSpec struct {
	Model  string `json:"model"`
	Stream bool   `json:"stream"`
	Max    int    `json:"max_tokens,omitempty"`

	Fallbacks []string `json:"models,omitempty"`

	Tokens   int  `json:"tokens"` // total output
	Chars    int  `json:"chars"`  // per token; the gateway assumes 4
	Fast     bool `json:"fast"`   // no pauses
	Gzip     bool `json:"gzip"`
	NoStream bool `json:"no_stream"`
}

// Prices are in nanodollars per token.
const (
	eventTokens, promptTokens = 20, 5
	inputPrice, outputPrice   = 1000, 10_000
)

// A sliceCluster is three gateways that reserve output in 200-token increments (slices), and an
// upstream that tracks its bill.
type sliceCluster struct {
	t        *testing.T
	cluster  *clustertest.Cluster
	gateways map[string]*fixture
	log      syncBuffer
	limits   map[string]string // by name

	calls, tokens atomic.Int64 // counted by the upstream
}

// newSliceCluster takes each limit's amount, optionally followed by more fields.
func newSliceCluster(t *testing.T, budget, tokens string) *sliceCluster {
	t.Helper()
	f := &sliceCluster{
		t: t, cluster: startCluster(t, "a", "b", "c"), gateways: map[string]*fixture{},
		limits: map[string]string{"budget": budget, "tokens": tokens},
	}
	text := fmt.Sprintf(`%s
limits:
  budget: {unit: usd, limit: %s}
  tokens: {unit: llm_tokens, limit: %s}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [budget, tokens], llm: {reserve: slices, slice: 200}}
`, pricesSection(t,
		"m: {input: 1, output: 10}\nexpensive: {input: 1000, output: 10}\nodd: {input: 0.000001, output: 0.000333}"), budget, tokens)
	for _, name := range f.cluster.Names() {
		f.gateways[name] = newFixtureAt(t, f.cluster.Node(name), text, hosts{"up": f}, func(c *gateway.Config) { c.AccessLog = &f.log })
	}
	return f
}

func (f *sliceCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call streamSpec
	body, _ := io.ReadAll(r.Body)
	if err := json.Unmarshal(body, &call); err != nil {
		f.t.Error(err)
	}
	f.calls.Add(1)
	w.Header().Set("Content-Type", "text/event-stream")
	var to io.Writer = w
	if call.Gzip {
		w.Header().Set("Content-Encoding", "gzip")
		compressor := gzip.NewWriter(w)
		defer compressor.Close()
		to = compressor
	}
	for range call.Tokens / eventTokens {
		_ = http.NewResponseController(w).Flush()
		if !call.Fast {
			time.Sleep(eventTokens * 10 * time.Millisecond)
		}
		if r.Context().Err() != nil {
			return
		}
		f.tokens.Add(eventTokens)
		_, _ = io.WriteString(to, sse(`{"choices":[{"index":0,"delta":{"content":"`+strings.Repeat("x", eventTokens*call.Chars)+`"}}]}`))
	}
	_, _ = io.WriteString(to, sse(`{"choices":[{"index":0,"delta":{},"finish_reason":"stop"}]}`,
		fmt.Sprintf(`{"choices":[],"usage":{"prompt_tokens":%d,"completion_tokens":%d}}`, promptTokens, call.Tokens), "[DONE]"))
}

// open leaves the response body unread.
func (f *sliceCluster) open(at string, call streamSpec) *http.Response {
	call.Stream = !call.NoStream
	if call.Chars == 0 {
		call.Chars = 4
	}
	if call.Model == "" {
		call.Model = "m"
	}
	fields, _ := json.Marshal(call)
	r := f.gateways[at]
	res, err := r.client.Do(r.request("POST", "/v1/chat/completions", `{"messages":[{"role":"user","content":"Hi"}],`+string(fields[1:])))
	if err != nil {
		f.t.Errorf("%+v: %v", call, err)
		return &http.Response{Body: http.NoBody}
	}
	return res
}

const outcomeComplete, outcomeAborted, outcomeRejected = "whole", "ended", "rejected"

func (f *sliceCluster) send(at string, call streamSpec) (end, body string) {
	res := f.open(at, call)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	switch body = string(text); {
	case err != nil:
		return err.Error(), body
	case res.StatusCode != http.StatusOK:
		return outcomeRejected, body
	case strings.Contains(body, `data: {"error":`):
		return outcomeAborted, body
	}
	return outcomeComplete, body
}

// wantOutcome returns the body.
func (f *sliceCluster) wantOutcome(at string, call streamSpec, want string) string {
	f.t.Helper()
	end, body := f.send(at, call)
	if end != want {
		f.t.Errorf("the response to %+v is %s, want %s: …%s", call, end, want, body[max(len(body)-300, 0):])
	}
	return body
}

// sendConcurrently spreads calls over all gateways and counts the outcomes.
func (f *sliceCluster) sendConcurrently(times int, call streamSpec) map[string]int {
	var (
		mu    sync.Mutex
		all   sync.WaitGroup
		ends  = map[string]int{}
		names = f.cluster.Names()
	)
	for i := range times {
		all.Go(func() {
			end, _ := f.send(names[i%len(names)], call)
			mu.Lock()
			defer mu.Unlock()
			ends[end]++
		})
	}
	all.Wait()
	return ends
}

// slicedKeys maps limit names to bucket keys.
var slicedKeys = map[string]string{"budget": "6$budget", "tokens": "6:tokens"}

// taken returns what is spent or reserved of the named limit.
func (f *sliceCluster) taken(name string) int64 {
	f.t.Helper()
	parse := bucket.ParseLimit
	if name == "budget" {
		parse = money.ParseLimit
	}
	amount, _, _ := strings.Cut(f.limits[name], ",")
	l, err := parse(amount)
	if err != nil {
		f.t.Fatal(err)
	}
	d, err := f.cluster.Node(f.cluster.Names()[0]).Peek(f.t.Context(), slicedKeys[name], l)
	if err != nil {
		f.t.Fatal(err)
	}
	return l.Burst - d.Remaining
}

// bill returns what the upstream charges for the model m.
func (f *sliceCluster) bill() int64 {
	return f.calls.Load()*promptTokens*inputPrice + f.tokens.Load()*outputPrice
}

// wantBillCharged checks that, once settled, both limits match the upstream's bill.
func (f *sliceCluster) wantBillCharged() {
	f.t.Helper()
	time.Sleep(3 * time.Second) // wait for settlements
	for _, name := range f.cluster.Names() {
		f.gateways[name].wantSettled()
	}
	tokens := f.calls.Load()*promptTokens + f.tokens.Load()
	if gotMoney, gotTokens := f.taken("budget"), f.taken("tokens"); gotMoney != f.bill() || gotTokens != tokens {
		f.t.Errorf("charged $%s and %d tokens, want $%s and %d", money.Format(gotMoney), gotTokens, money.Format(f.bill()), tokens)
	}
}

func (f *sliceCluster) nonHolder() string {
	if f.cluster.Holder(slicedKeys["budget"]) == "a" {
		return "b"
	}
	return "a"
}
