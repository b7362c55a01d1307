package gateway_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

const preflightPolicy = `
trusted_proxies: [192.0.2.0/24]
identities: {keys: {}, anonymous: allow}
limits:
  members: {tiers: {anonymous: deny, default: 5/h}}
  office: {limit: deny, when: '!cidr("10.0.0.0/8").containsIP(client.ip)'}
  apps: {limit: deny, when: '!("x-app" in header)'}
  staff: {limit: deny, when: '!cidr("10.0.0.0/8").containsIP(client.ip) && identity.tier != "staff"'}
  readonly: {limit: deny, when: 'method == "POST" && path.endsWith("/a")'}
  closed: {limit: deny}
  trial: {limit: deny, shadow: true}
routes:
  open: {upstreams: ["http://up"], limits: [apps, trial], headers: {X-Secret: s}}
  members: {path: /members, upstreams: ["http://up"], limits: [members]}
  office: {path: /office, upstreams: ["http://up"], limits: [office]}
  staff: {path: /staff, upstreams: ["http://up"], limits: [staff]}
  readonly: {path: /readonly, upstreams: ["http://up"], limits: [readonly]}
  closed: {path: /closed, upstreams: ["http://up"], limits: [closed]}
  local: {path: /local, upstreams: ["http://up"], cors: ["https://app.example"], forward_preflights: false}
`

func (r *fixture) preflight(target, method, address string, headers ...string) (*http.Response, string) {
	r.t.Helper()
	return r.do("OPTIONS", target, "", append(headers,
		"Origin", "https://other.example", "Access-Control-Request-Method", method, "X-Forwarded-For", address)...)
}

func TestPreflightCarriesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got *http.Request
		r := newFixture(t, preflightPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			got = r
			w.Header().Set("Link", "</secret>")
			w.WriteHeader(http.StatusEarlyHints)
			maps.Copy(w.Header(), http.Header{
				"Access-Control-Allow-Origin": {"*"}, "Vary": {"Origin"}, "Set-Cookie": {"a=b"}, "Trailer": {"X-Secret"},
			})
			w.WriteHeader(http.StatusAccepted)
			_, _ = io.WriteString(w, "secret")
		})})
		for target, want := range map[string]string{"/a?q=1": "/a?q=1", "/members?q=1": "/members", "/staff?": "/staff"} {
			res, body := r.preflight(target, "PUT", "198.51.100.1", "Authorization", "Basic YTpi", "Cookie", "a=b", "X-Other", "1",
				"Connection", "Upgrade", "Upgrade", "websocket", "Access-Control-Request-Headers", "x-app")
			const sent = "Access-Control-Request-Headers Access-Control-Request-Method Origin User-Agent Via " +
				"X-Forwarded-For X-Forwarded-Host X-Forwarded-Port X-Forwarded-Proto"
			if names := strings.Join(slices.Sorted(maps.Keys(got.Header)), " "); names != sent || got.RequestURI != want {
				t.Errorf("%s arrives as %s with %s", target, got.RequestURI, names)
			}
			const returned = "Access-Control-Allow-Origin Content-Length Date Vary"
			if names := strings.Join(slices.Sorted(maps.Keys(res.Header)), " "); names != returned || body != "" ||
				res.StatusCode != http.StatusAccepted {
				t.Errorf("%s returns %d with %s and %q", target, res.StatusCode, names, body)
			}
		}
	})
}

// A preflight is denied only if the announced request would be, whatever its credentials and headers.
func TestPreflightMeetsAddressDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, preflightPolicy, hosts{"up": http.HandlerFunc(hello)})
		for request, want := range map[string]int{
			"GET / 198.51.100.1": 200, "GET /members 198.51.100.1": 200, "GET /staff 198.51.100.1": 200,
			"GET /office 10.0.0.1": 200, "GET /office 198.51.100.1": 403, "GET /closed 10.0.0.1": 403,
			"GET /readonly/a 10.0.0.1": 200, "post /readonly/a 10.0.0.1": 403, "POST /readonly/a/%2e 10.0.0.1": 400,
			"GET /local 10.0.0.1": 403,
		} {
			words := strings.Fields(request)
			if res, body := r.preflight(words[1], words[0], words[2]); res.StatusCode != want {
				t.Errorf("the preflight of %s gets %d %s, want %d", request, res.StatusCode, body, want)
			}
		}
		res, _ := r.do("OPTIONS", "/local", "", "Origin", "https://app.example", "Access-Control-Request-Method", "GET")
		if res.StatusCode != http.StatusNoContent || res.Header.Get("Access-Control-Allow-Origin") != "https://app.example" {
			t.Errorf("a listed origin gets %d %v", res.StatusCode, res.Header)
		}
	})
}

