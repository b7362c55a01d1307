package policy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestUnmatchableConditionIsReportedOnce(t *testing.T) {
	for want, conditions := range map[string][]string{
		`use "POST"`: {
			`"post" == method`, `method != "Post"`, `method in ["GET", "post"]`, `method in {"post": 1}`, `["post"].exists(m, method == m)`,
			`path == "/" ? method == "post" : false`,
		},
		"methods are uppercase": {
			`method.startsWith("p")`, `method.matches("^(post|put)$")`, `matches(method, "get")`,
		},
		"a method is one word": {`method == "GET,POST"`, `method == "GET|POST"`, `method == "*"`},
		"did you mean POST?":   {`method == "PSOT"`},
		`use cidr("10.0.0.0/8")`: {
			`client.ip != "10.0.0.0/8"`, `client.ip.startsWith("10.0.0.1/8")`, `!(client.ip in ["::ffff:10.0.0.0/104"])`,
		},
		`use cidr("2001:db8::1/128")`: {`client.ip == "2001:DB8:0::1"`, `client.ip.startsWith("2001:db8::1")`},
		`use cidr("::1/128")`:         {`client.ip in ["127.0.0.1", "::1"]`},
		`use "2001:db8::"`:            {`client.ip == "2001:0db8:0:0::"`, `client.ip == "2001:DB8::"`},
		`use "192.0.2.7"`:             {`client.ip == "::ffff:192.0.2.7"`},
		"client.ip is an address": {
			`client.ip == "localhost"`, `client.ip == "192.0.2.7:80"`, `client.ip == "10.*"`,
			`client.ip.startsWith("2001:DB8")`, `client.ip.startsWith("2001:0db8:")`,
		},
		"host is lowercase": {
			`host.endsWith(".Example.com")`, `host.endsWith(":8080")`, `host == "https://a.example"`,
			`host == "a.example."`, `host == "[::1]"`, `host.matches("^API")`,
		},
		"* is matched literally": {
			`host == "*.example.com"`, `path.startsWith("/v1/*")`, `mcp.tool == "delete_*"`, `identity.id.endsWith("*@a.example")`,
		},
		"path starts with a slash": {`path == "login"`, `path == ""`, `path.matches("^v1/")`, `path.startsWith("^/v1")`},
		"path excludes the query":  {`path.contains("?debug")`, `path.matches("/a\\?b")`},
		"path excludes the scheme": {`path.startsWith("https://a.example/")`},
		"path has no placeholders": {
			`path == "/users/{id}"`, `path == "/users/:id"`, `path.startsWith("/users/:id/")`, `path.matches("^/users/:id$")`,
		},
		"path is normalized": {
			`path == "/login/"`, `path.endsWith("/a/")`, `path.startsWith("/a//b")`, `path.contains("../")`, `path.matches("^/a/$")`,
		},
		"are decoded": {
			`path == "/a%20b"`, `query.q == "a%20b"`, `segment[1] == "a%20b"`,
		},
		"warning: are decoded":                         {`cookie.c.contains("%3D")`, `path.matches("%2e")`},
		"warning: unknown MCP method":                  {`mcp.method == "vendor/export"`},
		"that route does not exist, did you mean web?": {`route == "wbe"`, `route in ["web", "wbe"]`},
		"a segment never contains a slash":             {`segment[1] == "/v1"`},
		"expected a number from 1 to 32":               {`segment[0] == "v1"`, `segment[-1] == "a"`, `33 in segment`},
		"use the variable host":                        {`header["Host"] == "a"`, `has(header.host)`, `header[":path"] == "/"`},
		"expected a header name":                       {`header["X Plan"] == "a"`, `"X-Plan: free" in header`},
		"names in lowercase":                           {`header.exists(k, k.startsWith("X-"))`},
		"ends with whitespace":                         {`header["X-Plan"] == "free "`},
		`use cidr("fd00::/8")`:                         {`"fd00::/8".contains(client.ip)`, `["fd00::/8"].exists(n, n.contains(client.ip))`},
		"the server removes":                           {`header["Transfer-Encoding"] == "chunked"`},
		"expected a single parameter or cookie name":   {`query["?a"] == "b"`, `"a=b" in cookie`},
		"warning: did you mean pro?":                   {`identity.tier == "Pro"`, `identity.tier != "pr0"`},
		"repeats the slash":                            {`path.matches("/users/*/export")`},
		"warning: default is a fallback":               {`identity.tier == "default"`},
		"did you mean tools/call?":                     {`mcp.method == "tool/call"`},
		"do not apply to notifications":                {`mcp.method.startsWith("notifications/")`},
		"is false for tools/call":                      {`mcp.method == "tools/list" && mcp.tool != "a"`},
		"false for every caller": {
			`identity.anonymous && identity.tier == "pro"`, `identity.anonymous == false && identity.id == ""`,
		},
		"is never true": {
			`false`, `1 > 2`, `!true || "a" == "b"`, `path == "/a" && false`, `method in []`, `identity.anonymous && !identity.anonymous`,
			`header["A"] == "x" && header.a == "y"`, `!(method != "GET" || method != "PUT")`,
			`path.startsWith("/a") && path.startsWith("/b")`,
			`path.startsWith("/a/b") && !path.startsWith("/a")`, `path == "/a" && path.matches("b")`,
			`host.endsWith(".a") && host.endsWith(".b")`,
			`cidr("10.0.0.0/8").containsIP("192.0.2.7")`,
		},
	} {
		for _, when := range conditions {
			got := findings(textWithLimit("when", when))
			want, isWarning := strings.CutPrefix(want, "warning: ")
			if len(got) != 1 || !strings.Contains(got[0], ": the condition of limit l ") || !strings.Contains(got[0], want) ||
				strings.HasPrefix(got[0], "warning: ") != isWarning {
				t.Errorf("%s: %q, want one finding with %q; a warning: %t", when, got, want, isWarning)
			}
		}
	}
}

