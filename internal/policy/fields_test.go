package policy

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy/strict"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// alternateValues maps each field to a value that differs from full.yaml and, if needed, the limit
// or upstream to set it on.
func alternateValues() map[string][2]string {
	all := map[string][2]string{
		"limits.NAME.message": {"x", "user"}, "limits.NAME.renamed_from": {"x", "user"}, "routes.NAME.llm.rejections": {"final"},
		"models.MODEL":    {"x*"},
		"trusted_proxies": {"10.0.0.0/9"}, "client_header": {"CF-Connecting-IP"}, "ipv6_bits": {"56"},
		"identities.keys.file": {"/x"}, "identities.keys.header": {"X-Other"},
		"identities.jwt.header": {"X-Token"}, "identities.jwt.jwks_file": {"/x"}, "identities.jwt.jwks_url": {"http://x"},
		"identities.jwt.refresh": {"6m"}, "identities.jwt.issuer": {"x"}, "identities.jwt.audience": {"x,y"},
		"identities.jwt.algorithms": {"HS256"},
		"identities.jwt.id_claim":   {"x"}, "identities.jwt.tier_claim": {"x"}, "identities.jwt.org_claim": {"x"},
		"identities.jwt.leeway": {"1s"},
		"identities.header.id":  {"X-X"}, "identities.header.tier": {"X-X"}, "identities.header.org": {"X-X"},
		"identities.anonymous_tier": {"x"}, "identities.anonymous": {"allow"}, "identities.shared_ids": {"true"},
		"limits.NAME.unit": {"bytes", "ip"}, "limits.NAME.key": {"identity.id, model", "user"}, "limits.NAME.limit": {"1/s", "ip"},
		"limits.NAME.tiers.TIER": {"900/m", "user"}, "limits.NAME.on_lost": {"deny", "user"}, "limits.NAME.durability": {"none", "user"},
		"limits.NAME.cold_start": {"empty", "user"}, "limits.NAME.shadow": {"true", "user"}, "limits.NAME.when": {"true", "user"},
		"routes.NAME.kind": {"anthropic"}, "routes.NAME.hosts": {"x.com"}, "routes.NAME.path": {"/v2"},
		"routes.NAME.methods": {"POST"}, "routes.NAME.loose": {"true"}, "routes.NAME.anonymous": {"allow"},
		"routes.NAME.upstreams": {"http://a, http://b"}, "routes.NAME.limits": {"ip"},
		"routes.NAME.headers.HEADER": {"Bearer other"}, "routes.NAME.retries": {"2"},
		"routes.NAME.upstream_host": {"x.com"}, "routes.NAME.upstream_path": {"/x"}, "routes.NAME.upstream_idle": {"2s"},
		"routes.NAME.upstream_tls.ca": {"/x"}, "routes.NAME.upstream_tls.cert": {"/x"},
		"routes.NAME.upstream_tls.key": {"/x"}, "routes.NAME.upstream_tls.name": {"x"},
		"routes.NAME.upstream_key.env": {"OTHER"}, "routes.NAME.upstream_key.file": {"/x"}, "routes.NAME.upstream_key.header": {"X-X"},
		"routes.NAME.timeout":      {"2s"},
		"routes.NAME.read_timeout": {"2s"}, "routes.NAME.idle_timeout": {"2s"}, "routes.NAME.max_header": {"16KiB"},
		"routes.NAME.max_body":    {"1MiB"},
		"routes.NAME.health.path": {"/x"}, "routes.NAME.health.interval": {"3s"}, "routes.NAME.health.timeout": {"3s"},
		"routes.NAME.queue.wait": {"3s"}, "routes.NAME.queue.requests": {"3"}, "routes.NAME.llm.default_max_tokens": {"3"},
		"routes.NAME.llm.reserve_at_most": {"3"}, "routes.NAME.cors": {"https://x.com"},
		"routes.NAME.llm.chars_per_token": {"3"}, "routes.NAME.llm.tokenizer": {"o200k"},
		"routes.NAME.llm.reserve": {"strict"}, "routes.NAME.llm.slice": {"3"}, "prices.file": {"/x"},
		"limits.NAME.thresholds": {"50%", "watched"}, "webhook.url": {"http://x"}, "webhook.secret.env": {"OTHER"},
		"webhook.secret.file":           {"/x"},
		"routes.NAME.llm.on_disconnect": {"drain"}, "routes.NAME.llm.calls": {"inference"}, "routes.NAME.llm.unmetered": {"allow"},
		"routes.NAME.llm.unknown_paths": {"deny"}, "routes.NAME.llm.include_usage": {"false"},
		"limits.NAME.counts": {"sum", "tokens"}, "limits.NAME.learn": {"requests", "calls"}, "routes.NAME.scheduler": {"gpu"},
		"schedulers.NAME.limits": {"tokens"}, "schedulers.NAME.tenant": {"host"}, "schedulers.NAME.tiers.TIER": {"7"},
		"limits.NAME.count": {"401, 5xx", "login"}, "limits.NAME.clear": {"302", "login"},
		"schedulers.NAME.low": {"true"}, "schedulers.NAME.spare": {"5%"},
		"routes.NAME.upstreams.INDEX.url": {"http://x"}, "routes.NAME.upstreams.INDEX.name": {"x"},
		"routes.NAME.upstreams.INDEX.key.env": {"X"}, "routes.NAME.upstreams.INDEX.key.file": {"/x", "2"},
		"routes.NAME.upstreams.INDEX.key.header": {"X-X"}, "routes.NAME.upstreams.INDEX.priority": {"3"},
		"routes.NAME.upstreams.INDEX.limits": {"first"}, "routes.NAME.upstreams.INDEX.models": {"x"},
		"routes.NAME.upstreams.INDEX.headers.HEADER": {"Bearer other"},
		"routes.NAME.llm.allow_paths":                {"GET /x"}, "routes.NAME.forward_preflights": {"false"},
		"routes.NAME.health.host": {"x.com"}, "routes.NAME.mcp.unmetered": {"allow"},
		"routes.NAME.all_addresses": {"true"}, "routes.NAME.identity_headers.HEADER": {"identity.id"},
		"routes.NAME.rejection.json": {"1"}, "routes.NAME.rejection.html": {"x"},
	}
	for k := range money.Kinds {
		all["routes.NAME.llm.weights.MODEL."+k.String()] = [2]string{"3"}
		all["limits.NAME.weights.MODEL."+k.String()] = [2]string{"3", "tokens"}
	}
	return all
}

