package gateway_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const twoPerHourPolicy = `
limits:
  client: {key: [client.ip], limit: 2/h}
routes:
  all: {path: /, upstreams: ["http://up"], limits: [client]}
`

func corsUpstream(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Origin") == "https://app.example" {
		w.Header().Set("Access-Control-Allow-Origin", "https://app.example")
		w.Header().Set("Access-Control-Allow-Credentials", "true")
	}
	w.WriteHeader(http.StatusNoContent)
}

// Only origins that the upstream allows can read rejections. Preflights are free.
func TestRejectionCORSHeaders(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoPerHourPolicy, hosts{"up": http.HandlerFunc(corsUpstream)})
		preflight := func() {
			t.Helper()
			res, _ := r.do("OPTIONS", "/api", "", "Origin", "https://app.example", "Access-Control-Request-Method", "POST")
			if res.StatusCode != http.StatusNoContent || res.Header.Get("X-Ratelimit-Limit") != "" {
				t.Errorf("a preflight gets %d with %v, want the upstream's response without a limit", res.StatusCode, res.Header)
			}
		}
		for range 2 {
			preflight()
			if res, _ := r.do("POST", "/api", "{}", "Origin", "https://app.example"); res.StatusCode != http.StatusNoContent {
				t.Fatalf("a call within the limit: %d", res.StatusCode)
			}
		}
		preflight()
		res, _ := r.do("POST", "/api", "{}", "Origin", "https://app.example")
		h := res.Header
		if res.StatusCode != http.StatusTooManyRequests || h.Get("Access-Control-Allow-Origin") != "https://app.example" ||
			h.Get("Access-Control-Allow-Credentials") != "true" || h.Get("Vary") != "Origin" {
			t.Errorf("rejected with %d, %v; want 429 and the upstream's CORS headers", res.StatusCode, h)
		}
		for _, name := range []string{"Retry-After", "Ratelimit", "Ratelimit-Policy", "X-Ratelimit-Remaining"} {
			if h.Get(name) == "" || !strings.Contains(h.Get("Access-Control-Expose-Headers"), name) {
				t.Errorf("%s is %q, and scripts may read %q", name, h.Get(name), h.Get("Access-Control-Expose-Headers"))
			}
		}
		for _, headers := range [][]string{nil, {"Origin", "https://evil.example"}} {
			if res, _ := r.do("POST", "/api", "{}", headers...); res.StatusCode != http.StatusTooManyRequests ||
				res.Header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("rejected %v with %d, %v; want 429 without CORS headers", headers, res.StatusCode, res.Header)
			}
		}
		if res, _ := r.do("OPTIONS", "/api", "", "Origin", "https://app.example"); res.StatusCode != http.StatusTooManyRequests {
			t.Errorf("OPTIONS that is no preflight: %d, want 429", res.StatusCode)
		}
		time.Sleep(61 * time.Minute)
		for range 3 {
			r.do("POST", "/api", "{}")
		}
		if res, _ = r.do("POST", "/api", "{}", "Origin", "https://app.example"); res.StatusCode != http.StatusTooManyRequests ||
			res.Header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("an hour after the last response: %d, %v; want a rejection without CORS headers", res.StatusCode, res.Header)
		}
	})
}

// Middleware responses get CORS headers, and upstream responses get no duplicates.
func TestReadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, twoPerHourPolicy, hosts{
			"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Access-Control-Allow-Origin", "*") }),
		})
		send := func(h http.Handler) http.Header {
			w, q := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
			q.Header.Set("Origin", "https://any.example")
			r.gateway.Readable(h).ServeHTTP(w, q)
			return w.Header()
		}
		full := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
		if h := send(full); len(h) != 0 {
			t.Errorf("before an upstream has allowed anybody: %v, want no headers", h)
		}
		for range 2 {
			if h := send(r.gateway); len(h["Access-Control-Allow-Origin"]) != 1 || h.Get("Access-Control-Expose-Headers") != "" {
				t.Errorf("a response of the upstream has %v, want its header once", h)
			}
		}
		if h := send(full); h.Get("Access-Control-Allow-Origin") != "*" ||
			h.Get("Access-Control-Expose-Headers") != "Retry-After" || h.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("a response from middleware has %v, want the upstream's header", h)
		}
	})
}

// The policy's origins work without upstream CORS headers. Preflights are free and use the
// announced request's route.
func TestCORSByPolicy(t *testing.T) {
	const text = `
limits:
  client: {key: [client.ip], limit: 2/h}
routes:
  calls: {path: /api, methods: [POST], cors: ["https://App.example:443", "capacitor://localhost"], upstreams: ["http://up"], limits: [client]}
  open: {path: /open, cors: "*", upstreams: ["http://up"], limits: [client]}
  rest: {path: /, upstreams: ["http://none"]}
`
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, text, hosts{"up": http.HandlerFunc(hello)})
		for i := range 4 {
			res, _ := r.do("OPTIONS", "/api", "", "Origin", "https://app.example", "Access-Control-Request-Method",
				"POST", "Access-Control-Request-Headers", "authorization,content-type")
			h := res.Header
			if res.StatusCode != http.StatusNoContent ||
				h.Get("Access-Control-Allow-Origin") != "https://app.example" || h.Get("Access-Control-Allow-Methods") != "POST" ||
				h.Get("Access-Control-Allow-Headers") != "authorization,content-type" ||
				h.Get("Access-Control-Allow-Credentials") != "true" {
				t.Errorf("preflight %d: %d %v", i, res.StatusCode, h)
			}
			want := http.StatusOK
			if i >= 2 {
				want = http.StatusTooManyRequests
			}
			res, _ = r.do("POST", "/api", "{}", "Origin", "https://app.example")
			h = res.Header
			if res.StatusCode != want || len(h["Access-Control-Allow-Origin"]) != 1 || h.Get("Vary") != "Origin" ||
				!strings.Contains(h.Get("Access-Control-Expose-Headers"), "Ratelimit-Policy") {
				t.Errorf("call %d: %d %v, want %d that the script may read", i, res.StatusCode, h, want)
			}
		}
		for origin, allowed := range map[string]string{
			"capacitor://localhost": "capacitor://localhost", "https://evil.example": "", "http://app.example": "", "null": "",
		} {
			if res, _ := r.do("POST", "/api", "{}", "Origin", origin); res.Header.Get("Access-Control-Allow-Origin") != allowed {
				t.Errorf("%s reads as %q, want %q", origin, res.Header.Get("Access-Control-Allow-Origin"), allowed)
			}
			res, _ := r.do("GET", "/open", "", "Origin", origin)
			if res.Header.Get("Access-Control-Allow-Origin") != "*" || res.Header.Get("Access-Control-Allow-Credentials") != "" {
				t.Errorf("%s may read an open route with the headers %v", origin, res.Header)
			}
		}
		if res, _ := r.do("OPTIONS", "/api", "", "Origin", "https://evil.example", "Access-Control-Request-Method",
			"POST"); res.Header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("an unlisted origin's preflight: %d %v", res.StatusCode, res.Header)
		}
	})
}
