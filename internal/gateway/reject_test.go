package gateway_test

import (
	"context"
	"io"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// twoCallPolicy fits two concurrent 4,096-token calls under each kind of limit.
const twoCallPolicy = `
identities:
  header: {id: X-User}
trusted_proxies: [192.0.2.0/24]
limits:
  day: {key: [identity.id], unit: llm_tokens, limit: quota 10000 per day}
  once: {key: [identity.id], unit: llm_tokens, limit: quota 10000}
  rate: {key: [identity.id], unit: llm_tokens, limit: 10000/m}
  slots: {key: [identity.id], unit: concurrency, limit: 2}
  bytes: {key: [identity.id], unit: bytes, limit: quota 200}
routes:
  day: {path: /day, kind: openai, upstreams: ["http://up"], limits: [day], queue: {wait: 100ms}}
  once: {path: /once, kind: openai, upstreams: ["http://up"], limits: [once], queue: {wait: 100ms}}
  rate: {path: /rate, kind: anthropic, upstreams: ["http://up"], limits: [rate]}
  slots: {path: /slots, kind: openai, upstreams: ["http://up"], limits: [slots]}
  bytes: {path: /bytes, upstreams: ["http://up"], limits: [bytes]}
`

func delayed(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(time.Second)
		h.ServeHTTP(w, r)
	})
}

// startTwoCalls returns while both are in flight.
func (r *fixture) startTwoCalls(path string) (wait func()) {
	ended := make(chan struct{}, 2)
	for range 2 {
		go func() {
			defer func() { ended <- struct{}{} }()
			if res, body := r.do("POST", path, chat(4096, ""), "X-User", "ann"); res.StatusCode != http.StatusOK {
				r.t.Errorf("%s: one of two calls gets %d %s", path, res.StatusCode, body)
			}
		}()
	}
	time.Sleep(500 * time.Millisecond)
	return func() { <-ended; <-ended }
}

// A rejection caused by reservations, at any gateway, says so and suggests an early retry, which succeeds.
func TestReservedIsNotSpent(t *testing.T) {
	for _, nodes := range [][]string{{"a"}, {"a", "b"}} {
		for _, path := range []string{
			"/day/chat/completions", "/once/chat/completions", "/rate/v1/messages", "/slots/chat/completions", "/bytes",
		} {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, nodes...)
				up := hosts{"up": delayed(usageUpstream(20, 30))}
				first := newFixtureAt(t, c.Node("a"), twoCallPolicy, up)
				other := first
				if len(nodes) > 1 {
					other = newFixtureAt(t, c.Node("b"), twoCallPolicy, up)
				}
				wait := first.startTwoCalls(path)
				res, body := other.do("POST", path, chat(4096, ""), "X-User", "ann")
				h, expected := res.Header, "reserved the rest and will return unused tokens. Retry in 1s"
				if strings.HasPrefix(path, "/slots") {
					expected = `Concurrency limit \"slots\" (2) exceeded: requested 1, remaining 0. Retry in 1s`
				}
				if res.StatusCode != http.StatusTooManyRequests || h.Get("Retry-After") != "1" || h.Get("X-Should-Retry") != "" ||
					!strings.Contains(body, expected) || strings.Contains(body, "insufficient_quota") {
					t.Errorf("%v %s: %d, Retry-After %q, X-Should-Retry %q, %s; want a Retry-After of a second",
						nodes, path, res.StatusCode, h.Get("Retry-After"), h.Get("X-Should-Retry"), body)
				}
				if res, _ = other.do("POST", path, chat(4096, ""),
					"X-User", "ann", "X-Stainless-Retry-Count", "1"); res.Header.Get("Retry-After") != "4" {
					t.Errorf("%v %s: for the second attempt Retry-After is %q, want 4", nodes, path, res.Header.Get("Retry-After"))
				}
				wait()
				time.Sleep(time.Second)
				if path == "/bytes" {
					return // its responses are long
				}
				if res, body = other.do("POST", path, chat(4096, ""), "X-User", "ann"); res.StatusCode != http.StatusOK {
					t.Errorf("%v %s: a second later %d %s", nodes, path, res.StatusCode, body)
				}
			})
		}
	}
}

// An SDK's last attempt should come after the reserving calls have ended.
func TestRetryAfterFollowsCallDuration(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		for took, want := range map[time.Duration][3]string{
			2 * time.Second: {"1", "4", "15"}, 20 * time.Second: {"1", "20", "40"}, 5 * time.Minute: {"1", "30", "55"},
		} {
			r := newFixture(t, twoCallPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(took)
				usageUpstream(20, 30).ServeHTTP(w, r)
			})})
			r.do("POST", "/slots/chat/completions", chat(9, ""), "X-User", "ann")
			r.wantSettled()
			slow := make(chan struct{}, 2)
			for range 2 {
				go func() { r.do("POST", "/slots/chat/completions", chat(9, ""), "X-User", "ann"); slow <- struct{}{} }()
			}
			synctest.Wait()
			for i, want := range want {
				res, body := r.do("POST", "/slots/chat/completions", chat(9, ""),
					"X-User", "ann", "X-Stainless-Retry-Count", strconv.Itoa(i))
				if res.StatusCode != http.StatusTooManyRequests || res.Header.Get("Retry-After") != want {
					t.Errorf("calls take %v, try %d: %d, Retry-After %q, want %s: %s",
						took, i+1, res.StatusCode, res.Header.Get("Retry-After"), want, body)
				}
			}
			<-slow
			<-slow
		}
	})
}

func TestSpentQuotaUsesOpenAIErrorCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoCallPolicy, hosts{"up": usageUpstream(20, 9970)})
		for path, after := range map[string]bool{"/day/chat/completions": true, "/once/chat/completions": false} {
			if res, body := r.do("POST", path, chat(4096, ""), "X-User", "ann"); res.StatusCode != http.StatusOK {
				t.Fatalf("%s: %d %s", path, res.StatusCode, body)
			}
			r.wantSettled()
			res, body := r.do("POST", path, chat(4096, ""), "X-User", "ann")
			if res.StatusCode != http.StatusTooManyRequests || res.Header.Get("X-Should-Retry") != "false" ||
				!strings.Contains(body, `"type":"insufficient_quota"`) || !strings.Contains(body, `"code":"insufficient_quota"`) {
				t.Errorf("%s: %d %v %s", path, res.StatusCode, res.Header, body)
			}
			if got := res.Header.Get("X-Ratelimit-Reset-Tokens") != ""; got != after {
				t.Errorf("%s: reset is %q", path, res.Header.Get("X-Ratelimit-Reset-Tokens"))
			}
			if got := res.Header.Get("X-Ratelimit-Remaining-Tokens"); got != "10" {
				t.Errorf("%s: %s tokens remain, want 10", path, got)
			}
		}
	})
}

// The headers show that the other limits were not charged.
func TestRemainingAfterRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits:
  requests: {key: [], limit: 1/h}
  tokens: {key: [], unit: llm_tokens, limit: quota 200000}
  slots: {key: [], unit: concurrency, limit: 9}
routes:
  all: {path: /, kind: openai, upstreams: ["http://up"], limits: [tokens, slots, requests]}
`, hosts{"up": usageUpstream(1, 1)})
		r.do("POST", "/v1/chat/completions", chat(50_000, ""))
		r.wantSettled()
		res, _ := r.do("POST", "/v1/chat/completions", chat(50_000, ""))
		if got, want := res.Header.Get("RateLimit"), `"tokens";r=199998, "slots";r=9;t=0, "requests";r=0;t=3600`; res.StatusCode != http.StatusTooManyRequests ||
			got != want {
			t.Errorf("%d with RateLimit %q, want 429 with %q", res.StatusCode, got, want)
		}
		if got, want := res.Header.Get("RateLimit-Policy"), `"tokens";q=200000;qu="tokens", "slots";q=9;qu="concurrent-requests", "requests";q=1;w=3600`; got != want {
			t.Errorf("RateLimit-Policy %q, want %q", got, want)
		}
	})
}

// Upstream rate limit headers are preserved. An upstream 429 gets none of the gateway's.
func TestUpstreamLimits(t *testing.T) {
	const policy = `
limits:
  ip: {key: [client.ip], limit: 1000/h}
  tokens: {key: [], unit: llm_tokens, limit: quota 1000000}
routes:
  api: {path: /, upstreams: ["http://up"], limits: [ip]}
  llm: {path: /v1, kind: openai, upstreams: ["http://up"], limits: [ip, tokens]}
  open: {path: /open, upstreams: ["http://up"]}
  open-llm: {path: /v1/open, kind: openai, upstreams: ["http://up"]}