// Each variable must change its field, and therefore the hash.
func TestEveryFieldHasAVariable(t *testing.T) {
	testtier.Slow(t)
	full := string(testdata(t, "full.yaml"))
	plainHash := parseFragment(t, full, nil).Hash
	values := alternateValues()
	hashes := map[uint64]string{plainHash: "the file as it is"}
	for _, f := range Fields() {
		v, ok := values[f.Path]
		if !ok {
			t.Errorf("%s has no value in this test", f.Path)
			continue
		}
		delete(values, f.Path)
		path := strings.Split(f.Path, ".")
		if want := variableName(path); f.Variable != want {
			t.Errorf("%s has the variable %s, want %s", f.Path, f.Variable, want)
		}
		for i, part := range path {
			switch {
			case part == "NAME" && path[0] == "limits":
				path[i] = v[1]
			case part == "NAME":
				path[i] = "chat"
			case part == "INDEX":
				path[i] = cmp.Or(v[1], "0")
			case part == "TIER":
				path[i] = "pro"
			case part == "HEADER" && path[i-1] == "identity_headers":
				path[i] = "Caller"
			case part == "HEADER":
				path[i] = "Authorization"
			case part == "MODEL":
				path[i] = "default"
			}
		}
		name := variableName(path)
		text := full
		if path[0] == "models" {
			text += "models: {default: y}\n"
			hashes[parseFragment(t, text, nil).Hash] = "the file with models"
		}
		if f.Path == "routes.NAME.llm.reserve" {
			text = strings.Replace(text, "reserve_at_most:", "#", 1)
			hashes[parseFragment(t, text, nil).Hash] = "the file without reserve_at_most"
		}
		if path[0] == "webhook" || f.Path == "limits.NAME.thresholds" {
			text = string(testdata(t, "thresholds.yaml"))
			if f.Path == "webhook.secret.env" {
				text = strings.Replace(text, "file: secret", "env: SECRET", 1)
			}
			hashes[parseFragment(t, text, nil).Hash] = "the file with thresholds"
		}
		if strings.Contains(f.Path, "scheduler") || f.Path == "limits.NAME.counts" || f.Path == "limits.NAME.learn" {
			text = string(testdata(t, "schedulers.yaml"))
			hashes[parseFragment(t, text, nil).Hash] = "the file with schedulers"
		}
		if strings.Contains(f.Path, "INDEX") || f.Path == "routes.NAME.llm.allow_paths" {
			text = string(testdata(t, "upstreams.yaml"))
			hashes[parseFragment(t, text, nil).Hash] = "the file with upstreams"
		}
		if f.Path == "routes.NAME.limits" || f.Path == "routes.NAME.scheduler" {
			text = "limits: {ip: {limit: 1/s}, a: {limit: 1/s}}\nschedulers: {gpu: {limits: a}}\n" +
				"routes: {chat: {}, other: {path: /other, limits: ip, scheduler: gpu}}"
			hashes[parseFragment(t, text, nil).Hash] = "the file with a second route"
		}
		if strings.Contains(f.Path, ".rejection.") {
			text = "routes: {chat: {}}"
			hashes[parseFragment(t, text, nil).Hash] = "the file with an HTTP route"
		}
		if f.Path == "routes.NAME.mcp.unmetered" {
			text = "routes: {chat: {kind: mcp, upstreams: 'http://a'}}"
			hashes[parseFragment(t, text, nil).Hash] = "the file with an MCP route"
		}
		if f.Kind == "status" {
			text = string(testdata(t, "statuses.yaml"))
			hashes[parseFragment(t, text, nil).Hash] = "the file with statuses"
		}
		if f.Path == "identities.jwt.jwks_file" {
			text = strings.Replace(text, "jwks_url:", "#", 1)
		}
		if field, ok := strings.CutPrefix(f.Path, "routes.NAME.upstream_key."); ok {
			source := map[string]string{"env": "env: KEY", "file": "file: key", "header": "env: KEY"}[field]
			text = strings.Replace(text, "headers: {Authorization", "upstream_key: {"+source+"}\n    headers: {X-Other", 1)
			hashes[parseFragment(t, text, nil).Hash] = "the file with upstream_key"
		}
		p, err := Parse("noria.yaml", []byte(text), map[string]string{name: v[0]})
		if err != nil {
			t.Errorf("%s=%s: %v", name, v[0], err)
			continue
		}
		if same := hashes[p.Hash]; same != "" {
			t.Errorf("%s=%s has the hash of %s", name, v[0], same)
		}
		hashes[p.Hash] = name
		if _, err := Parse("noria.yaml", []byte(text), map[string]string{name: "\x00"}); err == nil &&
			f.Kind != "text" && f.Kind != "path" && f.Kind != "claim" {
			t.Errorf("%s accepts any value, so it is probably not read", name)
		}
	}
	for path := range values {
		t.Errorf("there is no field %s", path)
	}
}

