package differential

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/e2e/internal/bypass"
)

var examplePolicy = bypass.GeneratedPolicy{Routes: []bypass.Route{
	{Name: "site", Path: "/"},
	{Name: "shop", Path: "/shop", Limits: []string{"visits"}},
	{Name: "order", Path: "/shop/orders", Methods: []string{"POST"}, Loose: true},
	{Name: "purge", Path: "/docs", Methods: []string{"DELETE"}, Loose: true, Limits: []string{"members"}},
	{Name: "api", Path: "/members", Hosts: []string{"api.test"}},
}}

// Each correction allows its own difference, and none of those that are planted next to it.
func TestPlantedDifferences(t *testing.T) {
	rejected := func(status int) outcome { return outcome{Status: status} }
	ok := outcome{Status: http.StatusOK}
	served := func(route, target string, charged ...string) outcome {
		return outcome{Status: http.StatusOK, Charged: charged, Forwarded: forwarded{
			Route: route, Method: "any", Target: target, Host: "api.test", Header: http.Header{"X-Forwarded-Host": {"api.test"}},
		}}
	}
	with := func(o outcome, name, value string) outcome {
		o.Forwarded.Header = o.Forwarded.Header.Clone()
		if name == "Host" {
			o.Forwarded.Host, name = value, "X-Forwarded-Host"
		}
		o.Forwarded.Header.Set(name, value)
		return o
	}
	home, members, loose := served("site", "/"), served("api", "/members"), served("order", "/shop/ORDERS")
	const unlisted = ""
	for name, c := range map[string]struct {
		entry             entryPoint
		request           bypass.Request
		released, current outcome
		correction        string
	}{
		"another status":  {gateway, request("GET /"), home, rejected(401), unlisted},
		"an extra charge": {gateway, request("GET /"), home, served("site", "/", "visits"), unlisted},
		"a lost charge":   {gateway, request("GET /shop"), served("shop", "/shop", "visits"), served("shop", "/shop"), unlisted},
		"another path":    {gateway, request("GET /a//b"), served("site", "/a//b"), served("site", "/a/b"), unlisted},
		"a lost header":   {gateway, request("GET /", "Cookie: a"), with(home, "Cookie", "a"), home, unlisted},

		"the exact route's limit": {gateway, request("POST /shop/ORDERS"), loose, served("order", "/shop/ORDERS", "visits"), "Loose routes"},
		"that limit twice":        {gateway, request("POST /shop/ORDERS"), loose, served("order", "/shop/ORDERS", "visits", "visits"), unlisted},
		"another route's guard":   {gateway, request("POST /shop/ORDERS"), loose, rejected(401), unlisted},
		"the exact route serves":  {gateway, request("POST /shop/ORDERS"), loose, served("shop", "/shop/ORDERS", "visits"), unlisted},
		"a respelled path":        {gateway, request("POST /shop/ORDERS"), loose, served("order", "/shop/orders", "visits"), unlisted},
		"a broader route's limit": {auth, request("POST /shop/orders"), ok, outcome{Status: 200, Charged: []string{"visits"}}, unlisted},
		"a lost loose guard":      {auth, request("DELETE /DOCS"), rejected(401), ok, unlisted},

		"an override's guard":       {auth, request("GET /docs?_method=DELETE"), ok, rejected(401), "Method overrides"},
		"another method's guard":    {auth, request("GET /docs?_method=PUT"), ok, rejected(401), unlisted},
		"a conflict":                {auth, request("GET /docs", "X-HTTP-Method: PUT, DELETE"), ok, rejected(400), "Method overrides"},
		"a conflict on other paths": {auth, request("GET /", "X-HTTP-Method: PUT, DELETE"), ok, rejected(400), unlisted},

		"merged before a guard": {gateway, request("GET //a/shop"), served("site", "//a/shop"), served("site", "/a/shop"), "Leading slashes"},
		"merged without one":    {gateway, request("GET //a/b"), served("site", "//a/b"), served("site", "/a/b"), unlisted},
		"slashes rejected":      {auth, request("GET //a/shop"), ok, rejected(400), "Leading slashes"},
		"harmless ones too":     {auth, request("GET //a/b"), ok, rejected(400), unlisted},

		"a dot with hosts":    {gateway, request("GET /members"), with(members, "Host", "API.test."), members, "Hosts"},
		"a dot without hosts": {gateway, request("GET /"), with(home, "Host", "api.test."), home, unlisted},
		"a lost port":         {gateway, request("GET /members"), with(members, "Host", "api.test:80"), members, unlisted},

		"SCRIPT_NAME removed":  {gateway, request("GET /", "SCRIPT_NAME: /a"), with(home, "SCRIPT_NAME", "/a"), home, "Path headers"},
		"SCRIPT_NAME rejected": {gateway, request("GET /", "SCRIPT_NAME: /a"), with(home, "SCRIPT_NAME", "/a"), rejected(400), unlisted},

		"dots that change a route": {auth, request("GET /docs/../a?_method=DELETE"), ok, rejected(400), "Ambiguous paths"},
		"dots that change none":    {auth, request("GET /a/../b"), ok, rejected(400), unlisted},
		"dots admitted":            {auth, request("GET /shop/../a"), rejected(400), ok, unlisted},
	} {
		routes, err := routesOf(examplePolicy, c.entry)
		if err != nil {
			t.Fatal(err)
		}
		used, difference := explain(newModel(c.entry, examplePolicy, routes, c.request), c.released, c.current)
		if (difference != "") != (c.correction == unlisted) || c.correction != unlisted && !slices.Contains(used, c.correction) {
			t.Errorf("%s: corrections %q, want %q; the remaining difference is %q", name, used, c.correction, difference)
		}
	}
}

func TestPlantedCounterDifferences(t *testing.T) {
	const released = `# TYPE noria_decisions_total counter
noria_decisions_total{outcome="denied"} 7
# TYPE noria_check_duration_seconds histogram
noria_check_duration_seconds_sum 0.5
noria_check_duration_seconds_count 8
# TYPE noria_keys_swept_total counter
noria_keys_swept_total 9
`
	for _, c := range []struct {
		old, text   string
		isDifferent bool
	}{
		{"} 7", "} 0", true},
		{"_count 8", "_count 16", true},
		{"denied", "rejected", true},
		{"} 7", "} 7\nnoria_decisions_total{outcome=\"shadow\"} 1", true},
		{"noria_keys_swept_total 9", "", true},
		{"_total 9", "_total 10", false},
		{"_sum 0.5", "_sum 0.6", false},
		{"_total 9", "_total 9\n# TYPE noria_new_total counter\nnoria_new_total 1", false},
	} {
		got := counterDifferences(parseCounters(released), parseCounters(strings.Replace(released, c.old, c.text, 1)))
		if (len(got) > 0) != c.isDifferent {
			t.Errorf("with %q for %q: differences %q, want any: %t", c.text, c.old, got, c.isDifferent)
		}
	}
}