func TestValidConditionsAreAccepted(t *testing.T) {
	for _, when := range []string{
		`true`, `method in ["PROPFIND", "M-SEARCH", "PURGE"]`, `method.matches("(?i)^post$")`, `method.matches("^(POST|PUT|PATCH)$")`,
		`client.ip == "2001:db8:1:2::"`, `client.ip.startsWith("2001:db8:0:")`, `client.ip.startsWith("10.0.")`,
		`client.ip.contains(":")`, `client.ip == ""`,
		`host.startsWith("api.")`, `host == "::1"`, `host.matches("^[a-z]+\\.example\\.com$")`, `path == "/"`, `path.startsWith("/v1/")`,
		`path.endsWith(".php")`, `path.contains("/.git/")`, `path.contains("100%")`,
		`path.matches("^/v[12]/users/[^/]+/?$")`, `path.matches("^/a(/|$)")`,
		`header["Accept"] == "*/*"`, `identity.tier != "staff"`, `!(identity.tier in ["staff"])`,
		`identity.tier == "anonymous"`, `identity.tier == ""`,
		`["x"].exists(method, method == "x")`, `method == "GET" || method == "PUT"`, `path.startsWith("/a") && !path.startsWith("/a/b")`,
		`header.exists(k, k.startsWith("x-") && header[k] == "A" && query.exists(k, k == "A"))`, `header.a.startsWith("Bearer ")`,
		`identity.tier in ["free", "gold"]`, `path == "/v1/models/a:predict"`, `path.matches("^/a/.*/b/*$")`,
		`path.contains("year=2020")`, `header["X_Plan"] == "a"`,
		`header.a == "x" && header.b == "y"`, `mcp.method.startsWith("resources/")`, `size(path) > 5 && size(path) < 9`,
		strings.Repeat(`(query.a == "1" || query.b == "2") && `, 20) + "true",
	} {
		if got := findings(textWithLimit("when", when)); len(got) > 0 {
			t.Errorf("%s: %q, want no finding", when, got)
		}
	}
}

