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
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/cluster/clustertest"
	"github.com/noriahq/noria/transport/gateway"
)

// A writing is a call to the upstream of a slicedFleet. Its answer has 100 tokens a second, in events of 20.
type writing struct {
	Model  string `json:"model"`
	Stream bool   `json:"stream"`
	Max    int    `json:"max_tokens,omitempty"`

	Fallbacks []string `json:"models,omitempty"`

	Tokens  int  `json:"tokens"`  // in the whole answer
	Chars   int  `json:"chars"`   // in a token; the gateway assumes 4
	Fast    bool `json:"fast"`    // the answer has no pauses
	Packed  bool `json:"packed"`  // the answer is compressed
	Unasked bool `json:"unasked"` // the call asks for no stream
}

// These are the sizes of an event and of the prompt in tokens, and the prices of a token in billionths of a dollar.
const (
	eventTokens, promptTokens = 20, 5
	inputPrice, outputPrice   = 1000, 10_000
)

// A slicedFleet is three gateways whose route reserves in slices of 200 tokens, before an upstream that keeps a bill.
type slicedFleet struct {
	t       *testing.T
	cluster *clustertest.Cluster
	rigs    map[string]*rig
	log     logText
	limits  map[string]string // by name

	calls, tokens atomic.Int64 // what the upstream has begun and generated
}

// newSlicedFleet returns a fleet with a limit `budget` of dollars and a limit `tokens`. Each argument has the amount, and may
// go on with further fields.
func newSlicedFleet(t *testing.T, budget, tokens string) *slicedFleet {
	t.Helper()
	f := &slicedFleet{t: t, cluster: clustertest.Start(t, "a", "b", "c"), rigs: map[string]*rig{}, limits: map[string]string{"budget": budget, "tokens": tokens}}
	text := fmt.Sprintf(`%s
limits:
  budget: {unit: usd, limit: %s}
  tokens: {unit: llm_tokens, limit: %s}
routes:
  all: {kind: openai, upstreams: ["http://up"], limits: [budget, tokens], llm: {reserve: slices, slice: 200}}
`, pricesSection(t, "m: {input: 1, output: 10}\ndear: {input: 1000, output: 10}\nodd: {input: 0.000001, output: 0.000333}"), budget, tokens)
	for _, name := range f.cluster.Names() {
		f.rigs[name] = newRigAt(t, f.cluster.Node(name), text, hosts{"up": f}, func(c *gateway.Config) { c.AccessLog = &f.log })
	}
	return f
}

// ServeHTTP answers a writing. It stops when its client leaves.
func (f *slicedFleet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call writing
	body, _ := io.ReadAll(r.Body)
	if err := json.Unmarshal(body, &call); err != nil {
		f.t.Error(err)
	}
	f.calls.Add(1)
	w.Header().Set("Content-Type", "text/event-stream")
	var to io.Writer = w
	if call.Packed {
		w.Header().Set("Content-Encoding", "gzip")
		packer := gzip.NewWriter(w)
		defer packer.Close()
		to = packer
	}
	for range call.Tokens / eventTokens {
		_ = http.NewResponseController(w).Flush()
		if !call.Fast {
			time.Sleep(eventTokens * 10 * time.Millisecond) // of the bubble's clock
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

// open sends call to the named gateway, and returns the answer with its body unread.
func (f *slicedFleet) open(at string, call writing) *http.Response {
	call.Stream = !call.Unasked
	if call.Chars == 0 {
		call.Chars = 4
	}
	if call.Model == "" {
		call.Model = "m"
	}
	fields, _ := json.Marshal(call)
	r := f.rigs[at]
	res, err := r.client.Do(r.request("POST", "/v1/chat/completions", `{"messages":[{"role":"user","content":"Hi"}],`+string(fields[1:])))
	if err != nil {
		f.t.Errorf("%+v: %v", call, err)
		return &http.Response{Body: http.NoBody}
	}
	return res
}

// The ways in which a writing ends.
const wholeAnswer, endedAnswer, refusedAnswer = "whole", "ended", "refused"

// write sends call to the named gateway. It returns the way in which the answer ends, and its body.
func (f *slicedFleet) write(at string, call writing) (end, body string) {
	res := f.open(at, call)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	switch body = string(text); {
	case err != nil:
		return err.Error(), body
	case res.StatusCode != http.StatusOK:
		return refusedAnswer, body
	case strings.Contains(body, `data: {"error":`):
		return endedAnswer, body
	}
	return wholeAnswer, body
}

// wantEnd fails the test unless call ends in the given way. It returns the body.
func (f *slicedFleet) wantEnd(at string, call writing, want string) string {
	f.t.Helper()
	end, body := f.write(at, call)
	if end != want {
		f.t.Errorf("the answer to %+v is %s, want %s: …%s", call, end, want, body[max(len(body)-300, 0):])
	}
	return body
}

// writeAll sends call that many times at once, to all gateways, and counts the ways in which the answers end.
func (f *slicedFleet) writeAll(times int, call writing) map[string]int {
	var (
		mu    sync.Mutex
		all   sync.WaitGroup
		ends  = map[string]int{}
		names = f.cluster.Names()
	)
	for i := range times {
		all.Go(func() {
			end, _ := f.write(names[i%len(names)], call)
			mu.Lock()
			defer mu.Unlock()
			ends[end]++
		})
	}
	all.Wait()
	return ends
}

// slicedKeys are the keys of the buckets, by the names of their limits.
var slicedKeys = map[string]string{"budget": "6$budget", "tokens": "6:tokens"}

// taken returns what is spent or reserved of the named limit.
func (f *slicedFleet) taken(name string) int64 {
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
func (f *slicedFleet) bill() int64 {
	return f.calls.Load()*promptTokens*inputPrice + f.tokens.Load()*outputPrice
}

// wantBillCharged fails the test unless all reservations get settled, and both limits have lost what the upstream has counted.
func (f *slicedFleet) wantBillCharged() {
	f.t.Helper()
	time.Sleep(3 * time.Second) // of the bubble's clock, for settlements
	for _, name := range f.cluster.Names() {
		f.rigs[name].settled()
	}
	tokens := f.calls.Load()*promptTokens + f.tokens.Load()
	if gotMoney, gotTokens := f.taken("budget"), f.taken("tokens"); gotMoney != f.bill() || gotTokens != tokens {
		f.t.Errorf("charged $%s and %d tokens, want $%s and %d", money.Format(gotMoney), gotTokens, money.Format(f.bill()), tokens)
	}
}

// other returns a gateway whose node does not hold the budget.
func (f *slicedFleet) other() string {
	if f.cluster.Holder(slicedKeys["budget"]) == "a" {
		return "b"
	}
	return "a"
}