func TestEnvOverrideEqualsFileValue(t *testing.T) {
	full := string(testdata(t, "full.yaml"))
	for env, edit := range map[string][2]string{
		"NORIA_LIMITS_USER_TIERS_PRO=900/m":                       {"600/m burst 100", "900/m"},
		"NORIA_ROUTES_CHAT_UPSTREAMS=http://a, http://b":          {"[http://10.1.0.1:8000, http://10.1.0.2:8000]", "[http://a, http://b]"},
		"NORIA_ROUTES_CHAT_LLM_WEIGHTS_GPT_4__OUTPUT=20":          {"output: 30", "output: 20"},
		"NORIA_ROUTES_CHAT_LIMITS=ip":                             {"[ip, user, global, tokens, slots]", "ip"},
		"NORIA_TRUSTED_PROXIES=::1":                               {"[10.0.0.0/8, fd00::/8]", "[::1]"},
		"NORIA_LIMITS_SLOTS_TIERS_FREE=3":                         {"free: 2,", "free: 3,"},
		"NORIA_IDENTITIES_JWT_AUDIENCE=":                          {"", ""},
		"NORIA_IDENTITIES_JWT_ALGORITHMS=EdDSA,ES256,RS256,ES256": {"", ""},
	} {
		name, v, _ := strings.Cut(env, "=")
		got, want := parseFragment(t, full, map[string]string{name: v}), parseFragment(t, strings.Replace(full, edit[0], edit[1], 1), nil)
		if got.Hash != want.Hash {
			t.Errorf("%s differs from the file with %s", env, edit[1])
		}
	}
	p := parseFragment(t, "", map[string]string{"NORIA_IDENTITIES_KEYS_FILE": "/x"})
	if p.Identities.Keys == nil || p.Identities.Keys.File != "/x" {
		t.Errorf("a section that only the environment has is %+v", p.Identities.Keys)
	}
}

func TestForeignVariablesAreIgnored(t *testing.T) {
	env := map[string]string{
		"NORIA_IPV6_BIT": "x", "NORIA_LIMITS_FOO": "x", "NORIA_NODE_NAME": "a", "PATH": "/bin", "NORIA_SERVICE_PORT": "1",
	}
	if _, err := Parse("f", nil, env, "NORIA_IPV6_BIT", "NORIA_LIMITS_FOO"); err != nil {
		t.Error(err)
	}
	_, err := Parse("f", nil, env)
	if err == nil || !strings.Contains(err.Error(), "NORIA_IPV6_BIT: ") || !strings.Contains(err.Error(), "NORIA_LIMITS_FOO: ") {
		t.Errorf("Parse: %v", err)
	}
}

