package gateway_test

import (
	"bufio"
	"compress/gzip"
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
)

const tokenPolicy = `
identities:
  header: {id: X-User}
trusted_proxies: [192.0.2.0/24]
limits:
  tokens: {key: [identity.id], unit: llm_tokens, limit: 1000/h}
routes:
  openai: {path: /v1, kind: openai, upstreams: ["http://up"], limits: [tokens]}
  anthropic: {path: /anthropic, kind: anthropic, upstreams: ["http://up"], limits: [tokens]}
`

func chat(maxTokens int, more string) string {
	return fmt.Sprintf(`{"model":"m","max_tokens":%d,"messages":[{"role":"user","content":"hi"}]%s}`, maxTokens, more)
}

func (r *fixture) remaining(user string) int64 {
	r.t.Helper()
	res, body := r.do("POST", "/v1/chat/completions", chat(100_000, ""), "X-User", user) // it is denied, so it costs nothing
	if res.StatusCode != http.StatusTooManyRequests {
		r.t.Fatalf("a call for 100,000 of 1,000 tokens: %d %s", res.StatusCode, body)
	}
	var n int64
	if _, err := fmt.Sscan(res.Header.Get("X-Ratelimit-Remaining-Tokens"), &n); err != nil {
		r.t.Fatalf("no remaining tokens in %v", res.Header)
	}
	return n
}

