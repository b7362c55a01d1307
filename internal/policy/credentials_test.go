package policy

import (
	"fmt"
	"strings"
	"testing"
)

// Warnings returns a policy's lint warnings.

func warningsContaining(t *testing.T, part, text string, env map[string]string) string {
	t.Helper()
	found := ""
	for _, warning := range parseFragment(t, text, env).Warnings() {
		if strings.Contains(warning, part) {
			found += warning + "\n"
		}
	}
	return found
}

// The warning appears unless identities.anonymous is explicit, and never shows the credential.
func TestWarnAnonymousCredentialUse(t *testing.T) {
	const hex = "9f86d081884c7d659a2feaa0c55ad015"
	routes := map[string]string{
		"upstream_key: {env: KEY}":                     "upstream_key",
		"upstream_key: {file: key}":                    "upstream_key",
		"upstream_tls: {cert: a.pem, key: a.key}":      "upstream_tls.cert",
		"headers: {X-Upstream: Basic s3cret}":          "header X-Upstream",
		"headers: {X-Upstream: " + hex + "}":           "header X-Upstream",
		"upstream_path: /v3/" + hex:                    "its upstream path",
		"upstreams: 'http://up/bot1:" + hex + "'":      "its upstream path",
		"headers: {X-Max-Tokens: 5, X-Author: kim}":    "",
		"headers: {Anthropic-Version: '2023-06-01'}":   "",
		"headers: {Authorization: ''}":                 "",
		"upstream_tls: {ca: ca.pem}":                   "",
		"upstreams: 'http://up/deployments/gpt-4o/v1'": "",
	}
	for name := range strings.FieldsSeq(`Authorization Proxy-Authorization X-Api-Key Api-Key Apikey X-Goog-Api-Key Ocp-Apim-Subscription-Key
		Cookie X-Auth-Token Private-Token Helicone-Auth Cf-Access-Client-Secret X-Amz-Security-Token X-Password X_api_key`) {
		routes["headers: {"+name+": s3cret}"] = "header " + name
	}
	for route, what := range routes {
		if !strings.HasPrefix(route, "upstreams") {
			route += ", upstreams: 'http://up'"
		}
		for identities, want := range map[string]string{
			"":                                  "set identities with keys, jwt or header, or identities.anonymous: allow",
			"keys: {file: k}, anonymous: deny":  "",
			"keys: {file: k}, anonymous: allow": "",
			"anonymous: allow":                  "",
		} {
			text := fmt.Sprintf("trusted_proxies: ['::1']\nidentities: {%s}\nroutes: {r: {%s}}\n", identities, route)
			got := warningsContaining(t, "credential", text, nil)
			if warned := what != "" && want != ""; (got != "") != warned ||
				warned && !(strings.Contains(got, "route r ("+what) && strings.Contains(got, want)) {
				t.Errorf("%s: %q, want %q and %q", text, got, what, want)
			}
			if strings.Contains(got, "s3cret") || strings.Contains(got, hex) {
				t.Errorf("%q shows the credential", got)
			}
		}
	}
}

// The key is neither hashed nor printed. "anonymous: allow" is not hashed either.
func TestUpstreamKeyStaysSecret(t *testing.T) {
	const text = "routes: {r: {upstreams: 'http://up', upstream_key: {env: NORIA_ROUTES_R_KEY}}}\n"
	a, b := mustParse(t, text, map[string]string{"NORIA_ROUTES_R_KEY": "s3cret"}), mustParse(t,
		"identities: {anonymous: allow}\n"+text, nil)
	k := a.Routes[0].UpstreamKey
	if shown := fmt.Sprintf("%+v %#v", *a.Routes[0], *k); a.Hash != b.Hash || k.Value() != "s3cret" || strings.Contains(shown, "s3cret") {
		t.Errorf("the hashes are %x and %x, the key is %q, and the route is %s", a.Hash, b.Hash, k.Value(), shown)
	}
}

// Errors suggest a fix and never show a misplaced key.
func TestUpstreamKeyErrors(t *testing.T) {
	for route, want := range map[string]string{
		"upstream_key: s3cret":                                     "expected a mapping such as {env: NAME} or {file: PATH}",
		"upstream_key: {env: s3cret}":                              "expected an environment variable name",
		"upstream_key: {env: '${KEY}'}":                            "without $",
		"upstream_key: {}":                                         "requires either env or file",
		"upstream_key: {env: K, file: k}":                          "requires either env or file",
		"upstream_key: {env: K, header: Connection}":               "is managed by the gateway; use another header",
		"upstream_key: {env: K}, headers: {authorization: s3cret}": "sets Authorization in both upstream_key and headers",
	} {
		_, err := Parse("a.yaml", []byte("routes: {r: {"+route+"}}\n"), nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v, want %q", route, err, want)
		}
	}
}