// A ban of the address stops its preflights. A spent limit does not, and they do not spend it.
func TestPreflightMeetsAddressBans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
trusted_proxies: [192.0.2.0/24]
limits:
  ip: {key: client.ip, limit: 1/h ban 2h}
  pace: {key: client.ip, limit: 1/m burst 1 queue 5}
routes:
  all: {upstreams: ["http://up"], limits: [ip, pace]}
`, hosts{"up": http.HandlerFunc(hello)})
		var got []int
		for range 2 {
			res, _ := r.preflight("/", "GET", "10.0.0.1")
			got = append(got, res.StatusCode)
			res, _ = r.do("GET", "/", "", "X-Forwarded-For", "10.0.0.1")
			got = append(got, res.StatusCode)
		}
		for _, address := range []string{"10.0.0.1", "10.0.0.2"} {
			res, _ := r.preflight("/", "GET", address)
			got = append(got, res.StatusCode)
		}
		if want := []int{200, 200, 200, 429, 429, 200}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// The bucket is the same on routes of all kinds.
func TestPreflightsAreLimitedPerAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, preflightPolicy+`  models: {kind: openai, path: /0, upstreams: ["http://up"]}
  tools: {kind: mcp, path: /1, upstreams: ["http://up"]}`, hosts{"up": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})})
		passed := func(address string, n int) (passed int) {
			for i := range n {
				if res, _ := r.preflight(fmt.Sprint("/", i%3), "GET", address); res.StatusCode == http.StatusOK {
					passed++
				}
			}
			return passed
		}
		first, other := passed("10.0.0.1", 310), passed("10.0.0.2", 10)
		time.Sleep(time.Second)
		if later := passed("10.0.0.1", 60); first != 300 || other != 10 || later != 50 {
			t.Errorf("%d of 310 pass, %d of 10 from another address, and %d of 60 a second later; want 300, 10 and 50", first, other, later)
		}
	})
}

// Behind a load balancer that the policy does not declare, one client's flood costs the others nothing.
// A client gains nothing by inventing earlier hops.
func TestPreflightsBehindLoadBalancer(t *testing.T) {
	testtier.Slow(t)
	for _, c := range []struct {
		name, proxies, header, flood, others string
		want                                 string
	}{
		{"undeclared", "", "X-Forwarded-For", "203.0.113.%d, 198.51.100.1", "203.0.113.%d", "300 10"},
		{"two undeclared hops", "", "X-Forwarded-For", "198.51.100.1, 10.0.0.%d", "203.0.113.%d, 10.0.0.1", "300 10"},
		{"IPv6", "", "Forwarded", `for="[2001:db8::%d]"`, `for="[2001:db8:%d::1]"`, "300 10"},
		{"X-Real-IP", "", "X-Real-IP", "::ffff:198.51.100.1", "203.0.113.%d", "300 10"},
		{"unreadable", "", "X-Forwarded-For", "client-%d", "client-%d", "300 0"},
		{"declared", "192.0.2.7", "X-Forwarded-For", "203.0.113.%d, 198.51.100.1", "198.51.100.%d, 198.51.100.1", "300 0"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, "trusted_proxies: ["+c.proxies+"]\nroutes: {all: {upstreams: 'http://up'}}", hosts{"up": http.HandlerFunc(hello)})
			passed := func(format string, n int) (passed int) {
				for i := range n {
					address := strings.ReplaceAll(format, "%d", fmt.Sprint(i%250+2))
					if res, _ := r.do("OPTIONS", "/", "", c.header, address, "Origin", "a", "Access-Control-Request-Method", "GET"); res.StatusCode == http.StatusOK {
						passed++
					}
				}
				return passed
			}
			if got := fmt.Sprint(passed(c.flood, 305), passed(c.others, 10)); got != c.want {
				t.Errorf("%s: of 305 and 10 preflights, %s pass; want %s", c.name, got, c.want)
			}
		})
	}
}

func TestInventedAddressesShareOnePreflightLimit(t *testing.T) {
	testtier.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, "routes: {all: {upstreams: 'http://up'}}", hosts{"up": http.HandlerFunc(hello)})
		rejections := map[string]int{}
		for i := range 6010 {
			res, _ := r.preflight("/", "GET", fmt.Sprintf("203.0.%d.%d", i/250, i%250))
			rejections[res.Header.Get("X-RateLimit-Type")]++
		}
		if want := map[string]int{"": 6000, "preflight-proxy": 10}; !maps.Equal(rejections, want) {
			t.Errorf("the rejections by limit are %v, want %v", rejections, want)
		}
	})
}

func TestPreflightOpensNoTunnel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, preflightPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusSwitchingProtocols)
		})})
		if res, _ := r.preflight("/", "GET", "10.0.0.1"); res.StatusCode != http.StatusBadGateway {
			t.Errorf("got %d, want 502", res.StatusCode)
		}
	})
}
