package gateway_test

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/gateway"
	"github.com/noriahq/noria/internal/testkit/testtier"
	"github.com/noriahq/noria/transport/metrics"
)

// serialPolicy gives each user one slot and room for one token reservation.
const serialPolicy = `
limits:
  slot: {key: [header.X-User], unit: concurrency, limit: 1}
  room: {key: [header.X-User], unit: llm_tokens, limit: quota 19000}
routes:
  plain: {path: /plain, upstreams: ["http://up"], limits: [slot]}
  h2: {path: /h2, upstreams: ["h2c://up"], limits: [slot]}
  model: {path: /v1, kind: openai, upstreams: ["http://up"], limits: [slot, room]}
  tokens: {path: /tokens, kind: openai, upstreams: ["http://up"], limits: [room]}
  mcp: {path: /mcp, kind: mcp, upstreams: ["http://up"], limits: [slot]}
  dead: {path: /dead, upstreams: ["http://dead"], limits: [slot]}
`

// An endCase is one way for a response to end.
type endCase struct {
	method, path, body string

	status    int
	kind      string // Content-Type
	text      string
	hasLength bool
	lingers   bool // the upstream keeps the body open for a minute; the client does not wait
}

func (e endCase) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", e.kind)
	if e.hasLength {
		w.Header().Set("Content-Length", strconv.Itoa(len(e.text)))
	}
	w.WriteHeader(e.status)
	for _, piece := range []string{e.text[:len(e.text)*9/10], e.text[len(e.text)*9/10:]} {
		_, _ = io.WriteString(w, piece)
		_ = http.NewResponseController(w).Flush()
		time.Sleep(time.Millisecond)
	}
	if e.lingers {
		select {
		case <-time.After(time.Minute):
		case <-r.Context().Done():
		}
	}
}

// send returns the status as soon as the client has the response.
func (e endCase) send(r *fixture, c *http.Client, user string) int {
	res, err := c.Do(r.request(e.method, e.path, e.body, "X-User", user))
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = res.Body.Close() })
	switch {
	case e.method == http.MethodHead, e.status == http.StatusNoContent:
	case res.StatusCode == e.status && (e.lingers || e.hasLength):
		_, err = io.ReadFull(res.Body, make([]byte, len(e.text)))
	default:
		_, err = io.ReadAll(res.Body)
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return res.StatusCode
}

func endCases() map[string]endCase {
	const (
		json, events = "application/json", "text/event-stream"
		usage        = `{"choices":[],"usage":{"prompt_tokens":3,"completion_tokens":4}}`
		done         = "data: " + usage + "\n\ndata: [DONE]\n\n"
		ping         = `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"t"}}`
		pong         = `{"jsonrpc":"2.0","id":1,"result":{}}`
	)
	whole, stream := chat(10_000, ""), chat(10_000, `,"stream":true,"stream_options":{"include_usage":true}`)
	return map[string]endCase{
		"length":             {"GET", "/plain", "", 200, "text/plain", "hello there", true, false},
		"long":               {"GET", "/plain", "", 200, "text/plain", strings.Repeat("x", 100_000), true, false},
		"length over HTTP/2": {"GET", "/h2", "", 200, "text/plain", "hello there", true, true},
		"chunks":             {"GET", "/plain", "", 200, "text/plain", "hello there", false, false},
		"empty":              {"GET", "/plain", "", 200, "text/plain", "", true, false},
		"HEAD":               {"HEAD", "/plain", "", 200, "text/plain", "hello there", true, false},
		"204":                {"GET", "/plain", "", 204, "text/plain", "", false, false},
		"upstream's error":   {"POST", "/v1/chat/completions", whole, 500, json, `{"error":{}}`, true, false},
		"dead upstream":      {"GET", "/dead", "", 502, "", "", false, false},
		"model":              {"POST", "/v1/chat/completions", whole, 200, json, usage, true, false},
		"tokens only":        {"POST", "/tokens/chat/completions", whole, 200, json, usage, true, false},
		"model in chunks":    {"POST", "/v1/chat/completions", whole, 200, json, usage, false, true},
		"[DONE]":             {"POST", "/v1/chat/completions", stream, 200, events, done, false, true},
		"[DONE], plain":      {"POST", "/plain", stream, 200, events, done, false, true},
		"message_stop": {
			"POST", "/v1/messages", stream, 200, events,
			"data: {\"usage\":{\"input_tokens\":3,\"output_tokens\":4}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
			false, true,
		},
		"response.completed": {
			"POST", "/v1/responses", `{"model":"m","input":"hi","max_output_tokens":10000,"stream":true}`, 200, events,
			`data: {"type":"response.completed","response":{"usage":{"input_tokens":3,"output_tokens":4}}}` + "\n\n", false, true,
		},
		"Ollama": {
			"POST", "/v1/api/chat", `{"model":"m","options":{"num_predict":10000}}`, 200, "application/x-ndjson",
			`{"done":false}` + "\n" + `{"done":true,"prompt_eval_count":3,"eval_count":4}` + "\n", false, true,
		},
		"MCP":        {"POST", "/mcp", ping, 200, json, pong, true, false},
		"MCP events": {"POST", "/mcp", ping, 200, events, "event: message\r\ndata: " + pong + "\r\n\r\n", false, true},
	}
}

