package gateway_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
)

func TestForwardedHeadersRequireTrustedProxy(t *testing.T) {
	claims := []string{
		"X-Forwarded-For", "203.0.113.9", "X-Forwarded-Proto", "https", "X-Forwarded-Host", "shop.example.com", "X-Forwarded-Port", "8443",
		"X-Forwarded-Prefix", "/shop", "Forwarded", "for=203.0.113.9;proto=https", "X-Real-IP", "203.0.113.9",
		"CF-Connecting-IP", "203.0.113.9",
		"True-Client-IP", "203.0.113.9", "X_Forwarded_For", "203.0.113.9", "X_Real_IP", "203.0.113.9", "Via", "1.0 edge", "X-Own", "kept",
	}
	trusted := map[string]string{
		"X-Forwarded-For": "203.0.113.9, 192.0.2.7", "X-Forwarded-Proto": "https",
		"X-Forwarded-Host": "shop.example.com", "X-Forwarded-Port": "8443",
		"X-Forwarded-Prefix": "/shop", "Forwarded": "for=203.0.113.9;proto=https, for=192.0.2.7",
		"X-Real-Ip": "203.0.113.9", "Cf-Connecting-Ip": "203.0.113.9",
		"True-Client-Ip": "203.0.113.9", "X_forwarded_for": "203.0.113.9", "X_real_ip": "203.0.113.9",
		"Via": "1.0 edge, 1.1 noria", "X-Own": "kept",
	}
	own := func(more ...string) map[string]string {
		h := map[string]string{
			"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "http", "X-Forwarded-Host": "gateway",
			"X-Forwarded-Port": "80", "Via": "1.1 noria",
		}
		for i := 0; i < len(more); i += 2 {
			h[more[i]] = more[i+1]
		}
		return h
	}
	for _, c := range []struct {
		name, proxies string
		sent          []string
		want          map[string]string
	}{
		{"nobody is trusted", "10.0.0.0/8", claims, own("Via", "1.0 edge, 1.1 noria", "X-Own", "kept")},
		{"no headers", "10.0.0.0/8", nil, own()},
		{"a trusted proxy sends all", "192.0.2.0/24", claims, trusted},
		{"a trusted proxy sends nothing", "192.0.2.0/24", nil, own()},
		{
			"a trusted proxy sends https", "192.0.2.0/24",
			[]string{"X-Forwarded-Proto", "https"},
			own("X-Forwarded-Proto", "https", "X-Forwarded-Port", "443"),
		},
		{
			"a hop's own headers", "10.0.0.0/8",
			[]string{"Connection", "X-Forwarded-For, X-Hop", "X-Hop", "1", "X-Forwarded-For", "6.6.6.6"},
			own(),
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var got http.Header
				r := newFixture(t, fmt.Sprintf("trusted_proxies: [%s]\nroutes: {all: {upstreams: 'http://up'}}\n", c.proxies),
					hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header })})
				r.do("GET", "/", "", append(c.sent, "User-Agent", "")...)
				received := map[string]string{}
				for name, lines := range got {
					received[name] = strings.Join(lines, " | ")
				}
				if diff := cmp.Diff(c.want, received); diff != "" {
					t.Errorf("the upstream gets (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// An HTTP/2 upgrade, as curl --http2 attempts, cannot bypass the gateway.
func TestUpgradeToHTTP2(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, scheme := range []string{"http", "h2c"} {
			r := newFixture(t, "routes: {all: {upstreams: '"+scheme+"://up'}}\n",
				hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					_, _ = fmt.Fprint(w, r.Header["Upgrade"], r.Header["Connection"], r.Header["Http2-Settings"])
				})})
			for _, offer := range []string{"h2c", "H2C", "websocket, h2c", "HTTP/2.0"} {
				res, got := r.raw("GET / HTTP/1.1\r\nConnection: Upgrade, HTTP2-Settings\r\nHTTP2-Settings: AAMAAABkAAQAoAAAAAIAAAAA\r\nUpgrade: " + offer)
				if res.StatusCode != http.StatusOK || got != "[] [] []" {
					t.Errorf("%s to %s: %d, the upstream gets %s", offer, scheme, res.StatusCode, got)
				}
			}
		}
	})
}