`
	expected := http.Header{
		"Ratelimit": {`"hourly";r=0;t=37`}, "Ratelimit-Policy": {`"hourly";q=60;w=3600`}, "X-Ratelimit-Limit": {"60"},
		"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {"37"},
		"X-Ratelimit-Resource": {"search"}, "X-Ratelimit-Remaining-Tokens": {"7"},
		"X-Ratelimit-Limit-Tokens": {"30000"}, "X-Ratelimit-Remaining-Requests": {"5000"},
		"Anthropic-Ratelimit-Unified-Status": {"allowed"},
	}
	for _, c := range []struct {
		path   string
		status int
		more   map[string]string // differences from the upstream's headers
	}{
		{"/a", 429, nil},
		{"/open", 200, nil},
		{"/v1/open", 200, nil},
		{"/v1/chat/completions", 429, nil},
		{
			"/a", 200, map[string]string{
				"Ratelimit": `"hourly";r=0;t=37|"ip";r=999;t=4`, "Ratelimit-Policy": `"hourly";q=60;w=3600|"ip";q=1000;w=3600`,
			},
		},
		{"/v1/other", 500, map[string]string{
			"Ratelimit":                      `"hourly";r=0;t=37|"ip";r=999;t=4, "tokens";r=999971`,
			"Ratelimit-Policy":               `"hourly";q=60;w=3600|"ip";q=1000;w=3600, "tokens";q=1000000;qu="tokens"`,
			"X-Ratelimit-Remaining-Requests": "999", "X-Ratelimit-Limit-Requests": "1000", "X-Ratelimit-Reset-Requests": "3.6s",
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, policy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				maps.Copy(w.Header(), expected)
				w.WriteHeader(c.status)
			})})
			res, _ := r.do("POST", c.path, chat(10, ""))
			want := map[string]string{}
			for name, values := range expected {
				want[name] = values[0]
			}
			maps.Copy(want, c.more)
			for name, values := range res.Header {
				if strings.Contains(name, "Ratelimit") && strings.Join(values, "|") != want[name] {
					t.Errorf("%s %d: %s is %q, want %q", c.path, c.status, name, values, want[name])
				}
				delete(want, name)
			}
			if len(want) > 0 {
				t.Errorf("%s %d: missing headers: %v", c.path, c.status, want)
			}
		})
	}
}

func TestRejectedGRPC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoPerHourPolicy+"  none: {path: /none.S, methods: [GET], upstreams: [\"http://up\"]}\n",
			hosts{"up": http.HandlerFunc(hello)})
		for range 2 {
			r.do("GET", "/", "")
		}
		conn, err := grpc.NewClient("passthrough:///gateway", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return r.dial(ctx, "", "") }))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		var trailer metadata.MD
		err = conn.Invoke(t.Context(), "/shop.Cart/Add", &emptypb.Empty{}, &emptypb.Empty{}, grpc.Trailer(&trailer))
		if s := status.Convert(err); s.Code() != codes.ResourceExhausted ||
			!strings.Contains(s.Message(), `Rate limit "client" (2/h) exceeded`) {
			t.Errorf("rejected with %v", err)
		}
		if got := trailer.Get("grpc-retry-pushback-ms"); len(got) != 1 || got[0] != "-1" {
			t.Errorf("pushback %q, want -1: half an hour is too long to wait", got)
		}
	})
}

func TestRejectedGRPCContentTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoPerHourPolicy, hosts{"up": http.HandlerFunc(hello)})
		for range 2 {
			r.do("GET", "/", "")
		}
		for kind, want := range map[string]int{
			"application/grpc": 200, "application/grpc+proto": 200, "application/grpc-web-text": 200,
			"application/grpcx": 429, "application/json": 429, "": 429,
		} {
			req := r.request("POST", "/", "x", "Content-Type", kind)
			res, err := r.client.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(res.Body)
			_ = res.Body.Close()
			if res.StatusCode != want ||
				want == 200 && (res.Header.Get("Grpc-Status") != "8" || res.Header.Get("Content-Type") != kind || len(body) > 0) {
				t.Errorf("%q: %d %v %s", kind, res.StatusCode, res.Header, body)
			}
		}
	})
}

// reserve_at_most caps the output reservation but not the charge.
func TestReserveAtMost(t *testing.T) {
	const policy = `
limits:
  tokens: {key: [], unit: llm_tokens, limit: quota 10000}
routes:
  bounded: {path: /, kind: openai, upstreams: ["http://up"], limits: [tokens], llm: {reserve_at_most: 1000, weights: {default: {output: 4}}}}
  free: {path: /free, kind: openai, upstreams: ["http://up"], limits: [tokens]}
`
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, policy, hosts{"up": usageUpstream(20, 1500)})
		for _, c := range []struct {
			path, body string
			want       int
			left       string
		}{
			{"/free/v1/chat/completions", chat(32_000, ""), 429, "10000"},
			{"/v1/chat/completions", chat(32_000, ""), 200, "3980"},
			{"/v1/chat/completions", chat(500, `,"n":100`), 429, "3980"}, // 4,000 and the prompt are reserved
			{"/v1/chat/completions", chat(500, ""), 200, "0"},            // the response uses more tokens than are left
		} {
			res, body := r.do("POST", c.path, c.body)
			r.wantSettled()
			if res.StatusCode != c.want || strings.Contains(body, "with a smaller max_tokens") != (c.path != "/v1/chat/completions") {
				t.Errorf("%s %s: %d %s, want %d", c.path, c.body, res.StatusCode, body, c.want)
			}
			if res, _ = r.do("POST", "/free/v1/chat/completions",
				chat(32_000, "")); res.Header.Get("X-Ratelimit-Remaining-Tokens") != c.left {
				t.Errorf("after %s %s: %s are left, want %s", c.path, c.body, res.Header.Get("X-Ratelimit-Remaining-Tokens"), c.left)
			}
		}
	})
}
