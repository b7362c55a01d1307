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
	{Name: "order", Path: "/shop/orders", Methods: []string{"POST"}, Loose: "true"},
	{Name: "purge", Path: "/docs", Methods: []string{"DELETE"}, Loose: "true", Limits: []string{"members"}},
	{Name: "api", Path: "/members", Limits: []string{"staff"}},
	{Name: "strict", Path: "/strict", Loose: "false", Limits: []string{"staff"}},
	{Name: "other", Path: "/other", IsElsewhere: true, Limits: []string{"staff"}},
	{Name: "remove", Path: "/remove", Methods: []string{"DELETE"}, Limits: []string{"staff"}},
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
		o.Forwarded.Header.Set(name, value)
		return o
	}
	home, shop, put := served("site", "/"), served("site", "/SHOP"), withBody(request("PUT /shop/orders"))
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

		"a spelling's limit":      {gateway, request("GET /SHOP"), shop, served("site", "/SHOP", "visits"), "Other spellings"},
		"that limit twice":        {gateway, request("GET /SHOP"), shop, served("site", "/SHOP", "visits", "visits"), unlisted},
		"another route's guard":   {gateway, request("GET /SHOP"), shop, rejected(401), unlisted},
		"the other route serves":  {gateway, request("GET /SHOP"), shop, served("shop", "/SHOP", "visits"), unlisted},
		"a respelled path":        {gateway, request("GET /SHOP"), shop, served("site", "/shop", "visits"), unlisted},
		"a strict route's guard":  {gateway, request("GET /STRICT"), served("site", "/STRICT"), rejected(401), unlisted},
		"another upstream's":      {gateway, request("GET /OTHER"), served("site", "/OTHER"), rejected(401), unlisted},
		"a broader route's limit": {auth, request("POST /shop/orders"), ok, outcome{Status: 200, Charged: []string{"visits"}}, unlisted},
		"a lost loose guard":      {auth, request("DELETE /DOCS"), rejected(401), ok, unlisted},

		"an override's guard":    {auth, request("GET /remove?_method=DELETE"), ok, rejected(401), "Other spellings"},
		"another method's guard": {auth, request("GET /remove?_method=PUT"), ok, rejected(401), unlisted},
		"a POST meets DELETE's":  {gateway, withBody(request("POST /remove")), served("site", "/remove"), rejected(401), unlisted},
		"a new conflict":         {auth, request("GET /", "X-HTTP-Method: PUT, DELETE"), ok, rejected(400), unlisted},

		"the exact route serves": {gateway, put, served("order", "/", "visits"), served("shop", "/", "visits"), "Loose routes"},
		"a third route serves":   {gateway, put, served("order", "/", "visits"), served("site", "/", "visits"), unlisted},
		"a listed method moves":  {gateway, request("POST /shop/ORDERS"), served("order", "/", "visits"), served("shop", "/", "visits"), unlisted},

		"a login on an open route": {auth, request("GET /", "Authorization: x"), rejected(401), ok, "Foreign credentials"},
		"one on a route with keys": {auth, request("GET /members", "Authorization: x"), rejected(401), ok, unlisted},

		"merged before a guard": {gateway, request("GET //a/SHOP"), served("site", "//a/SHOP"), served("site", "/a/SHOP"), "Other spellings"},
		"merged without one":    {gateway, request("GET //a/b"), served("site", "//a/b"), served("site", "/a/b"), unlisted},
		"slashes rejected":      {auth, request("GET //a/SHOP"), ok, rejected(400), "Other spellings"},
		"harmless ones too":     {auth, request("GET //a/b"), ok, rejected(400), unlisted},

		"a path header removed":  {gateway, request("GET /", "X-Rewrite-URL: /a"), with(home, "X-Rewrite-URL", "/a"), home, "Path headers"},
		"a path header rejected": {gateway, request("GET /", "X-Rewrite-URL: /a"), with(home, "X-Rewrite-URL", "/a"), rejected(400), unlisted},

		"dots that change a route": {auth, request("GET /SHOP/../a"), ok, rejected(400), "Other spellings"},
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