// Back-to-back requests are never rejected at any node, although settlements travel more slowly
// than requests.
func TestReleasedBeforeTheEnd(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		c.Net.SetLatency(5 * time.Millisecond)
		for name, e := range endCases() {
			gateways := []*fixture{
				newFixtureAt(t, c.Node("a"), serialPolicy, hosts{"up": e}), newFixtureAt(t, c.Node("b"), serialPolicy, hosts{"up": e}),
			}
			for protocol, clients := range map[string][]*http.Client{
				"HTTP/1": {gateways[0].client, gateways[1].client}, "HTTP/2": {gateways[0].http2(), gateways[1].http2()},
			} {
				for i := range 4 {
					if got := e.send(gateways[i%2], clients[i%2], name+protocol); got != e.status {
						t.Errorf("%s, %s: request %d gets %d, want %d", name, protocol, i+1, got, e.status)
					}
				}
			}
		}
		time.Sleep(2 * time.Minute) // the upstreams end
	})
}

// A request keeps its slot during events that only resemble the last one.
func TestSlotIsKeptUntilTheEnd(t *testing.T) {
	const events = "text/event-stream"
	stream := chat(10, `,"stream":true`)
	for name, e := range map[string]endCase{
		"text of the model": {
			"POST", "/v1/chat/completions", stream, 200, events,
			`data: {"delta":{"type":"message_stop"},"text":"[DONE]\"}"}` + "\n\n", false, true,
		},
		"a subscription": {"GET", "/plain", "", 200, events, "data: [DONE]\n\n", false, true},
		"a watch":        {"POST", "/plain", "", 200, "application/json", `{"type":"error"}`, false, true},
		"MCP's notification": {
			"POST", "/mcp", `{"id":1,"method":"tools/call","params":{"name":"t"}}`, 200, events,
			`data: {"method":"m","params":{"result":1}}` + "\n\n", false, true,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, serialPolicy, hosts{"up": e})
			e.send(r, r.client, "ann")
			if res, _ := r.do("GET", "/plain", "", "X-User", "ann"); res.StatusCode != http.StatusTooManyRequests {
				t.Errorf("%s: a second request gets %d, want 429", name, res.StatusCode)
			}
			time.Sleep(2 * time.Minute)
		})
	}
}

// Usage that an upstream reports after its last event is charged too, once, and even beyond the limit.
func TestUsageAfterTheLastEvent(t *testing.T) {
	testtier.Slow(t)
	for _, output := range []int64{1, 300, 1500} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				fmt.Fprintf(w, "data: {\"choices\":[{\"delta\":{\"content\":%q}}]}\n\ndata: [DONE]\n\n", strings.Repeat("four", 50))
				_ = http.NewResponseController(w).Flush()
				time.Sleep(time.Millisecond)
				fmt.Fprintf(w, "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":2,\"completion_tokens\":%d}}\n\n", output)
			})})
			r.do("POST", "/v1/chat/completions", chat(500, `,"stream":true`), "X-User", "ann")
			r.wantSettled()
			refilled := int64(0)
			if output > 1000 {
				refilled = 1000
				time.Sleep(time.Hour)
			}
			if got := 1000 + refilled - r.remaining("ann"); got != 2+output {
				t.Errorf("%d tokens are charged, want %d", got, 2+output)
			}
		})
	}
}

