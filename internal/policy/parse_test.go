package policy

import (
	"errors"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/noriahq/noria/bucket"
)

func TestParse(t *testing.T) {
	p := mustParse(t, string(testdata(t, "full.yaml")), nil)
	wantIdentities := Identities{
		Keys: &Keys{File: "/etc/noria/keys.yaml", Dir: ".", Headers: KeyHeaders()},
		JWT: &JWT{
			Header: "Authorization", JWKSURL: "https://login.example.com/jwks.json", Refresh: 5 * time.Minute,
			Issuer: "https://login.example.com/", Audience: []string{"api", "chat"}, Algorithms: []string{"ES256", "EdDSA", "RS256"},
			IDClaim: "sub", TierClaim: "plan.name", OrgClaim: "org", Leeway: 30 * time.Second,
		},
		Header:        &TrustedHeader{ID: "X-User", Tier: "X-Tier", Org: "X-Org"},
		DenyAnonymous: true, AnonymousTier: "anonymous", Tiers: []string{"enterprise", "pro", "free"}, OtherTiers: []string{"default"},
	}
	if diff := cmp.Diff(wantIdentities, p.Identities, cmp.AllowUnexported(Identities{})); diff != "" {
		t.Errorf("identities (-want +got):\n%s", diff)
	}
	wantProxies := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fd00::/8")}
	if !slices.Equal(p.TrustedProxies, wantProxies) || p.IPv6Bits != 64 {
		t.Errorf("trusted proxies are %v and IPv6 bits %d, want %v and 64", p.TrustedProxies, p.IPv6Bits, wantProxies)
	}
	if got, want := limitNames(p.Limits), []string{"ip", "user", "global", "tokens", "slots"}; !slices.Equal(got, want) {
		t.Errorf("limits are %q, want %q", got, want)
	}
	tokens := p.Limits[3]
	if tokens.Unit != LLMTokens || tokens.Durability != bucket.Sync || tokens.OnLost != bucket.Share || tokens.Shadow {
		t.Errorf("limit tokens is %+v", tokens)
	}
	if len(p.Routes) != 1 {
		t.Fatalf("%d routes, want 1", len(p.Routes))
	}
	r := *p.Routes[0]
	if !slices.Equal(r.Limits, p.Limits) {
		t.Errorf("route has the limits %q", limitNames(r.Limits))
	}
	r.Limits = nil
	want := Route{
		Name: "chat", Kind: OpenAI, Hosts: []string{"api.example.com", "*.ai.example.com"}, Path: "/v1",
		Strict: true, DenyAnonymous: true, UsesIdentity: true,
		ExactPath: "/v1", Methods: []string{"POST", "GET"}, Headers: map[string]string{"Authorization": "Bearer sk-upstream"},
		CORS: []string{"https://app.example.com"}, ForwardPreflights: true, MCP: MCPSettings{Unmetered: "deny"},
		Upstreams: []*url.URL{{Scheme: "http", Host: "10.1.0.1:8000"}, {Scheme: "http", Host: "10.1.0.2:8000"}},
		Health:    HealthCheck{Path: "/healthz", Interval: 5 * time.Second, Timeout: 2 * time.Second}, Retries: 1,
		UpstreamHost: KeepHost, UpstreamPath: "/openai", UpstreamIdle: 4 * time.Second,
		UpstreamTLS: UpstreamTLS{CA: "upstreams.pem", Cert: "gateway.pem", Key: "gateway-key.pem", Name: "models.internal"},
		Timeout:     10 * time.Minute, ReadTimeout: time.Minute, IdleTimeout: 5 * time.Minute, MaxHeader: 32 << 10, MaxBody: 10 << 20,
		Queue: Queue{Wait: 30 * time.Second, Requests: 1000},
		LLM: LLM{
			DefaultMaxTokens: 1024, setsDefaultMaxTokens: true, ReserveAtMost: 4096, Reserve: "estimate", OnDisconnect: "auto", Slice: 1024,
			CharsPerToken: 4, Tokenizer: "chars", Rejections: "standard", UnknownPaths: "count", Calls: "all",
			Unmetered: "deny", IncludeUsage: true, Weights: map[string]Weights{
				"default": {Input: 1000, Output: 4000, Cached: 100}, "gpt-4*": {Input: 10_000, Output: 30_000, Cached: 10_000},
			},
		},
	}
	if diff := cmp.Diff(want, r, cmpopts.IgnoreUnexported(Route{}), cmp.AllowUnexported(LLM{})); diff != "" {
		t.Errorf("route (-want +got):\n%s", diff)
	}
}

