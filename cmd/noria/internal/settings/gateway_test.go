package settings

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/policy"
)

func TestUpstreamProxy(t *testing.T) {
	const proxy = "http://proxy.test:3128"
	for _, c := range []struct {
		flag, upstream, noProxy string
		isUsed, isReported      bool
	}{
		{"", "https://api.test", "", false, true},
		{"", "https://api.test", "api.test", false, false},
		{"", "http://api.test", "", false, false},
		{"env", "https://api.test", "", true, false},
		{proxy, "https://api.test", "", true, false},
		{proxy, "https://api.test", ".test", false, false},
	} {
		getenv := func(name string) string { return map[string]string{"HTTPS_PROXY": proxy, "no_proxy": c.noProxy}[name] }
		p, err := policy.Parse("f", []byte("routes: {api: {upstreams: "+c.upstream+"}}"), nil)
		if err != nil {
			t.Fatal(err)
		}
		g, isUsed := Gateway{Proxy: c.flag}, false
		if proxyOf := g.ProxyFunc(getenv); proxyOf != nil {
			u, _ := proxyOf(&http.Request{URL: p.Routes[0].Upstreams[0]})
			isUsed = fmt.Sprint(u) == proxy
		}
		if unused := g.UnusedProxy(p, getenv); isUsed != c.isUsed || (unused != "") != c.isReported {
			t.Errorf("%+v: the proxy is used: %t; reported: %q", c, isUsed, unused)
		}
	}
	for _, invalid := range []string{"proxy.test:3128", "ftp://proxy.test", "http://ann:secret@proxy.test"} {
		if _, err := parseProxy(invalid); err == nil {
			t.Errorf("%s is accepted", invalid)
		}
	}
}

// With env, it is an error exactly if requests would not reach the proxy. The error hides the credentials.
func TestUnusableProxyVariable(t *testing.T) {
	p, err := policy.Parse("f", []byte("routes: {api: {upstreams: https://api.test}}"), nil)
	if err != nil {
		t.Fatal(err)
	}
	const unset, invalid = "HTTPS_PROXY is not set", "not a valid proxy URL"
	for value, want := range map[string]string{
		"":                                        unset,
		"http://maria:hunter%@proxy.test:3128":    invalid,
		"maria:hunter%@proxy.test:3128":           invalid,
		"http://maria:hunter/2@proxy.test:3128":   invalid,
		"http://maria:12/hunter@proxy.test:3128":  invalid,
		"http://maria:12?hunter@proxy.test:3128":  invalid,
		"http://maria:12#hunter@proxy.test:3128":  invalid,
		"http://maria:hunter@:3128":               invalid,
		"ftp://maria:hunter@proxy.test:3128":      invalid,
		"http://maria:hunter%25@proxy.test:3128/": "",
		"https://maria:hunter@2@proxy.test:3128":  "",
		"socks5h://maria:hunter@proxy.test:3128":  "",
		"maria:hunter@proxy.test:3128":            "",
		"proxy.test:3128":                         "",
	} {
		for _, variable := range []string{"HTTPS_PROXY", "https_proxy"} {
			getenv := func(name string) string { return map[string]string{variable: value}[name] }
			g := Gateway{Proxy: ProxyFromEnvironment}
			err := g.CheckProxy(getenv)
			got := fmt.Sprint(err)
			if errors.Is(err, ErrProxyVariable) != (want != "") || (err == nil) != (want == "") ||
				!strings.Contains(got, want) || strings.Contains(got, "maria") || strings.Contains(got, "hunter") {
				t.Errorf("%s=%s: the error is %q, want %q without credentials", variable, value, got, want)
			}
			if want != "" {
				continue
			}
			if u, err := g.ProxyFunc(getenv)(&http.Request{URL: p.Routes[0].Upstreams[0]}); err != nil || u == nil || u.Host != "proxy.test:3128" {
				t.Errorf("%s=%s is accepted, but the proxy is %v, %v", variable, value, u, err)
			}
		}
	}
}
