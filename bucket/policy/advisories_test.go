package policy

import (
	"strings"
	"testing"
)

// Advisories are notes on valid but risky settings. Unlike warnings, which Doubts returns, they do
// not fail "noria config check --strict".

// Advisories are separate from warnings, and an explicit setting silences them.
func TestAdvisories(t *testing.T) {
	const route = "identities: {anonymous: allow}\nroutes: {r: {upstreams: ['http://up'], limits: [], "
	const shared = route + "kind: anthropic, headers: {X-Api-Key: k}"
	for text, want := range map[string]string{
		"identities: {jwt: {jwks_file: k, issuer: a}}":              "no audience",
		"identities: {jwt: {jwks_file: k, issuer: a, audience: b}}": "",
		shared + "}}":                          "each other's files",
		shared + ", llm: {tokenizer: chars}}}": "each other's files",
		shared + ", llm: {calls: all}}}":       "",
		shared + ", llm: {calls: inference}}}": "",
		route + "kind: openai}}":               "",
		route + "headers: {X-Api-Key: k}}}":    "",
	} {
		p := mustParse(t, text, nil)
		if got := strings.Join(p.Advisories(), "\n"); (got == "") != (want == "") || !strings.Contains(got, want) || len(p.Doubts()) > 0 {
			t.Errorf("%s: advisories %q and warnings %q, want only %q", text, got, p.Doubts(), want)
		}
	}
}

func TestAdviseBypass(t *testing.T) {
	const (
		head, loose = "but not HEAD", "set loose: true on route b"
		limits      = "limits: {l: {limit: 1/s}, s: {limit: 1/s, shadow: true}}\n"
		site        = limits + "routes: {a: {upstreams: ['http://up'], limits: []}, b: {path: /x/y, "
	)
	when := func(condition string) string { return "limits: {l: {limit: 1/s, when: '" + condition + "'}}" }
	for text, want := range map[string]string{
		when(`method == "GET"`):                                                           head,
		when(`path == "/a" || method in ["GET", "POST"]`):                                 head,
		when(`!(method != "GET")`):                                                        head,
		when(`method in ["GET", "HEAD"]`):                                                 "",
		when(`method == "GET" || method == "HEAD"`):                                       "",
		when(`method != "GET"`):                                                           "",
		when(`method != "HEAD"`):                                                          "",
		when(`method == "POST"`):                                                          "",
		site + "upstreams: ['http://up'], limits: [l]}}":                                  loose,
		site + "upstreams: ['http://up'], limits: [l], hosts: h}}":                        loose,
		site + "upstreams: ['http://up'], limits: [l], loose: true}}":                     "",
		site + "upstreams: ['http://up'], limits: [s]}}":                                  "",
		site + "upstreams: ['http://up/base'], limits: [l]}}":                             "",
		site + "upstreams: ['http://other'], limits: [l]}}":                               "",
		strings.Replace(site, "[]", "[l]", 1) + "upstreams: ['http://up'], limits: [l]}}": "",
	} {
		p := mustParse(t, text, nil)
		if got := strings.Join(p.Advisories(), "\n"); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: advisories %q, want %q", text, got, want)
		}
		if warnings := strings.Join(p.Doubts(), "\n"); want != "" && strings.Contains(warnings, want) {
			t.Errorf("%s: the advisory is also a warning, and fails --strict", text)
		}
	}
}

// An advisory names each route whose requests another host, spelling or method override takes to a route without its limit.
func TestAdviseOtherRoutes(t *testing.T) {
	const host, override = "requests for route b with another Host", "route b, sent as a POST with a method override"
	for routes, want := range map[string]string{
		`a: {UP}, b: {UP, path: /x, hosts: h, loose: true, limits: [l]}`:                               host,
		`a: {UP, hosts: "*.g"}, b: {UP, limits: [l]}`:                                                  host,
		`a: {UP, hosts: g, path: /x/y}, b: {UP, hosts: h, path: "/{x}", limits: [l]}`:                  host,
		`a: {UP, hosts: g, path: /y}, b: {UP, hosts: h, path: /x, limits: [l]}`:                        "",
		`a: {UP, hosts: g, methods: GET}, b: {UP, methods: PUT, limits: [l]}`:                          "",
		`a: {UP, hosts: g, methods: HEAD}, b: {UP, methods: GET, limits: [l]}`:                         host,
		`a: {UP, hosts: g, upstream_host: g}, b: {UP, hosts: h, upstream_host: h, limits: [l]}`:        "",
		`a: {UP, hosts: g, upstream_host: keep}, b: {UP, hosts: h, upstream_host: h, limits: [l]}`:     host,
		`a: {UP, path: /users, methods: POST}, b: {UP, limits: [l]}`:                                   override,
		`a: {UP, path: /users, methods: POST}, b: {UP, loose: true, limits: [l]}`:                      "",
		`a: {UP, path: /users, methods: GET}, b: {UP, limits: [l]}`:                                    "",
		`a: {UP, path: /users}, b: {UP, limits: [l]}`:                                                  "",
		`b: {UP, limits: [reads]}`:                                                                     "evade a condition of route b",
		`a: {UP}, b: {UP, path: /x, methods: DELETE, limits: [l]}`:                                     "their own route for /x",
		`a: {UP}, b: {UP, path: /x, hosts: h, limits: [l], loose: true}`:                               "a copy of it for /x",
		`b: {UP, limits: [reads], loose: true}`:                                                        "",
		`b: {UP, limits: [reads], methods: GET}`:                                                       "",
		`a: {UP, hosts: g, limits: [reads], loose: true}, b: {UP, limits: [reads], loose: true}`:       "",
		`a: {UP, path: "/users/{id}"}, b: {UP, path: /users/me, limits: [l]}`:                          "such as /users/ME,",
		`a: {UP, path: "/{kind}/list"}, b: {UP, path: /users, limits: [l]}`:                            "such as /USERS/list,",
		`a: {}, b: {path: "/1/{id}", limits: [l]}`:                                                     "such as /1;x/1,",
		`a: {UP}, b: {UP, path: "/{id}", limits: [l]}`:                                                 "",
		`a: {UP}, c: {UP, path: /x}, b: {UP, path: /x/y, limits: [l]}, d: {UP, path: /z, limits: [s]}`: "route a lets other spellings of route b",
	} {
		p := mustParse(t, `limits: {l: {limit: 1/s}, s: {limit: 1/s, shadow: true}, reads: {limit: 1/s, when: 'method in ["GET", "HEAD"]'}}
routes: {`+strings.ReplaceAll(routes, "UP", "upstreams: 'http://up'")+"}", nil)
		if got := p.Advisories(); len(got) != min(len(want), 1) || !strings.Contains(strings.Join(got, ""), want) {
			t.Errorf("%s: advisories %q, want only %q", routes, got, want)
		}
	}
}

// M means minutes, but authors may intend months.
func TestAdviseMonths(t *testing.T) {
	for amount, want := range map[string]bool{
		"limit: sliding 5 per 1M":                   true,
		"limit: 5/M":                                true,
		"tiers: {free: 5/3M, default: 5/m}":         true,
		"limit: 5/1m":                               false,
		"limit: 5/MS":                               false,
		"limit: quota 5 per month in Europe/Madrid": false,
	} {
		p := mustParse(t, "limits: {l: {"+amount+"}}", nil)
		if got := strings.Join(p.Advisories(), "\n"); strings.Contains(got, "means minutes") != want {
			t.Errorf("%s: advisories %q, want one about months: %t", amount, got, want)
		}
	}
}