func TestDefaults(t *testing.T) {
	p := parseFragment(t, "limits: {a: {limit: 1/s}}\nroutes: {r: {}, l: {kind: openai, path: /v1}}\n", nil)
	r, l := p.Routes[0], p.Routes[1]
	want := Route{
		Name: "r", Path: "/", ExactPath: "/", UpstreamIdle: 4 * time.Second, Retries: 1, Timeout: time.Minute,
		ReadTimeout: time.Minute, IdleTimeout: 5 * time.Minute, ForwardPreflights: true, MCP: MCPSettings{Unmetered: "deny"},
		MaxHeader: 32 << 10, MaxBody: 10 << 20, MaxBodyPerMessage: true,
		Health: HealthCheck{Interval: 5 * time.Second, Timeout: 2 * time.Second},
		Queue:  Queue{Wait: 30 * time.Second, Requests: 1000},
		LLM: LLM{
			DefaultMaxTokens: 1024, Reserve: "estimate", OnDisconnect: "auto", Slice: 1024, CharsPerToken: 4,
			Tokenizer: "chars", Rejections: "standard", UnknownPaths: "count", Calls: "all", Unmetered: "deny", IncludeUsage: true,
		},
	}
	if diff := cmp.Diff(want, *r, cmpopts.IgnoreUnexported(Route{}), cmp.AllowUnexported(LLM{})); diff != "" {
		t.Errorf("route (-want +got):\n%s", diff)
	}
	if l.Timeout != 10*time.Minute {
		t.Errorf("timeout of a route of kind openai is %v, want 10m", l.Timeout)
	}
	if p.IPv6Bits != 64 || p.Identities.AnonymousTier != "anonymous" || p.Identities.Keys != nil ||
		p.Identities.JWT != nil || p.Identities.Header != nil {
		t.Errorf("policy is %+v", p)
	}
}

func TestEmptyFileIsValid(t *testing.T) {
	for _, text := range []string{"", "# nothing\n", "limits:\nroutes:\nidentities:\n  jwt:\n"} {
		p := mustParse(t, text, nil)
		if len(p.Limits)+len(p.Routes) > 0 || p.Route("a", "GET", "/") != nil || p.Identities.JWT != nil {
			t.Errorf("%q gives %+v", text, p)
		}
	}
}

func TestErrors(t *testing.T) {
	files, err := filepath.Glob("testdata/bad/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no bad files: %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			_, err = Parse("noria.yaml", b, envFromComments(string(b)))
			if err == nil {
				t.Fatal("is accepted")
			}
			golden(t, strings.TrimSuffix(file, ".yaml")+".txt", err.Error()+"\n")
		})
	}
}

// envFromComments parses the "# env" lines of text.
func envFromComments(text string) map[string]string {
	env := map[string]string{}
	for line := range strings.Lines(text) {
		if set, ok := strings.CutPrefix(line, "# env "); ok {
			name, v, _ := strings.Cut(strings.TrimSpace(set), "=")
			env[name] = v
		}
	}
	return env
}

func TestErrorListIsTruncated(t *testing.T) {
	_, err := Parse("f", []byte("limits:\n"+invalidLimits(50)), nil)
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || len(joined.Unwrap()) != maxErrors+1 || !strings.HasSuffix(err.Error(), "f: and 30 more") {
		t.Errorf("Parse: %v", err)
	}
	for _, one := range joined.Unwrap() {
		var e *Error
		if !errors.As(one, &e) || e.File != "f" {
			t.Errorf("%v is not an *Error of the file", one)
		}
	}
}

func invalidLimits(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString("  l" + strings.Repeat("x", i%40) + string(rune('a'+i%26)) + string(rune('a'+i/26)) + ": {limit: no}\n")
	}
	return b.String()
}

func TestOversizedInputIsRejected(t *testing.T) {
	for name, text := range map[string]string{
		"line":    "limits: " + strings.Repeat("x", 5000),
		"nesting": strings.Repeat("[", 200),
		"blocks":  "limits:\n  a:\n    " + strings.Repeat("- ", 100) + "a\n",
		"value":   "limits: {a: {when: " + strings.Repeat("x", 2000) + "}}",
		"list":    "trusted_proxies: [" + strings.Repeat("10.0.0.1, ", 101) + "10.0.0.1]",
		"names":   "limits:\n  a:\n    tiers:\n" + strings.ReplaceAll(invalidLimits(1040), "  l", "      l"),
		"file":    strings.Repeat("#\n", 9_000_000),
		"name":    "limits: {" + strings.Repeat("x", 49) + ": {limit: 1/s}}",
	} {
		if _, err := Parse("f", []byte(text), nil); err == nil || !strings.Contains(err.Error(), "at most") &&
			!strings.Contains(err.Error(), "more than") && !strings.Contains(err.Error(), "longer than") &&
			!strings.Contains(err.Error(), "expected 1 to 48") {
			t.Errorf("%s: %v, want an error about its size", name, err)
		}
	}
}