// The hash depends only on the meaning of a policy, and is the same on every machine.
func TestHash(t *testing.T) {
	a := parseFragment(t, "limits:\n  a: {limit: 60/60s, key: client.ip}\n  b: {limit: 1/s}\nroutes:\n  r: {limits: [a, b]}\n", nil)
	for _, text := range []string{
		"# another order\nroutes:\n  r:\n    limits:\n      - a\n      - b\nlimits:\n  b: {limit: '1/s'}\n  a: {key: [client.ip], limit: 60/m burst 60}\n",
		"limits:\n  a: {limit: 60/m, key: client.ip, unit: requests, on_lost: share, shadow: no}\n  b: {limit: 1/s}\nroutes:\n  r: {path: /, timeout: 60s, max_body: 10485760, limits: [a, b]}\n",
		"ipv6_bits: 64\nidentities: {anonymous_tier: anonymous}\nlimits:\n  a: {limit: 60/m, key: client.ip}\n  b: {limit: 1/s}\nroutes:\n  r: {limits: [a, b], queue: {wait: 30s}, health: {}}\n",
	} {
		text = strings.ReplaceAll(text, "shadow: no", "shadow: false")
		if b := parseFragment(t, text, nil); a.Hash != b.Hash {
			t.Errorf("hash of\n%s\nis %x, want %x", text, b.Hash, a.Hash)
		}
	}
	if b := parseFragment(t,
		"limits:\n  a: {limit: 60/m, key: client.ip}\n  b: {limit: 1/s}\nroutes:\n  r: {limits: [b, a]}\n", nil); a.Hash == b.Hash {
		t.Error("the order of a route's limits is not in the hash, though it determines which limit responses name")
	}
	// as earlier releases hashed it
	released := strings.NewReplacer("anonymous: deny ", "anonymous: allow", "    anonymous: deny\n", "").Replace(string(testdata(t, "full.yaml")))
	golden(t, "testdata/hash.txt", hexOf(parseFragment(t, released, nil).Hash)+"\n")
}

func hexOf(h uint64) string {
	const digits = "0123456789abcdef"
	var b [16]byte
	for i := range b {
		b[15-i] = digits[h>>(4*i)&15]
	}
	return string(b[:])
}

func TestDefaultsAreValid(t *testing.T) {
	var visit func([]field)
	visit = func(table []field) {
		for _, f := range table {
			switch {
			case f.section != nil:
				inner, _ := f.section()
				visit(inner)
			case f.entry != nil:
				inner, _ := f.entry(value{text: "x"})
				visit(inner)
			case f.setScalar != nil && f.defaultText != "":
				if err := f.setScalar(value{text: f.defaultText}); err != nil {
					t.Errorf("the default %q of %s is not valid: %v", f.defaultText, f.name, err)
				}
			case f.setList != nil && f.defaultText != "":
				for _, err := range f.setList(splitList(value{text: f.defaultText})) {
					if err != nil {
						t.Errorf("the default %q of %s is not valid: %v", f.defaultText, f.name, err)
					}
				}
			}
		}
	}
	visit((&builder{decoder: &decoder{}, policy: &Policy{}}).topFields())
}

// Newer fields are in separate files so that full.yaml keeps its released hash.
func TestFixturesCoverEveryField(t *testing.T) {
	var there [][]string
	for _, name := range []string{"full.yaml", "models.yaml", "money.yaml", "schedulers.yaml", "statuses.yaml", "thresholds.yaml", "upstreams.yaml", "tools.yaml", "gateway.yaml"} {
		root, err := strict.Parse(testdata(t, name))
		if err != nil {
			t.Fatal(err)
		}
		there = append(there, leafPaths(root, nil)...)
	}
	for _, f := range Fields() {
		// to jwks_url, and to a key in headers
		alternative := f.Path == "identities.jwt.jwks_file" || strings.HasPrefix(f.Path, "routes.NAME.upstream_key.") ||
			f.Path == "webhook.secret.env"
		if !slices.ContainsFunc(there, func(path []string) bool { return matchesPattern(f.Path, path) }) && !alternative {
			t.Errorf("testdata/full.yaml has no %s", f.Path)
		}
	}
}

func leafPaths(n *strict.Node, path []string) [][]string {
	if n.Kind != strict.Mapping {
		all := [][]string{path}
		for _, item := range n.Items {
			all = append(all, leafPaths(item, append(slices.Clip(path), "INDEX"))...)
		}
		return all
	}
	var all [][]string
	for _, f := range n.Fields {
		all = append(all, leafPaths(f.Value, append(slices.Clip(path), f.Name))...)
	}
	return all
}

// matchesPattern treats uppercase names in pattern as wildcards.
func matchesPattern(pattern string, path []string) bool {
	parts := strings.Split(pattern, ".")
	return slices.EqualFunc(parts, path, func(a, b string) bool { return a == b || a == strings.ToUpper(a) })
}
