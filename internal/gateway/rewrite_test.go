package gateway_test

import (
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func echoTarget(w http.ResponseWriter, r *http.Request) {
	_, _ = io.WriteString(w, r.Host+" "+r.RequestURI)
}

const rewritePolicy = `
routes:
  plain: {path: /, upstreams: ["http://up"]}
  based: {path: /based, upstreams: ["http://up/api/"]}
  kept: {path: /kept, upstreams: ["http://up"], upstream_host: keep}
  named: {path: /named, upstreams: ["http://up"], upstream_host: "shop.example.com:81"}
  stripped: {path: /a/b, upstreams: ["http://up"], upstream_path: /}
  two: {path: /two, upstreams: ["http://up", "http://other:8000/x"], health: {path: /, interval: 1h}}
  replaced: {path: /c, upstreams: ["http://up/api"], upstream_path: "/v1 é"}
`

func TestRequestTargetIsPreserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, rewritePolicy, hosts{"up": http.HandlerFunc(echoTarget)})
		same := []string{
			"/s?a=1;b=2", "/s?q=100%", "/s?q=100%25", "/s?z=1&a=2&m=50%", "/s?filter=a;b&sig=abc",
			"/s?X-Sig=z&b=a%2Fb&a=1", "/s?a[]=1&a[]=2",
			"/s?q=%E4", "/s?plain", "/s?a=b=c", "/s?u=https://x/?y=1", "/s?q=%u0041&id=7", "/s?", "/s?a&&b&", "/s?a=+&b=%20", "/s?a=1#b",
			"/img/https://example.com/a.png", "//x//y//", "/a/./b/../c", "/queues/%2F/get", "/x%2fy", "/caf%C3%A9",
			"/a;v=1", "/a%3Fb", "/%41", "/[x]", "/",
		}
		for _, target := range same {
			if _, got := r.raw("GET " + target + " HTTP/1.1"); got != "up "+target {
				t.Errorf("%s arrives as %s", target, got)
			}
		}
		for _, c := range [][2]string{
			{"/a%2Fb|c", "up /a%2Fb%7Cc"}, // escaping one character does not unescape another
			{"/café", "up /caf%C3%A9"},
			{"http://gateway/x//y?q=%", "up /x//y?q=%"},
			{"/based", "up /api/based"},
			{"/based//x/%2F/?a;b", "up /api/based//x/%2F/?a;b"},
			{"/kept/x", "gateway /kept/x"},
			{"/named/x", "shop.example.com:81 /named/x"},
			{"/a/b", "up /"},
			{"/a/b?x;y", "up /?x;y"},
			{"/a/b/", "up /"},
			{"/a/b/c//d%2Fe", "up /c//d%2Fe"},
			{"/a//b/c", "up /c"},
			{"/%61/b/a/b/c", "up /a/b/c"},
			{"/a/b/d/../e", "up /d/../e"},
			{"/based/x/../y", "up /api/based/x/../y"},
			{"/../x", "up /../x"}, // the upstream has no prefix to leave
			{"http://gateway?x", "up /?x"},
			{"/a%2Fb/c", "up /c"},
			{"/c/x", "up /api/v1%20%C3%A9/x"},
			{"/c", "up /api/v1%20%C3%A9"},
		} {
			if _, got := r.raw("GET " + c[0] + " HTTP/1.1"); got != c[1] {
				t.Errorf("%s arrives as %s, want %s", c[0], got, c[1])
			}
		}
		if _, got := r.raw("OPTIONS * HTTP/1.1"); got != "" { // the upstream's server handles it
			t.Errorf("OPTIONS * gets %q", got)
		}
	})
}

func TestAmbiguousTargetIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, rewritePolicy+`  models: {kind: openai, path: /v1, upstreams: ["http://up"]}`, hosts{"up": http.HandlerFunc(echoTarget)})
		for _, target := range []string{
			"*", "http:http://up/kept", "x:y",
			"/kept/../x", "/x/../kept", "/kept/%2e%2E/x", `/kept/..\x`, "/kept/..;/x", "/kept/%252e%252e/x",
			"/x/../kept/%2e%2e/y",  // in that route only if a server resolves the first, but not the second
			"/x//../kept",          // in that route only if it merges slashes first
			"/based/../../based/x", // leaves /api
			"/c/..%2Fc/x",          // leaves the upstream_path
			"/v1/chat/completions/../../models",
		} {
			if res, got := r.raw("POST " + target + " HTTP/1.1"); res.StatusCode != http.StatusBadRequest {
				t.Errorf("%s gets %d %s, want 400", target, res.StatusCode, got)
			}
		}
	})
}

