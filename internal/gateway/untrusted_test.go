package gateway_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

// X-Forwarded-For from a private address that is not trusted is logged once, if a limit uses the client's address.
func TestUntrustedProxyIsLogged(t *testing.T) {
	for _, c := range []struct {
		key, peer, forwarded string
		want                 int
	}{
		{"client.ip", "10.0.0.2:1", "192.0.2.7", 1},
		{"client.ip", "[::1]:1", "192.0.2.7", 1},
		{"client.ip", "10.0.0.2:1", "", 0},
		{"client.ip", "10.0.0.1:1", "192.0.2.7", 0},
		{"client.ip", "198.51.100.1:1", "192.0.2.7", 0},
		{"path", "10.0.0.2:1", "192.0.2.7", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			text := fmt.Sprintf("trusted_proxies: [10.0.0.1]\nlimits: {l: {key: %s, limit: 9/s}}\nroutes: {r: {upstreams: 'http://up', limits: [l]}}", c.key)
			r := newFixture(t, text, hosts{"up": http.NotFoundHandler()})
			for range 2 {
				q := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
				q.RemoteAddr = c.peer
				if c.forwarded != "" {
					q.Header.Set("X-Forwarded-For", c.forwarded)
				}
				r.gateway.ServeHTTP(httptest.NewRecorder(), q)
			}
			if got := strings.Count(r.log.String(), "trusted_proxies"); got != c.want {
				t.Errorf("%+v: the log is %q", c, r.log)
			}
		})
	}
}