// Conditions are checked against the policy's callers, tiers and routes.
func TestConditionsAreCheckedInPolicy(t *testing.T) {
	const (
		keys   = "identities: {keys: {file: k}, anonymous: allow}"
		web    = "\nroutes: {web: {limits: [l]}}"
		routes = keys + `
routes:
  api: {hosts: [a.example, "*.b.example"], path: /v1, methods: [GET], upstreams: "http://up", limits: [l]}
  admin: {hosts: [a.example, "*.b.example"], path: /v1/admin, upstreams: "http://up"}`
		elsewhere = "false for all requests on the routes that use the limit (api)"
	)
	for _, c := range []struct{ rest, when, want string }{
		{routes, `method == "POST"`, elsewhere},
		{routes, `path.startsWith("/v2")`, elsewhere},
		{routes, `path == "/chat"`, elsewhere},
		{routes, `path.startsWith("/v1/admin/")`, elsewhere},
		{routes, `segment[1] == "x"`, elsewhere},
		{routes, `segment[1] == "v1" && segment[2] == "x"`, ""},
		{routes, `host == "b.example"`, elsewhere},
		{routes, `route == "admin"`, elsewhere},
		{routes, `host == "c.b.example" && path.startsWith("/v") && method != "POST"`, ""},
		{routes + "\n  rest: {upstreams: 'http://rest', limits: [l]}", `path == "/chat"`, ""},
		{strings.Replace(routes, "[GET],", "[GET], loose: true,", 1), `method == "POST"`, ""},
		{keys + "\nroutes: {auth: {path: /a, limits: [l]}}", `path == "/b"`, ""},
		{"", `identity.id == "ann"`, ""},
		{"", `identity.attributes.a == "b"`, "identities.keys is not set"},
		{"identities: {keys: {file: k}, anonymous: deny}" + web, `identity.anonymous`, "false for every caller"},
		{"identities: {keys: {file: k}, anonymous: deny}\nroutes: {web: {anonymous: allow, limits: [l]}}", `identity.anonymous`, ""},
		{"identities: {header: {id: X-User}}\ntrusted_proxies: [10.0.0.0/8]" + web, `identity.org == "acme"`, "false for every caller"},
		{"identities: {header: {id: X-User, org: X-Org}}\ntrusted_proxies: [10.0.0.0/8]" + web, `identity.org == "acme"`, ""},
		{keys, `identity.tier == "vip"`, "only for unlimited tiers"},
		{keys, `identity.tier in ["vip", "free"]`, ""},
		{"ipv6_bits: 128", `client.ip == "2001:db8::1"`, ""},
		{"ipv6_bits: 48", `client.ip == "2001:db8:1:2::"`, "first 48 bits"},
	} {
		wantFinding(t, fmt.Sprintf("limits: {l: {tiers: {free: 1/s, vip: unlimited}, when: %q}}\n%s", c.when, c.rest), regexp.QuoteMeta(c.want))
	}
	// An address limit also counts invalid credentials.
	wantFinding(t, "identities: {keys: {}, anonymous: deny}\nlimits: {l: {key: client.ip, limit: 1/s, when: identity.anonymous}}"+web, "")
	wantFinding(t, `limits: {l: {limit: 1/s}}
schedulers: {s: {limits: [l], low: method == "post"}}`, `^f:2:31: the condition of scheduler s compares method`)
}

func TestConditionErrorsRedactSecrets(t *testing.T) {
	for _, when := range []string{
		`cookie.s == "hunter2%3D"`, `path == "/a?key=hunter2"`, `"s=hunter2" in cookie`, `"Authorization: hunter2" in header`,
	} {
		if got := findings(textWithLimit("when", when)); len(got) != 1 || strings.Contains(got[0], "hunter2") {
			t.Errorf("%s: %q, want one error without the secret", when, got)
		}
	}
}

// A formula is satisfiable whenever its condition is true.
func TestFormulaIsSound(t *testing.T) {
	paths := []string{"/", "/a", "/ab", "/a/b", "/b", "/b/a"}
	leaves := []string{
		`path == %q`, `path != %q`, `%q == path`, `path in [%q, "/b"]`, `path.startsWith(%q)`, `path.endsWith(%q)`, `path.contains(%q)`,
		`path.matches(%q)`, `size(path) > size(%q)`, `%q == "/a"`,
	}
	var draw func(t *rapid.T, depth int) string
	draw = func(t *rapid.T, depth int) string {
		if depth == 0 {
			return fmt.Sprintf(rapid.SampledFrom(leaves).Draw(t, "leaf"), rapid.SampledFrom(paths).Draw(t, "path"))
		}
		form := rapid.SampledFrom([]string{
			"(A && A)", "(A && A)", "(A || A)", "!(A)", "((A) == false)", "((A) != false)", "(A ? A : A)",
		}).Draw(t, "form")
		for strings.Contains(form, "A") {
			form = strings.Replace(form, "A", draw(t, rapid.IntRange(0, depth-1).Draw(t, "depth")), 1)
		}
		return form
	}
	rapid.Check(t, func(r *rapid.T) {
		p := withLimit(t, "when", draw(r, 3))
		c := p.Limits[0].when
		f := c.formulaOf(c.tree.Expr(), false)
		for _, path := range paths {
			if is, _ := applies(p, Attributes{Path: path}); is && f.and(allOf(compare("path", equals, path))).isNeverTrue() {
				r.Fatalf("%s is true for %s, and its formula is not", c, path)
			}
		}
	})
}
