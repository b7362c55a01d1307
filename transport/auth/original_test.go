package auth

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/policy"
)

func TestReadOriginal(t *testing.T) {
	p, err := policy.Parse("noria.yaml", []byte("trusted_proxies: [127.0.0.0/8, 192.0.2.0/24]\n"), nil)
	if err != nil {
		t.Fatal(err)
	}
	inForce, err := admit.New(admit.Config{Policy: p})
	if err != nil {
		t.Fatal(err)
	}
	rules := &rules{Version: inForce.Current()}
	for _, c := range []struct {
		name, peer, header string // lines of the form name=value
		want, wrong        string // METHOD host path client, or a part of the error
	}{
		{"no headers", "127.0.0.1", "", "GET example.com / 127.0.0.1", ""},
		{
			"nginx", "127.0.0.1",
			"X-Original-URI=/a%20b?c=d|X-Original-Method=POST|X-Forwarded-Host=shop.example|X-Forwarded-For=198.51.100.1",
			"POST shop.example /a b 198.51.100.1", "",
		},
		{"nginx with X-Real-IP", "127.0.0.1", "X-Original-URI=/a|X-Real-IP=198.51.100.1", "GET example.com /a 198.51.100.1", ""},
		{
			"X-Real-IP has lower precedence", "127.0.0.1", "X-Forwarded-For=198.51.100.1|X-Real-IP=198.51.100.2",
			"GET example.com / 198.51.100.1", "",
		},
		{
			"Caddy and Traefik", "127.0.0.1",
			"X-Forwarded-Method=PUT|X-Forwarded-Proto=https|X-Forwarded-Host=shop.example:8443|X-Forwarded-Uri=/a/../b|X-Forwarded-For=198.51.100.1",
			"PUT shop.example:8443 /a/../b 198.51.100.1", "",
		},
		{"a chain of proxies", "127.0.0.1", "X-Forwarded-For=203.0.113.9, 198.51.100.1, 192.0.2.5", "GET example.com / 198.51.100.1", ""},
		{"a whole URL", "127.0.0.1", "X-Forwarded-Uri=http://shop.example/a?b", "GET example.com /a 127.0.0.1", ""},
		{"two slashes are no host", "127.0.0.1", "X-Forwarded-Uri=//evil.example/a", "GET example.com //evil.example/a 127.0.0.1", ""},
		{"a fragment", "127.0.0.1", "X-Forwarded-Uri=/a%23b#c?d", "", "the request URI is invalid"},
		{"an escaped #", "127.0.0.1", "X-Forwarded-Uri=/a%23b?c#d", "GET example.com /a#b 127.0.0.1", ""},
		{"a URL that implies its path", "127.0.0.1", "X-Forwarded-Uri=http://shop.example|X-Forwarded-Method=get", "GET example.com / 127.0.0.1", ""},
		{"both URIs, the same", "127.0.0.1", "X-Forwarded-Uri=/a|X-Original-URI=/a", "GET example.com /a 127.0.0.1", ""},
		{"both URIs", "127.0.0.1", "X-Forwarded-Uri=/a|X-Original-URI=/b", "", "X-Forwarded-Uri and X-Original-Uri differ"},
		{
			"both methods", "127.0.0.1", "X-Forwarded-Method=GET|X-Original-Method=POST",
			"", "X-Forwarded-Method and X-Original-Method differ",
		},
		{"twice", "127.0.0.1", "X-Original-URI=/a|X-Original-URI=/b", "", "X-Original-Uri appears 2 times"},
		{"two real addresses", "127.0.0.1", "X-Real-IP=198.51.100.1|X-Real-IP=198.51.100.2", "", "X-Real-Ip appears 2 times"},
		{"no address", "127.0.0.1", "X-Real-IP=nobody", "GET example.com / 127.0.0.1", ""},
		{"no URI", "127.0.0.1", "X-Original-URI=a b", "", "expected a path such as"},
		{"IPv6", "127.0.0.1", "X-Real-IP=2001:db8::1:2:3:4", "GET example.com / 2001:db8::", ""},
		{
			"untrusted", "198.51.100.7",
			"X-Forwarded-Method=PUT|X-Forwarded-Host=x|X-Forwarded-Uri=/a|X-Forwarded-For=198.51.100.1|X-Real-IP=198.51.100.2|X-Original-URI=/b",
			"GET example.com / 198.51.100.7", "",
		},
	} {
		r := httptest.NewRequest(http.MethodGet, "http://example.com/v1/auth/web", nil)
		r.RemoteAddr = netip.AddrPortFrom(netip.MustParseAddr(c.peer), 4711).String()
		for line := range strings.SplitSeq(c.header, "|") {
			if name, value, ok := strings.Cut(line, "="); ok {
				r.Header.Add(name, value)
			}
		}
		a, err := rules.readOriginal(r)
		if c.wrong != "" {
			if err == nil || !strings.Contains(err.Error(), c.wrong) {
				t.Errorf("%s: error is %v, want one with %q", c.name, err, c.wrong)
			}
			continue
		}
		if strings.Contains(c.header, "X-Real-IP=2001") && a.fullClient.String() != "2001:db8::1:2:3:4" {
			t.Errorf("%s: the whole address is %v", c.name, a.fullClient)
		}
		if got := a.Method + " " + a.Host + " " + a.URL.Path + " " + a.client.String(); got != c.want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", c.name, got, err, c.want)
		}
	}
}

// Headers are either rejected or yield an absolute path and a valid client.
func FuzzReadOriginal(f *testing.F) {
	f.Add("/a?b", "/a", "198.51.100.1")
	f.Add("//x", "*", "::1, [2001:db8::1]:80")
	p, err := policy.Parse("noria.yaml", []byte("trusted_proxies: [127.0.0.0/8]\n"), nil)
	if err != nil {
		f.Fatal(err)
	}
	inForce, err := admit.New(admit.Config{Policy: p})
	if err != nil {
		f.Fatal(err)
	}
	rules := &rules{Version: inForce.Current()}
	f.Fuzz(func(t *testing.T, forwarded, original, address string) {
		r := httptest.NewRequest(http.MethodGet, "http://example.com/v1/auth/web", nil)
		r.RemoteAddr = "127.0.0.1:4711"
		for name, value := range map[string]string{"X-Forwarded-Uri": forwarded, "X-Original-Uri": original, "X-Real-Ip": address} {
			if value != "" {
				r.Header[name] = []string{value}
			}
		}
		a, err := rules.readOriginal(r)
		if err != nil {
			return
		}
		if _, rejection := rules.routingOf(a.Request, &policy.Route{}); rejection != nil {
			return
		}
		if !strings.HasPrefix(a.URL.Path, "/") || !a.client.IsValid() {
			t.Errorf("read %q, %q, %q as the path %q and the client %v, want both", forwarded, original, address, a.URL.Path, a.client)
		}
	})
}