func TestUnexpandedVariablesAreReported(t *testing.T) {
	const variable = "NORIA_ROUTES_R_HEADERS_AUTHORIZATION"
	header := func(v string) string {
		return "routes: {r: {upstreams: 'http://up', headers: {Authorization: '" + v + "'}}}"
	}
	all := map[string]string{
		"routes: {r: {upstreams: 'http://up/${KEY}'}}":                           "NORIA_ROUTES_R_UPSTREAMS",
		"routes: {r: {upstreams: 'http://$HOST:8000'}}":                          "NORIA_ROUTES_R_UPSTREAMS",
		"routes: {r: {upstreams: 'http://${HOST}'}}":                             "NORIA_ROUTES_R_UPSTREAMS",
		"routes: {r: {hosts: $HOST}}":                                            "NORIA_ROUTES_R_HOSTS",
		"routes: {r: {path: /$PREFIX/v1}}":                                       "NORIA_ROUTES_R_PATH",
		"routes: {r: {health: {path: '/?key=$KEY'}}}":                            "NORIA_ROUTES_R_HEALTH_PATH",
		"identities: {jwt: {jwks_url: 'http://up/${TENANT}/keys', audience: a}}": "NORIA_IDENTITIES_JWT_JWKS_URL",
		"identities: {jwt: {jwks_file: k, audience: [a, '${CLIENT}']}}":          "NORIA_IDENTITIES_JWT_AUDIENCE",
		"limits: {l: {limit: '${RATE}/s'}}":                                      "NORIA_LIMITS_L_LIMIT",
		`limits: {l: {limit: 1/s, when: 'identity.id != "${ADMIN}"'}}`:           "NORIA_LIMITS_L_WHEN",
		`limits: {l: {limit: 1/s, when: 'path.matches("^/a{2}$")'}}`:             "",
		"routes: {r: {path: /odata/$metadata}}":                                  "",
		header("Bearer a$BC%41%42"):                                              "",
		header(`{"a":{"b":1}}`):                                                  "",
	}
	for _, v := range []string{
		"${KEY}", "${key:-x}", "$KEY", "$(KEY)", "{{ .Values.key }}", "{env.KEY}", "{$KEY}", "%KEY%", "$env:KEY", "os.environ/KEY",
	} {
		all[header(v)], all[header("Bearer "+v)] = variable, variable
	}
	for text, want := range all {
		p, err := Parse("a.yaml", []byte(text), nil)
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Join(p.Warnings(), "\n")
		}
		isReported := strings.Contains(got, "would be used literally") || strings.Contains(got, "not expanded")
		if isReported != (want != "") || !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
	if _, err := Parse("a.yaml", []byte("routes: {r: {upstream_key: {env: ${KEY}}}}"), nil); err == nil ||
		!strings.Contains(err.Error(), "not expanded") {
		t.Errorf("a variable without quotes in brackets gives %v", err)
	}
	mustParse(t, header("${KEY}"), map[string]string{variable: "Bearer pa$(sword"}) // a variable's value is taken as it is
	wantFinding(t, `limits: {l: {limit: 1/s, when: 'header.a.contains("\x24{jndi")'}}`, "")
}

// A variable adds a header, a tier or a model as the file would, unless the spelling is uncertain.
func TestVariablesAddEntries(t *testing.T) {
	const text = "limits: {l: {tiers: {free: 1/s%s}}}\nroutes: {r: {kind: openai%s}, r-headers: {path: /a%s}}\n"
	for variable, like := range map[string][3]any{
		"NORIA_ROUTES_R_HEADERS_AUTHORIZATION=Bearer k": {"", ", headers: {Authorization: Bearer k}", ""},
		"NORIA_ROUTES_R_HEADERS_X_API_KEY=k":            {"", ", headers: {x-api-key: k}", ""},
		"NORIA_ROUTES_R_HEADERS_X_FORWARDED_PORT=443":   {"", ", headers: {X-Forwarded-Port: 443}", ""},
		"NORIA_ROUTES_R_LLM_WEIGHTS_DEFAULT_OUTPUT=4":   {"", ", llm: {weights: {default: {output: 4}}}", ""},
		"NORIA_LIMITS_L_TIERS_GOLD=9/s":                 {", gold: 9/s", "", ""},
		"NORIA_ROUTES_R_HEADERS_RETRIES=3":              {"", "", ", retries: 3"}, // a field of the other route
	} {
		name, v, _ := strings.Cut(variable, "=")
		got, want := parseFragment(t, fmt.Sprintf(text, "", "", ""), map[string]string{name: v}), parseFragment(t,
			fmt.Sprintf(text, like[:]...), nil)
		if got.Hash != want.Hash {
			t.Errorf("%s differs from the file with %q", variable, like)
		}
	}
	for _, name := range []string{
		"NORIA_LIMITS_L_TIERS_FRE", "NORIA_LIMITS_L_TIERS_FREE_TRIAL", "NORIA_ROUTES_R_LLM_WEIGHTS_GPT_4O_INPUT",
	} {
		_, err := Parse("a.yaml", fmt.Appendf(nil, text, "", "", ""), map[string]string{name: "2"})
		if err == nil || !strings.Contains(err.Error(), name+": matches no field") || !strings.Contains(err.Error(), "in the file first") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWarnCredentialWithoutLimits(t *testing.T) {
	for fields, want := range map[string]bool{
		"upstream_key: {env: KEY}": true, "headers: {X-Api-Key: k}": true, "headers: {X-Team: a}": false,
		"upstream_key: {env: KEY}, limits: []": false, "upstream_key: {env: KEY}, limits: [l]": false,
	} {
		got := warningsContaining(t, "has no limits", "limits: {l: {limit: 1/s}}\nroutes: {r: {upstreams: 'http://up', "+fields+"}}", nil)
		if (got != "") != want {
			t.Errorf("%s: %q, want a warning: %v", fields, got, want)
		}
	}
}