// The upstream gets the method that the limits saw.
func TestStandardMethodIsForwardedInUpperCase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, rewritePolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, r.Method)
		})})
		for method, want := range map[string]string{"patch": "PATCH", "Get": "GET", "purge": "purge"} {
			if _, got := r.raw(method + " / HTTP/1.1"); got != want {
				t.Errorf("%s arrives as %s, want %s", method, got, want)
			}
		}
		if res, _ := r.raw("trace / HTTP/1.1"); res.StatusCode != http.StatusMethodNotAllowed {
			t.Errorf("trace gets %d, want 405", res.StatusCode)
		}
	})
}

// An unescaped space from HTTP/2 could terminate the forwarded HTTP/1.1 request line.
func TestSpaceInTargetIsEscaped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, rewritePolicy, hosts{"up": http.HandlerFunc(echoTarget)})
		req := r.request("GET", "/", "")
		req.URL.Path, req.URL.RawQuery = "/a", "b HTTP/1.0"
		res, err := r.http2().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		if got, err := io.ReadAll(res.Body); err != nil || string(got) != "up /a?b%20HTTP/1.0" {
			t.Errorf("arrives as %s, %v", got, err)
		}
	})
}

// Only redirects to the upstream's own address are rewritten.
func TestLocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var location atomic.Value
		r := newFixture(t, "trusted_proxies: [192.0.2.0/24]"+rewritePolicy,
			hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header()["Location"] = []string{location.Load().(string)}
				w.WriteHeader(http.StatusFound)
			})})
		for _, c := range []struct{ requested, location, want string }{
			{"/", "http://up/login?next=%2Fa;b#c", "/login?next=%2Fa;b#c"},
			{"/", "http://UP:80", "/"},
			{"/", "http://up?a", "/?a"},
			{"/", "http://up:81/login", "http://up:81/login"},
			{"/", "https://up/login", "https://up/login"},
			{"/", "https://shop.example.com/", "https://shop.example.com/"},
			{"/", "//shop.example.com/", "//shop.example.com/"},
			{"/", "http://gateway/login", "http://gateway/login"},
			{"/", "https://gateway/login", "https://gateway/login"},
			{"/a/b", "http://gateway/login", "http://gateway/a/b/login"},
			{"/a/b", "//gateway", "//gateway/a/b"},
			{"/named", "http://shop.example.com:81/named/x", "/named/x"},
			{"/two", "http://other:8000/x/login", "/login"},
			// the upstream writes the scheme that the gateway has sent to it
			{"/ HTTP/1.1\r\nX-Forwarded-Proto: https\r\nX-Old:", "https://up/login", "/login"},
			{"/ HTTP/1.1\r\nX-Forwarded-Proto: https\r\nX-Old:", "http://up/login", "/login"},
			{"/", "http://up//evil.example.com", "/.//evil.example.com"}, // a browser would take it for a host
			{"/", `http://up/\evil.example.com`, `/./\evil.example.com`},
			{"/", "/login", "/login"},
			{"/", "login", "login"},
			{"/", "http://%zz", "http://%zz"},
			{"/based", "http://up/api/based/x", "/based/x"},
			{"/based", "/api/based/x", "/based/x"},
			{"/based", "/apis", "/apis"},
			{"/a/b/c", "/login", "/a/b/login"},
			{"/a/b/c", "http://up", "/a/b"},
			{"/a/b/c", "../x?y", "../x?y"},
			{"/c/x", "http://up/api/v1%20%C3%A9/y", "/c/y"},
			{"/c/x", "http://up/elsewhere", "http://up/elsewhere"},
		} {
			location.Store(c.location)
			if res, _ := r.raw("GET " + c.requested + " HTTP/1.1"); res.Header.Get("Location") != c.want {
				t.Errorf("%s at %s leads to %q, want %q", c.location, c.requested, res.Header.Get("Location"), c.want)
			}
		}
	})
}