// The response is delayed by at most 500ms, and the slot is freed once the holder recovers. The
// retried settlement is not counted as an error.
func TestStalledHolderDelayIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		counts, log := metrics.NewDecisions("a"), &syncBuffer{}
		counts.LogErrorsTo(slog.New(slog.NewTextHandler(log, nil)))
		r := newFixtureAt(t, c.Node("a"), serialPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				c.Freeze("b")
			}
			fmt.Fprint(w, "hello")
		})}, func(config *gateway.Config) {
			l := counts.Limiter("gateway", c.Node("a"), nil)
			config.Limiter, config.Meter = l, l
		})
		longest := time.Duration(0)
		for user := range 12 {
			began := time.Now()
			r.do("POST", "/plain", "", "X-User", strconv.Itoa(user))
			longest = max(longest, time.Since(began))
			c.Thaw("b")
			time.Sleep(time.Second)
			if res, body := r.do("GET", "/plain", "", "X-User", strconv.Itoa(user)); res.StatusCode != http.StatusOK {
				t.Errorf("a second after the holder is back: %d %s", res.StatusCode, body)
			}
		}
		if longest < 40*time.Millisecond || longest > 550*time.Millisecond {
			t.Errorf("the slowest response takes %v, want a wait for the holder of 500ms at most", longest)
		}
		if log.String() != "" {
			t.Errorf("all requests were decided, and the log has %s", log)
		}
	})
}

// A real Close frame frees the slot, but the same bytes in a payload do not.
func TestReleasedBeforeTheCloseFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const closing = "\x88\x00"
		data := "\x82\x02" + closing + "\x82\x7e\x01\x00" + strings.Repeat(closing, 128) +
			"\x82\x7f\x00\x00\x00\x00\x00\x01\x00\x00" + strings.Repeat(closing, 1<<15)
		r := newFixture(t, serialPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Upgrade") == "" {
				return
			}
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			for _, piece := range []string{
				"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n", data, closing,
			} {
				_, _ = io.WriteString(conn, piece)
				time.Sleep(time.Second)
			}
		})})
		res, err := r.client.Do(r.request("GET", "/plain", "", "X-User", "ann", "Connection", "Upgrade", "Upgrade", "websocket"))
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		frames := bufio.NewReader(res.Body)
		for _, step := range []struct{ bytes, want int }{{len(data), http.StatusTooManyRequests}, {len(closing), http.StatusOK}} {
			if _, err := frames.Discard(step.bytes); err != nil {
				t.Fatal(err)
			}
			if next, _ := r.do("GET", "/plain", "", "X-User", "ann"); next.StatusCode != step.want {
				t.Errorf("after %d more bytes a request gets %d, want %d", step.bytes, next.StatusCode, step.want)
			}
		}
		time.Sleep(2 * time.Second)
	})
}

// After a failover mid-request, the new holder has a replica of the unreleased slot, yet admits the
// next request.
func TestReleasedAtSuccessorBeforeNextRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b", "c")
		r := newFixtureAt(t, c.Node("a"), serialPolicy,
			hosts{"up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })})
		time.AfterFunc(500*time.Millisecond, func() { c.Freeze("c") })
		var users sync.WaitGroup
		for user := range 60 {
			users.Go(func() {
				for i := range 3 {
					if res, body := r.do("GET", "/plain", "", "X-User", strconv.Itoa(user)); res.StatusCode != http.StatusOK {
						t.Errorf("request %d of user %d: %d %s", i+1, user, res.StatusCode, body)
					}
				}
			})
		}
		users.Wait()
		r.wantSettled()
	})
}