// usageUpstream returns an upstream that reports this usage for every call.
func usageUpstream(prompt, completion int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var call struct {
			Stream bool `json:"stream"`
			Usage  struct {
				Include bool `json:"include_usage"`
			} `json:"stream_options"`
		}
		if err := json.NewDecoder(r.Body).Decode(&call); err != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		usage := fmt.Sprintf(`"usage":{"prompt_tokens":%d,"completion_tokens":%d,"total_tokens":%d}`, prompt, completion, prompt+completion)
		if !call.Stream {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"object":"chat.completion","choices":[{"message":{"content":"hello"}}],%s}`, usage)
			return
		}
		w.Header().Set("Content-Type", "text/event-stream")
		for range 3 {
			fmt.Fprint(w, `data: {"object":"chat.completion.chunk","choices":[{"delta":{"content":"hello there, "}}]}`+"\n\n")
			_ = http.NewResponseController(w).Flush()
			time.Sleep(time.Second)
		}
		if call.Usage.Include {
			fmt.Fprint(w, `data: {"object":"chat.completion.chunk","choices":[],`+usage+"}\n\n")
		}
		fmt.Fprint(w, "data: [DONE]\n\n")
	})
}

// A call reserves its estimate, and is charged by the usage that the upstream reports, in JSON and in a stream.
func TestTokensAreSettled(t *testing.T) {
	for _, more := range []string{"", `,"stream":true`, `,"stream":true,"stream_options":{"include_usage":true}`} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(11, 30)})
			res, body := r.do("POST", "/v1/chat/completions", chat(500, more), "X-User", "ann")
			if res.StatusCode != http.StatusOK || !strings.Contains(body, "hello") {
				t.Fatalf("%d %s", res.StatusCode, body)
			}
			if strings.Contains(body, "usage") == (more == `,"stream":true`) {
				t.Errorf("with %q the client got %s", more, body)
			}
			r.wantSettled()
			if got := r.remaining("ann"); got != 1000-41 {
				t.Errorf("with %q %d tokens are left of 1000 after 41", more, got)
			}
		})
	}
}

// Some upstreams ignore case or normalize paths.
func TestCostIgnoresPathSpelling(t *testing.T) {
	for _, path := range []string{
		"/v1/Chat/Completions", "/v1/CHAT/COMPLETIONS/", "/v1//Chat//Completions", "/v1/chat%2FCompletions",
		"/v1/proxy/V1/chat/Completions",
	} {
		synctest.Test(t, func(t *testing.T) {
			var seen string
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				seen = r.RequestURI
				usageUpstream(11, 30).ServeHTTP(w, r)
			})})
			res, body := r.do("POST", path, chat(500, `,"stream":true`), "X-User", "ann")
			if res.StatusCode != http.StatusOK || seen != path {
				t.Fatalf("%s: %d %s, and the upstream saw %s", path, res.StatusCode, body, seen)
			}
			r.wantSettled()
			if got := r.remaining("ann"); got != 1000-41 {
				t.Errorf("%s: %d tokens are left of 1000 after 41", path, got)
			}
		})
	}
}

func TestConcurrentCallsStayWithinTokenLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(10, 90)})
		var admitted sync.Map
		var calls sync.WaitGroup
		for i := range 100 {
			calls.Go(func() {
				res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(100, `,"stream":true`), "X-User", "ann"))
				if err != nil {
					t.Error(err)
					return
				}
				defer res.Body.Close()
				_, _ = io.Copy(io.Discard, res.Body)
				if res.StatusCode == http.StatusOK {
					admitted.Store(i, true)
				}
			})
		}
		calls.Wait()
		r.wantSettled()
		n := 0
		admitted.Range(func(any, any) bool { n++; return true })
		if n < 5 || n > 10 {
			t.Errorf("%d calls of 100 tokens each were admitted concurrently on 1000", n)
		}
		if got := r.remaining("ann"); got > int64(1000-100*n)+1 {
			t.Errorf("%d tokens are left after %d calls of 100", got, n)
		}
	})
}

func TestUpstreamErrorsAreFree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var status atomic.Int64
		r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if status.Load() == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(int(status.Load()))
			fmt.Fprint(w, `{"error":{}}`)
		})})
		for _, want := range []int64{500, 400, 429, 0} {
			status.Store(want)
			r.do("POST", "/v1/chat/completions", chat(500, ""), "X-User", "ann")
			r.wantSettled()
			if got := r.remaining("ann"); got != 1000 {
				t.Errorf("after an upstream's %d %d tokens are left of 1000", want, got)
			}
		}
	})
}

func TestAbortedStreamChargesReceivedPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			for {
				fmt.Fprint(w, `data: {"object":"chat.completion.chunk","choices":[{"delta":{"content":"four by four by "}}]}`+"\n\n")
				_ = http.NewResponseController(w).Flush()
				select {
				case <-time.After(time.Second):
				case <-r.Context().Done():
					return
				}
			}
		})})
		ctx, leave := context.WithCancel(t.Context())
		res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(500, `,"stream":true`), "X-User", "ann").WithContext(ctx))
		if err != nil {
			t.Fatal(err)
		}
		lines := bufio.NewReader(res.Body)
		for range 10 { // five events of four tokens
			if _, err := lines.ReadString('\n'); err != nil {
				t.Fatal(err)
			}
		}
		leave()
		_ = res.Body.Close()
		synctest.Wait()
		r.wantSettled()
		if got := r.remaining("ann"); got > 1000-20 || got < 1000-60 {
			t.Errorf("%d tokens are left of 1000 after a client has disconnected from a stream after about 20", got)
		}
	})
}

// Canceling before the response costs the estimate, because the upstream continues. A stream costs
// only its prompt.
func TestTokensOfCanceledCalls(t *testing.T) {
	for more, most := range map[string]int64{"": 220, `,"stream":true`: 120} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body) // servers detect disconnects only after the body
				<-r.Context().Done()
			})})
			ctx, leave := context.WithTimeout(t.Context(), time.Second)
			defer leave()
			long := strings.Repeat("four", 100)
			res, err := r.client.Do(r.request("POST", "/v1/chat/completions",
				strings.Replace(chat(100, more), "hi", long, 1), "X-User", "ann").WithContext(ctx))
			if err == nil {
				_ = res.Body.Close()
				t.Fatal("got a response")
			}
			time.Sleep(time.Second)
			r.wantSettled()
			if got := 1000 - r.remaining("ann"); got < most-20 || got > most {
				t.Errorf("with %q a call with a prompt of about 100 tokens and a response of 100 costs %d, want %d to %d",
					more, got, most-20, most)
			}
		})
	}
}

// A disconnect costs the received part even if the upstream reports zero usage or compresses the stream.
func TestTokensOfPlaceholders(t *testing.T) {
	for _, encoding := range []string{"", "gzip"} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/event-stream")
				out := io.Writer(w)
				flush := func() error { return nil }
				if encoding == "gzip" {
					w.Header().Set("Content-Encoding", "gzip")
					compressed := gzip.NewWriter(w)
					out, flush = compressed, compressed.Flush
				}
				for r.Context().Err() == nil {
					fmt.Fprint(out, `data: {"choices":[{"delta":{"content":"four by four by "}}],"usage":{"prompt_tokens":0,"completion_tokens":0}}`+"\n\n")
					_ = flush()
					_ = http.NewResponseController(w).Flush()
					time.Sleep(time.Second)
				}
			})})
			ctx, leave := context.WithTimeout(t.Context(), 9500*time.Millisecond) // ten events of four tokens
			defer leave()
			res, err := r.client.Do(r.request("POST", "/v1/chat/completions", chat(500, `,"stream":true`),
				"X-User", "ann").WithContext(ctx))
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.Copy(io.Discard, res.Body)
			_ = res.Body.Close()
			synctest.Wait()
			r.wantSettled()
			if got := 1000 - r.remaining("ann"); got < 40 || got > 60 {
				t.Errorf("with encoding %q a stream that was canceled after 40 tokens costs %d", encoding, got)
			}
		})
	}
}

// WebSocket tokens cannot be counted, so routes with enforced token limits reject upgrades and
// suggest an alternative.
func TestWebSocketsAndTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := startCluster(t, "a").Node("a")
		tries := strings.Replace(tokenPolicy, "limit: 1000/h", "limit: 1000/h, shadow: true", 1)
		plain := strings.NewReplacer("unit: llm_tokens, ", "").Replace(tokenPolicy)
		for _, c := range []struct {
			policy, path, protocol string
			want                   int
			wantText               string
		}{
			{tokenPolicy, "/v1/responses", "websocket", 426, "POST to /v1/responses"},
			{tokenPolicy, "/v1/realtime?model=m", "WebSocket", 426, `"invalid_request_error"`},
			{tokenPolicy, "/anthropic/v1/messages", "foo, websocket", 426, `"type":"error"`},
			{tokenPolicy, "/v1/responses", "h2c", 200, "hello"},
			{tries, "/v1/responses", "websocket", 200, "hello"},
			{plain, "/v1/responses", "websocket", 200, "hello"},
		} {
			r := newFixtureAt(t, node, c.policy, hosts{"up": http.HandlerFunc(hello)})
			res, body := r.do("GET", c.path, "", "X-User", "ann", "Connection", "keep-alive, Upgrade", "Upgrade", c.protocol)
			if res.StatusCode != c.want || !strings.Contains(body, c.wantText) {
				t.Errorf("GET %s with Upgrade: %s: %d %s, want %d with %s", c.path, c.protocol, res.StatusCode, body, c.want, c.wantText)
			}
			if got := res.Header.Get("Upgrade"); (got != "") != (c.want == 426) {
				t.Errorf("GET %s with Upgrade: %s: %d has Upgrade: %q", c.path, c.protocol, res.StatusCode, got)
			}
		}
	})
}

func TestCachedDenialSkipsOtherLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		r := newFixtureAt(t, c.Node("a"), threeLimitPolicy, hosts{"up": http.HandlerFunc(hello)})
		for i := range 12 { // some of these keys are on the other node
			user := fmt.Sprintf("user-%d", i)
			for range 5 {
				res, _ := r.do("GET", "/", "", "X-User", user, "X-Tier", "free")
				for part := range strings.SplitSeq(res.Header.Get("RateLimit"), ", ") {
					if strings.HasSuffix(part, ";r=0;t=0") {
						t.Errorf("%s: %d reports %q for a limit that was not checked", user, res.StatusCode, part)
					}
				}
			}
		}
	})
}

func TestInvalidCallsGetSDKErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, tokenPolicy, hosts{"up": usageUpstream(1, 1)})
		for _, c := range []struct {
			path, body string
			want       int
			wantText   string
		}{
			{"/v1/chat/completions", `{"model":`, 400, `"invalid_request_error"`},
			{"/v1/chat/completions", `[]`, 400, `"invalid_request_error"`},
			{"/v1/chat/completions", ``, 400, `"invalid_request_error"`},
			{"/anthropic/v1/messages", `nonsense`, 400, `{"type":"error"`},
			{"/v1/chat/completions", strings.Repeat(" ", 33<<20), 413, `"error"`},
		} {
			res, body := r.do("POST", c.path, c.body, "X-User", "ann")
			if res.StatusCode != c.want || !strings.Contains(body, c.wantText) {
				t.Errorf("POST %s with %.20q: %d %s, want %d with %s", c.path, c.body, res.StatusCode, body, c.want, c.wantText)
			}
		}
		r.wantSettled()
	})
}

const twoSlotPolicy = `
limits:
  busy: {key: [route], unit: concurrency, limit: 2}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [busy]}
`

// A slot is freed when its request ends or its client disconnects.
func TestConcurrency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		r := newFixture(t, twoSlotPolicy, hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		})})
		statuses := make(chan int, 10)
		send := func(ctx context.Context) {
			res, err := r.client.Do(r.request("GET", "/", "").WithContext(ctx))
			if err != nil {
				statuses <- 0
				return
			}
			_ = res.Body.Close()
			statuses <- res.StatusCode
		}
		ctx, leave := context.WithCancel(t.Context())
		go send(ctx)
		go send(t.Context())
		time.Sleep(30 * time.Second) // longer than a slot lasts without renewal
		go send(t.Context())
		if s := <-statuses; s != http.StatusTooManyRequests {
			t.Errorf("a third concurrent request: %d, want 429", s)
		}
		leave()
		<-statuses
		time.Sleep(100 * time.Millisecond)
		go send(t.Context())
		time.Sleep(time.Second)
		close(release)
		if a, b := <-statuses, <-statuses; a != http.StatusOK || b != http.StatusOK {
			t.Errorf("after one has ended: %d and %d, want 200 for both", a, b)
		}
		r.wantSettled()
	})
}

func TestSlotsExpireAfterGatewayCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, "a", "b")
		blocks := hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })}
		dying, other := newFixtureAt(t, c.Node("a"), twoSlotPolicy, blocks), newFixtureAt(t, c.Node("b"),
			twoSlotPolicy, hosts{"up": http.HandlerFunc(hello)})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 2 {
			go func() {
				if res, err := dying.client.Do(dying.request("GET", "/", "").WithContext(ctx)); err == nil {
					_ = res.Body.Close()
				}
			}()
		}
		time.Sleep(20 * time.Second)
		if res, _ := other.do("GET", "/", ""); res.StatusCode != http.StatusTooManyRequests {
			t.Errorf("with both slots taken: %d, want 429", res.StatusCode)
		}
		dying.stop() // nothing is renewed or settled after this
		time.Sleep(10 * time.Second)
		if res, _ := other.do("GET", "/", ""); res.StatusCode != http.StatusOK {
			t.Errorf("10s after the gateway died: %d, want 200", res.StatusCode)
		}
	})
}
