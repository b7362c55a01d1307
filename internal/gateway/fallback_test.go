package gateway_test

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const twoUpstreamPolicy = `
trusted_proxies: [192.0.2.0/24]
identities: {header: {id: X-User}, anonymous: allow}
limits:
  tokens: {unit: llm_tokens, key: identity.id, limit: quota 1000}
routes:
  plain: {path: /, upstreams: ["http://bad", "http://good"]}
  never: {path: /never, upstreams: ["http://bad", "http://good"], retries: 0}
  model: {kind: openai, path: /v1, upstreams: ["http://bad", "http://good"], limits: [tokens]}
`

const chatBody = `{"model":"m","messages":[{"role":"user","content":"hello"}],"max_tokens":10}`

// If an upstream rejects a request, another one gets it, unless the first may have executed it.
func TestUpstreamFallback(t *testing.T) {
	testtier.Slow(t)
	big := strings.Repeat("x", 100<<10)
	for _, c := range []struct {
		method, path, body string
		headers            []string
		passedOn           string // statuses after which no other upstream is tried
	}{
		{"GET", "/", "", nil, "404 504"},
		{"GET", "/never", "", nil, "429 500 502 503 529 404 501 504"},
		{"POST", "/", "pay", nil, "429 500 502 503 529 404 501 504"},
		{"POST", "/", "pay", []string{"Idempotency-Key", "1"}, "404 504"},
		{"POST", "/", "", nil, "429 500 502 503 529 404 501 504"},
		{"DELETE", "/", "", nil, "500 502 404 501 504"},
		{"POST", "/", big, nil, "429 500 502 503 529 404 501 504"},                       // it is streamed, and not kept
		{"POST", "/v1/chat/completions", `{"model":"m","max_tokens":1}`, nil, "404 504"}, // no conversation, so upstreams alternate
		{"POST", "/v1/files", "file", nil, "500 502 404 501 504"},
	} {
		for _, status := range []int{429, 500, 502, 503, 529, 404, 501, 504} {
			synctest.Test(t, func(t *testing.T) {
				var calls atomic.Int64
				r := newFixture(t, twoUpstreamPolicy, hosts{
					"bad": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						calls.Add(1)
						_, _ = io.Copy(io.Discard, r.Body)
						w.WriteHeader(status)
					}),
					"good": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
						b, err := io.ReadAll(r.Body)
						if err != nil || len(b) < len(c.body) {
							t.Errorf("%s %s after %d: the other upstream gets %d bytes, %v", c.method, c.path, status, len(b), err)
						}
					}),
				})
				rejected := 0
				for range 4 {
					if res, _ := r.do(c.method, c.path, c.body, append(c.headers, "X-User", "ann")...); res.StatusCode == status {
						rejected++
					} else if res.StatusCode != http.StatusOK {
						t.Errorf("%s %s after %d: %d", c.method, c.path, status, res.StatusCode)
					}
				}
				if want := strings.Contains(c.passedOn, strconv.Itoa(status)); calls.Load() != 2 ||
					(rejected == 2) != want || rejected != 0 && !want {
					t.Errorf("%s %s: %d of 4 get %d, and the upstream was called %d times; want it forwarded: %v",
						c.method, c.path, rejected, status, calls.Load(), want)
				}
			})
		}
	}
}

func TestLastUpstreamRejectionIsForwarded(t *testing.T) {
	reject := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(http.StatusTooManyRequests)
		_, _ = io.WriteString(w, "slow down")
	})
	for _, other := range []http.Handler{reject, nil} { // nobody listens at nil
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, twoUpstreamPolicy, hosts{"bad": reject, "good": other})
			for range 6 {
				res, body := r.do("GET", "/", "")
				if res.StatusCode != http.StatusTooManyRequests || body != "slow down" || res.Header.Get("Retry-After") != "7" {
					t.Errorf("got %d %q %v, want the upstream's 429", res.StatusCode, body, res.Header)
				}
			}
		})
	}
}

func TestFallbackIsChargedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoUpstreamPolicy, hosts{
			"bad": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusServiceUnavailable)
				_, _ = io.WriteString(w, `{"usage":{"prompt_tokens":500,"completion_tokens":0,"total_tokens":500}}`)
			}),
			"good": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_, _ = io.WriteString(w,
					`{"choices":[{"message":{"content":"hi"}}],"usage":{"prompt_tokens":8,"completion_tokens":2,"total_tokens":10}}`)
			}),
		})
		for range 10 {
			if res, body := r.do("POST", "/v1/chat/completions", chatBody, "X-User", "ann"); res.StatusCode != http.StatusOK {
				t.Errorf("got %d %s", res.StatusCode, body)
			}
			r.wantSettled()
		}
		res, _ := r.do("POST", "/v1/chat/completions", chatBody, "X-User", "ann")
		if left := res.Header.Get("X-Ratelimit-Remaining-Tokens"); left < "850" || left > "900" {
			t.Errorf("%s of 1000 tokens are left after 10 calls of 10 and one that is running", left)
		}
	})
}

func TestUpstreamIsAvoidedDuringRetryAfter(t *testing.T) {
	for _, c := range []struct {
		path   string
		status int
		after  string
		calls  int64 // of 10 requests, those that reach the rejecting upstream
	}{
		{"/v1/chat/completions", 429, "20", 1},
		{"/v1/chat/completions", 503, "20", 1},
		{"/v1/chat/completions", 429, "", 5},
		{"/v1/chat/completions", 429, "-1", 5},
		{"/", 429, "20", 5}, // the 429 may apply to one caller only
		{"/", 503, "20", 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			r := newFixture(t, twoUpstreamPolicy,
				hosts{"good": http.HandlerFunc(hello), "bad": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
					calls.Add(1)
					if c.after != "" {
						w.Header().Set("Retry-After", c.after)
					}
					w.WriteHeader(c.status)
				})})
			spend := func() int64 {
				calls.Store(0)
				for range 10 { // without a conversation, which would prefer one upstream
					if res, _ := r.do("POST", c.path, `{"model":"m","max_tokens":1}`, "X-User", "ann", "Idempotency-Key", "1"); res.StatusCode != http.StatusOK {
						t.Errorf("%s after %d: got %d", c.path, c.status, res.StatusCode)
					}
				}
				return calls.Load()
			}
			if got := spend(); got != c.calls {
				t.Errorf("%s: an upstream that returns %d and Retry-After %q gets %d of 10 requests, want %d",
					c.path, c.status, c.after, got, c.calls)
			}
			time.Sleep(21 * time.Second)
			if got := spend(); got != c.calls {
				t.Errorf("%s: it gets %d of 10 requests after that time, want %d", c.path, got, c.calls)
			}
		})
	}
}

func TestModelCallIsRetriedAfterDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoUpstreamPolicy,
			hosts{"good": http.HandlerFunc(hello), "bad": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				panic(http.ErrAbortHandler)
			})})
		for range 4 {
			if res, body := r.do("POST", "/v1/chat/completions", chatBody, "X-User", "ann"); res.StatusCode != http.StatusOK {
				t.Errorf("got %d %s", res.StatusCode, body)
			}
		}
	})
}