// Hashes must match older versions, so that nodes agree during a rolling upgrade.
func TestHashOfOlderVersions(t *testing.T) {
	for text, want := range map[string]uint64{
		`
limits:
  tokens: {unit: llm_tokens, key: identity.id, limit: quota 10, durability: async, cold_start: full}
routes:
  chat: {kind: openai, path: /v1, upstreams: "http://a", limits: [tokens], max_body: 10MiB, llm: {default_max_tokens: 1024}}
`: 0x959cce12a1a72640,
		`
trusted_proxies: [10.0.0.0/8]
identities:
  keys: {file: /k.yaml}
  jwt: {jwks_url: "https://a/b", issuer: x, audience: []}
  anonymous: allow
  header: {id: X-User}
limits:
  ip: {key: client.ip, tiers: {free: 1/s, default: 5/s}}
routes:
  web: {upstreams: "http://a", limits: [ip]}
`: 0x6eb93cfedf5786b3,
		`
identities: {keys: {file: /k.yaml, header: X-Key}, anonymous: allow}
limits: {ip: {key: client.ip, limit: 5/s}}
`: 0xb96bf65b96057e7e,
	} {
		if p := parseFragment(t, text, nil); p.Hash != want {
			t.Errorf("%s\nhas the hash %#x, and %#x in versions before: wrap the new field in omitFromHashIf", text, p.Hash, want)
		}
	}
}

// A reservation that had to wait would always be rejected.
func TestOnlyRequestLimitsCanQueue(t *testing.T) {
	for unit, good := range map[string]bool{"requests": true, "llm_tokens": false, "bytes": false} {
		for _, amount := range []string{"limit: 100/s queue 5", "tiers: {free: 1/s, pro: 100/s queue 5}"} {
			_, err := Parse("f", []byte("limits: {a: {key: client.ip, unit: "+unit+", "+amount+"}}"), nil)
			if (err == nil) != good || err != nil && !strings.Contains(err.Error(), "only unit requests supports queuing") {
				t.Errorf("%s with %s: %v", unit, amount, err)
			}
		}
	}
}

func limitNames(limits []*Limit) []string {
	names := make([]string, len(limits))
	for i, l := range limits {
		names[i] = l.Name
	}
	return names
}

// Typos are reported by position, without values that may be secret.
func TestTypoErrors(t *testing.T) {
	for text, want := range map[string]string{
		"limits:\n  user:\n    limit:20/m\n":                                "f:3:5: limits.user is a string (not shown), expected a mapping; missing space after the colon",
		"limits:\n  user:\n    key: client.ip\n    limit:20/m\n":            "f:4:5: missing space after the colon",
		"limits:\n  user:\n    limit:20/m\n    key: client.ip\n":            "f:3:5: missing space after the colon",
		"limits:\n  user:{limit: 20/m}\n":                                   "f:2:3: limits has an invalid name (not shown): missing space after the colon",
		"limits:\n  user:\n    limit=20/m\n    key: client.ip\n":            "f:3:5: = is not a colon",
		"limits:\n  user:\n    limit： 20/m\n":                               "： is not a colon",
		"limits:\n  user: {limit： 20/m}\n":                                  "： is not a colon",
		"limits\n  user:\n    limit: 20/m\n":                                "f:1:1: missing colon after this name",
		"limits:\n  user: {limit: 20/m, on–lost: deny}\n":                   "f:2:23: limits.user has a field name that contains a space or a typographic dash, did you mean on_lost?",
		"limits:\n  user:\n    limit: 20/m\n    on lost: deny\n":            "did you mean on_lost?",
		"limits:\n  user:\n     limit: 20/m\n    key: client.ip\n":          "f:4:5: inconsistent indentation",
		"limits:\n  user:\n    limit: 20/m\n     key: client.ip\n":          "f:4:6: inconsistent indentation",
		"limits:\n  user: {limit: 20/m key: client.ip}\n":                   "a comma before the next field",
		"limits: {a: {limit: 1/s}}\nroutes: {r: {limits: a b, path: /a}}\n": "unknown limit: for multiple limits, use a list such as [a, b]",
	} {
		if _, err := Parse("f", []byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\n%v, want %s", text, err, want)
		}
	}
}

func TestDefaultMaxBodyFollowsKind(t *testing.T) {
	for fields, want := range map[string]int64{
		"kind: http": 10 << 20, "kind: mcp": 10 << 20, "kind: openai": 32 << 20, "kind: anthropic": 32 << 20,
		"max_body: 10MiB, kind: openai": 10 << 20, "kind: openai, max_body: 0": 0,
	} {
		if got := parseFragment(t, "routes: {r: {upstreams: 'http://up', "+fields+"}}", nil).Routes[0].MaxBody; got != want {
			t.Errorf("%s: max_body is %d, want %d", fields, got, want)
		}
	}
}

// Nodes that treat a quota differently must not report the same policy.
func TestHashShowsHardDefaults(t *testing.T) {
	hash := func(fields string) uint64 { return parseFragment(t, "limits: {a: {"+fields+"}}", nil).Hash }
	const soft = ", durability: async, cold_start: full"
	for amount, isHard := range map[string]bool{
		"limit: 5/s": false, "limit: window 5 per 1d": false, "limit: quota 5": true, "limit: 5/s ban 1m": true,
		"tiers: {default: quota 5 per day}": true,
	} {
		if got := hash(amount) != hash(amount+soft); got != isHard {
			t.Errorf("%s: the defaults differ from async and full: %t, want %t", amount, got, isHard)
		}
	}
}
