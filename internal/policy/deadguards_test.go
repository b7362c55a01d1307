package policy

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// Each error has the position of its field, and names the fix.
func TestGuardThatCannotApplyIsAnError(t *testing.T) {
	const (
		up, llm = "upstreams: 'http://up'", "routes: {r: {kind: openai, limits: [], "
		one     = "limits: {a: {limit: 1/s}}\n"
		model   = "limits: {a: {limit: 1/s, key: model}}\n"
		queue   = one + "schedulers: {s: {limits: [a]}}\n"
	)
	for text, want := range map[string]string{
		"limits: {a: {limit: 1/s}, b: {limit: 1/s}}\nroutes: {r: {limits: [a]}}": "^f:1:27: no route lists limit b, so it never applies; add it",
		one:                                   "", // a node without routes uses its limits for lookups and overrides
		queue:                                 "",
		queue + "routes: {r: {}}":             "^f:2:14: no route uses scheduler s",
		queue + "routes: {r: {scheduler: s}}": "",
		queue + "routes: {r: {scheduler: s}, q: {path: /q, limits: a}}": "route q uses limit a without its scheduler",

		model + "routes: {r: {limits: [a]}}":                                                                   "limit a uses model, .* set kind: openai or kind: anthropic on route r",
		model + "routes: {r: {kind: mcp, " + up + ", limits: [a]}}":                                            "limit a uses model",
		model + "routes: {r: {" + up + ", limits: [a]}, s: {kind: openai, path: /b, " + up + ", limits: [a]}}": "",

		"routes: {r: {path: /v1, upstreams: 'http://up/v1'}}":                                     "route r sends requests to /v1/v1",
		"routes: {r: {path: /v1/messages, upstreams: ['http://up', 'http://other/api/v1/']}}":     "route r sends requests to /v1/v1",
		"routes: {r: {path: /openai, upstream_path: /v1, upstreams: 'http://up/v1'}}":             "route r sends requests to /v1/v1",
		"routes: {r: {path: /v1, upstream_path: /, upstreams: 'http://up/v1'}}":                   "",
		"routes: {r: {path: /v1beta, upstreams: 'http://up/v1'}, s: {upstreams: 'http://up/v1'}}": "",

		`routes: {a: {path: "/{x}"}, b: {path: "/{y}"}}`:                "routes.a and routes.b match the same requests",
		`routes: {r: {path: "/a/{id}", upstream_path: /b, ` + up + `}}`: "remove upstream_path",
		llm + `upstreams: "http://a/x, http://b/x"}}`:                   "upstream 1 contains white space",
		llm + `upstreams: "http://a/x%20y"}}`:                           "",
		llm + `upstreams: [{url: "http://a", models: a b}]}}`:           `"a b" contains white space`,
		llm + up + `, llm: {weights: {a b: {input: 2}}}}}`:              `"a b" contains white space`,
		`models: {m: a b}`:  `^f:1:1: .*"a b" contains white space`,
		`models: {m: a b*}`: `"a b\*" contains white space`,

		"models: {m: a*}\n" + llm + up + ", llm: {weights: {ab: {input: 2}}}}}": `weights for "ab", which never apply: .*use "m"`,
		"models: {m: a*}\n" + llm + up + ", llm: {weights: {a*: {input: 2}}}}}": "",

		"limits: {l: {limit: sliding 5 per 1M}}":                   "M could mean minutes or months",
		"limits: {l: {tiers: {free: 5/3M, default: 5/m}}}":         "M could mean minutes or months",
		"limits: {l: {limit: 5/MS}}":                               "",
		"limits: {l: {limit: quota 5 per month in Europe/Madrid}}": "",

		"trusted_proxies: [10.0.0.0/8]":                                 "",
		"trusted_proxies: [0.0.0.0/0]":                                  "^f:1:1: .*untrusted clients, who can then spoof client.ip with X-Forwarded-For",
		"trusted_proxies: ['::/0']\nidentities: {header: {id: X-User}}": "impersonate any caller of any tier with X-User",

		"identities: {jwt: {jwks_file: k, issuer: a}}":    `requires audience, .* or to \[\] to accept any`,
		"identities: {jwt: {jwks_file: k, audience: a}}":  "",
		"identities: {jwt: {jwks_file: k, audience: []}}": "",
	} {
		wantFinding(t, text, want)
	}
}

func TestOtherPathSyntaxesAreErrors(t *testing.T) {
	const whole = "a path parameter is a whole segment with a plain name, such as {id}"
	write := func(name string) string {
		return "would be matched literally; write {" + name + "} for a path parameter"
	}
	for segment, want := range map[string]string{
		":id": write("id"), "<id>": write("id"), "<int:user_id>": write("user_id"), "<path:rest>": write("rest"),
		"[id]": write("id"), "[user-id]": write("user-id"), "[...slug]": write("slug"), "[[...slug]]": write("slug"),
		"<id>.json": whole, "{id}.json": whole, "v[version]": whole, "[id=integer]": whole, "<id": whole, "[1]": whole,
		"*": "a path already matches everything below it", "*.csv": "remove it", "a%20b": "write the character itself", "${ID}": "variable",
		"{id}": "", "id": "", "jobs:run": "", "...": "", "100%": "", "a b": "",
	} {
		wantFinding(t, fmt.Sprintf("routes: {r: {path: '/users/%s/export'}}", segment), regexp.QuoteMeta(want))
	}
}

// A route without upstreams can have only what /v1/auth or middleware applies.
func TestGatewayFieldNeedsUpstreams(t *testing.T) {
	for fields, want := range map[string]string{
		"cors: '*'": "cors", "max_body: 1MiB, retries: 1": "retries, max_body", "headers: {X-A: b}": "headers", "health: {path: /}": "health",
		"upstream_key: {file: k}, limits: []": "upstream_key", "kind: openai": "kind: openai", "upstreams: [], timeout: 1s": "timeout",
		"kind: http, hosts: a, path: /a, methods: GET, loose: true, anonymous: deny, limits: []": "",
		"queue: {wait: 1s}, rejection: {html: a}, identity_headers: {X-Id: identity.id}":         "",
	} {
		if want != "" {
			want = "route r has " + want + ", which only a gateway applies"
		}
		wantFinding(t, "identities: {keys: {}, anonymous: deny}\nroutes: {r: {"+fields+"}}", want)
	}
	_, err := Parse("f", []byte("routes: {r: {}}"), map[string]string{"NORIA_ROUTES_R_HEALTH_PATH": "/"})
	if err == nil || !strings.Contains(err.Error(), "route r has health") {
		t.Errorf("with a variable: %v", err)
	}
}

func TestTooManyUnconditionalLimitsIsAnError(t *testing.T) {
	for when, want := range map[string]string{"": "route r has 1001 limits without a condition", `, when: model == "a"`: ""} {
		var limits, upstreams []string
		for i := range 11 {
			var names []string
			for j := range 91 {
				names = append(names, fmt.Sprint("l", i, "-", j))
				limits = append(limits, names[j]+": {limit: 1/s"+when+"}")
				when = ""
			}
			upstreams = append(upstreams, fmt.Sprintf("{url: 'http://up%d', limits: [%s]}", i, strings.Join(names, ", ")))
		}
		wantFinding(t, "limits:\n  "+strings.Join(limits, "\n  ")+"\nschedulers: {s: {}}\nroutes:\n  r:\n    kind: openai\n    scheduler: s\n"+
			"    upstreams:\n      - "+strings.Join(upstreams, "\n      - "), want)
	}
}
