package policy

import (
	"fmt"
	"testing"
)

// With identities, a route is closed unless the policy says otherwise. It is an error to say nothing
// if the route may be meant to be open.
func TestAnonymousCallers(t *testing.T) {
	const (
		closed, open = "closed", "open"
		unstated     = ".*, so the policy must say whether it needs credentials; give the route anonymous: allow .* or anonymous: deny"
		noSource     = "but callers have no way to authenticate"
		user, byIP   = "key: identity.id, limit: 1/s", "key: client.ip, limit: 1/s"
	)
	for _, c := range []struct{ identities, limit, route, want string }{
		{"keys: {}", user, "", closed},
		{"jwt: {jwks_file: k, audience: a}", user, "", closed},
		{"header: {id: X-User}", user, "", closed},
		{"keys: {}", "tiers: {pro: 2/s, default: 1/s}", "", closed},
		{"keys: {}", byIP + `, when: identity.org == "a"`, "", closed},
		{"keys: {}", byIP, "identity_headers: {X-Id: identity.id}", closed},
		{"keys: {}, anonymous: deny", byIP, "", closed},
		{"keys: {}, anonymous: allow", user, "anonymous: deny", closed},
		{"keys: {}, anonymous: allow", user, "", open},
		{"keys: {}, anonymous: deny", user, "anonymous: allow", open},
		{"keys: {}", byIP, "anonymous: allow", open},
		{"", byIP, "", open},

		{"keys: {}", byIP, "", "route r uses no identity" + unstated},
		{"keys: {}", "tiers: {anonymous: 1/h, default: 1/s}", "", "limit l, which names anonymous callers" + unstated},
		{"keys: {}, anonymous_tier: guest", "tiers: {guest: 1/h, default: 1/s}", "", "limit l, which names anonymous callers" + unstated},
		{"keys: {}, anonymous_tier: guest", user, "", "identities.anonymous_tier" + unstated},
		{"keys: {}", user + ", when: identity.anonymous", "", "names anonymous callers" + unstated},
		{"keys: {}", user + `, when: identity.tier != "anonymous"`, "", "names anonymous callers" + unstated},
		{"keys: {}", user + `, when: identity.id == ""`, "", "names anonymous callers" + unstated},

		{"anonymous: deny", byIP, "", "identities.anonymous is deny, " + noSource},
		{"", byIP, "anonymous: deny", "routes.r.anonymous is deny, " + noSource},
		{"", user, "", "route r has limit l, which depends on the caller, but every caller is anonymous; add keys"},
		{"anonymous: allow", "tiers: {pro: 2/s, default: 1/s}", "", "limit l, which depends on the caller"},
		{"", byIP, "identity_headers: {X-Id: identity.id}", "identity_headers, which depends on the caller"},
	} {
		text := fmt.Sprintf("trusted_proxies: ['::1']\nidentities: {%s}\nlimits: {l: {%s}}\nroutes: {r: {limits: [l], %s}}", c.identities, c.limit, c.route)
		if c.want != closed && c.want != open {
			wantFinding(t, text, c.want)
		} else if got := mustParse(t, text, nil).Routes[0].DenyAnonymous; got != (c.want == closed) {
			t.Errorf("%s\ndenies anonymous callers: %t, want a route that is %s", text, got, c.want)
		}
	}
}

func TestSchedulerUsesIdentity(t *testing.T) {
	for fields, want := range map[string]string{
		"tenant: identity.org":                "",
		"tenant: host, tiers: {gold: 2}":      "",
		`low: identity.id == "a"`:             "",
		"tenant: client.ip":                   "uses no identity",
		"tenant: host, tiers: {anonymous: 2}": "scheduler s, which names anonymous callers",
		"low: identity.anonymous":             "scheduler s, which names anonymous callers",
	} {
		wantFinding(t, "identities: {keys: {}}\nlimits: {l: {limit: 1/s}}\nschedulers: {s: {limits: [l], "+fields+"}}\nroutes: {r: {scheduler: s}}", want)
	}
}

// The hash follows the effect of these fields, so stating a default keeps it, and each other value changes it.
func TestHashFollowsDefaults(t *testing.T) {
	hash := func(identities, route string) uint64 {
		return mustParse(t, fmt.Sprintf(`
identities: {keys: {}, %s}
limits: {l: {key: identity.id, limit: 1/s}}
routes: {r: {kind: openai, upstreams: 'http://up', upstream_key: {file: k}, methods: POST, limits: [l], %s}}`, identities, route), nil).Hash
	}
	if hash("", "") != hash("anonymous: deny", "llm: {calls: inference}") {
		t.Error("stating the defaults changes the hash")
	}
	seen := map[uint64]bool{hash("", ""): true, hash("anonymous: allow", ""): true}
	routes := []string{"anonymous: allow", "llm: {calls: all}", "loose: false", "loose: true"}
	for _, route := range routes {
		seen[hash("", route)] = true
	}
	if len(seen) != len(routes)+2 {
		t.Errorf("%d hashes for %d different policies", len(seen), len(routes)+2)
	}
}

func TestCallsDefaultToInferenceWithCredential(t *testing.T) {
	for fields, want := range map[string]string{
		"upstreams: 'http://up'":                                                  "all",
		"upstreams: 'http://up', upstream_key: {file: k}":                         "inference",
		"upstreams: 'http://up', headers: {X-Api-Key: k}, llm: {allow_paths: /a}": "inference",
		"upstreams: [{url: 'http://up', key: {file: k}}, 'http://gpu']":           "inference",
		"upstreams: 'http://up', upstream_key: {file: k}, llm: {calls: all}":      "all",
	} {
		if got := mustParse(t, "routes: {r: {kind: openai, "+fields+"}}", nil).Routes[0].LLM.Calls; got != want {
			t.Errorf("%s: calls is %s, want %s", fields, got, want)
		}
	}
}

func TestAddressUser(t *testing.T) {
	for fields, want := range map[[2]string]string{
		{"key: client.ip, limit: 1/s"}:                                              "limit l",
		{`limit: deny, when: 'cidr("10.0.0.0/8").containsIP(client.ip)'`}:           "limit l",
		{"key: identity.id, limit: 1/s"}:                                            "limit l",
		{"key: identity.id, limit: 1/s", "anonymous: deny"}:                         "",
		{"key: identity.org, tiers: {anonymous: deny, default: 1/s}"}:               "",
		{"key: identity.attributes.a, tiers: {anonymous: unlimited, default: 1/s}"}: "",
		{"key: header.X-Team, limit: 1/s"}:                                          "",
		{"limit: 1/s", "scheduler: s"}:                                              "scheduler s",
		{"limit: 1/s", "scheduler: s, anonymous: deny"}:                             "",
	} {
		p := parseFragment(t, fmt.Sprintf(`
identities: {keys: {}, anonymous: allow}
limits: {l: {%s}, queued: {limit: 1/s}}
schedulers: {s: {limits: [queued], tenant: identity.id}}
routes: {r: {limits: [l], %s}}`, fields[0], fields[1]), nil)
		if got := p.Routes[0].AddressUser(); got != want {
			t.Errorf("%q: %q counts by address, want %q", fields, got, want)
		}
	}
}
