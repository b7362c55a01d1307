package policy_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/keyparts"
	"github.com/noriahq/noria/internal/policy"
)

// A part is one component of a bucket key, such as the caller's ID. Route.Meet collects the limits
// that apply to a request, and their keys, in a Met. A Namesake is a token or proxy identity whose
// ID collides with an API key's.

func policyWithKey(t *testing.T, key string) *policy.Policy {
	t.Helper()
	kind := "http"
	if strings.Contains(key, "model") {
		kind = "openai"
	}
	p, err := policy.Parse("noria.yaml", []byte(`
identities: {keys: {}, anonymous: allow}
limits: {a: {key: [`+key+`], limit: 1/s}}
routes: {r: {path: '/{id}', upstreams: 'http://up', kind: `+kind+`, limits: [a]}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPartOfFindsThePartOfARequest(t *testing.T) {
	long, address := strings.Repeat("x", 49), netip.MustParseAddr("192.0.2.1")
	for _, c := range []struct {
		key, name, value string
		request          policy.Attributes
		want             string // the name of the part
	}{
		{"const.x, identity.id, model", "identity.id", "3:ann", policy.Attributes{Caller: &policy.Caller{ID: "3:ann"}}, "identity.id"},
		{"identity.id", "identity.id", long, policy.Attributes{Caller: &policy.Caller{ID: long}}, "identity.id.sha256"},
		{
			"identity.id, model", "identity.namesake", "ann",
			policy.Attributes{Caller: &policy.Caller{ID: "ann", Namesake: true}},
			"identity.namesake",
		},
		{
			"identity.id", "identity.namesake", long,
			policy.Attributes{Caller: &policy.Caller{ID: long, Namesake: true}},
			"identity.namesake.sha256",
		},
		{"identity.org", "identity.id", "ann", policy.Attributes{Caller: &policy.Caller{ID: "ann"}}, "identity.id"},
		{"identity.org, identity.id", "identity.id", "ann", policy.Attributes{Caller: &policy.Caller{ID: "ann"}}, "identity.id"},
		{"cookie.c, model, query.q", "identity.id", long, policy.Attributes{Caller: &policy.Caller{ID: long}}, "identity.id.sha256"},
		{
			"lower(header.X-Team)", "identity.namesake", "Ann",
			policy.Attributes{Caller: &policy.Caller{ID: "Ann", Namesake: true}},
			"identity.namesake",
		},
		{
			"identity.id, identity.org", "identity.namesake", long,
			policy.Attributes{Caller: &policy.Caller{ID: long, Namesake: true}},
			"identity.namesake.sha256",
		},
		{"identity.org", "client.ip", "::ffff:192.0.2.1", policy.Attributes{ClientIP: address}, "client.ip"},
		{"client.ip", "client.ip", "2001:DB8::7", policy.Attributes{ClientIP: netip.MustParseAddr("2001:db8::")}, "client.ip"},
		{
			"header.X-Team", "header.x-team", "blue",
			policy.Attributes{Header: map[string][]string{"X-Team": {"blue"}}},
			"header.X-Team.sha256",
		},
		{"query.q", "query.q", "a b", policy.Attributes{Query: "q=a+b"}, "query.q.sha256"},
		{"host", "host", "Example.com", policy.Attributes{Host: "example.com:8080"}, "host"},
		{"segment.2", "segment.2", "b", policy.Attributes{Path: "/a/b"}, "segment.2"},
	} {
		p := policyWithKey(t, c.key)
		l := p.Limits[0]
		var m policy.Met
		if err := p.Routes[0].Meet(&c.request, &m); err != nil {
			t.Fatal(err)
		}
		key := m.Keys(nil)[0]
		parts, ok := l.AppendParts(nil, key)
		typed, err := p.PartOf(l, c.name, c.value)
		if err != nil || !ok || typed.Name != c.want || !slices.Contains(parts, typed) || !strings.HasPrefix(key, l.KeyPrefix()) {
			t.Errorf("%s=%s is %v, %v; the key %q has %v, %v", c.name, c.value, typed, err, key, parts, ok)
		}
		isStandIn := typed.Name == "client.ip" && c.key != typed.Name
		if again, ok := l.KeyOf(parts); ok == isStandIn || ok && again != key {
			t.Errorf("the parts %v give the key %q, %v; want %q", parts, again, ok, key)
		}
		if again, err := p.PartOf(l, typed.Name, typed.Value); again != typed {
			t.Errorf("%v, as it is shown, is %v, %v", typed, again, err)
		}
	}
}

func TestPartOfErrors(t *testing.T) {
	for _, c := range []struct{ key, part, want string }{
		{
			"identity.id, model", "identity.org=acme",
			`no part "identity.org", so that part cannot select a bucket; use identity.id or model`,
		},
		{"const.all", "identity.id=ann", "all callers share one bucket"},
		{"model", "client.ip=192.0.2.1", `no part "client.ip"`},
		{"client.ip, identity.tier", "identity.id=ann", `no part "identity.id"`},
		{"client.ip", "client.ip=10.0.0.0/8", "expected a single address"},
		{"header.X-Team", "header.X-Team.sha256=blue", "expected the hash"},
	} {
		p := policyWithKey(t, c.key)
		name, value, _ := strings.Cut(c.part, "=")
		if _, err := p.PartOf(p.Limits[0], name, value); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s in [%s]: got %v, want %q", c.part, c.key, err, c.want)
		}
	}
}

func keyOfRequest(t *testing.T, p *policy.Policy, a policy.Attributes) string {
	t.Helper()
	var m policy.Met
	if err := p.Routes[0].Meet(&a, &m); err != nil || m.Len() != 1 {
		t.Fatalf("%d limits apply, %v; want 1", m.Len(), err)
	}
	return m.Keys(nil)[0]
}

// A caller that lacks a part has one bucket at all addresses, which no other caller and no real
// value shares. Only anonymous callers count by address.
func TestMissingPartFallsBackToID(t *testing.T) {
	long := strings.Repeat("x", 49)
	hash, err := policyWithKey(t, "identity.id").PartOf(policyWithKey(t, "identity.id").Limits[0], "identity.id", long)
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{"identity.org", "identity.attributes.a", "header.H", "query.q", "cookie.c", "segment.1", "param.id"} {
		p, owners := policyWithKey(t, part), map[string]string{}
		add := func(owner string, a policy.Attributes) {
			key := keyOfRequest(t, p, a)
			if other, isTaken := owners[key]; isTaken {
				t.Errorf("by %s, %s shares the key %q with %s", part, owner, key, other)
			}
			owners[key] = owner
		}
		home, office := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
		add("an anonymous caller", policy.Attributes{Caller: &policy.Caller{Anonymous: true}, ClientIP: home})
		add("another anonymous caller", policy.Attributes{ClientIP: office})
		for _, name := range []string{"sales", home.String(), long, long + "y", hash.Value, "\xff"} {
			add("the value "+name, policy.Attributes{
				Caller: &policy.Caller{ID: "kim", Org: name, Attributes: map[string]string{"a": name}},
				Header: map[string][]string{"H": {name}, "Cookie": {"c=" + name}}, Query: "q=" + name, Path: "/" + name,
			})
			for owner, c := range map[string]*policy.Caller{"the caller ": {ID: name}, "the namesake ": {ID: name, Namesake: true}} {
				add(owner+name, policy.Attributes{Caller: c, ClientIP: home})
				if key := keyOfRequest(t, p, policy.Attributes{Caller: c, ClientIP: office}); owners[key] != owner+name {
					t.Errorf("by %s, %s gets the new key %q at another address", part, owner+name, key)
				}
			}
		}
	}
}

// The longest names, the most parts and any ID fit in a key.
func TestLongestFallbackKeyIsValid(t *testing.T) {
	name := strings.Repeat("n", 48)
	p, err := policy.Parse("noria.yaml", []byte(`
identities: {keys: {}, anonymous: allow}
limits:
  `+name+`: {key: [query.a, query.b, query.c, query.d, query.e, query.f, query.g, query.h], tiers: {`+name+`: 1/s}}
routes: {r: {limits: [`+name+`]}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{name, name + "n", strings.Repeat(name, 100), "\xff"} {
		key := keyOfRequest(t, p, policy.Attributes{Caller: &policy.Caller{ID: id, Namesake: true}})
		if err := bucket.CheckKey(key); err != nil {
			t.Errorf("an ID of %d bytes: %v", len(id), err)
		}
	}
}

// Callers without an organization are separate tenants, wherever they call from.
func TestTenantFallsBackToID(t *testing.T) {
	p, err := policy.Parse("noria.yaml", []byte(`
identities: {keys: {}, anonymous: allow}
limits: {a: {limit: 1/s}}
schedulers: {s: {limits: [a], tenant: identity.org}}
routes: {r: {upstreams: ['http://up'], scheduler: s}}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for want, c := range map[string]*policy.Caller{"3=ann": {ID: "ann"}, "3:ann": {ID: "kim", Org: "ann"}, "9@192.0.2.1": {Anonymous: true}} {
		got, err := p.Routes[0].Place(&policy.Attributes{Caller: c, ClientIP: netip.MustParseAddr("192.0.2.1")})
		if err != nil || got.Tenant != want {
			t.Errorf("the tenant of %+v is %q, %v; want %q", c, got.Tenant, err, want)
		}
	}
}

// An ID alone does not name the bucket without a part if the key has the ID anyway, or lacks several parts.
func TestKeyOfNeedsAnIDForEachMissingPart(t *testing.T) {
	for _, key := range []string{"identity.id, header.X-Team", "identity.org, header.X-Team", "model"} {
		if got, ok := policyWithKey(t, key).Limits[0].KeyOf([]keyparts.Part{{Name: "identity.id", Value: "ann"}}); ok {
			t.Errorf("identity.id=ann is the key %q of [%s], want none", got, key)
		}
	}
}

// An ID selects a fallback only if some source of identities can supply one.
func TestPartOfAcceptsIDOnlyWithIdentities(t *testing.T) {
	for _, identities := range []string{
		"",
		"identities: {keys: {}, anonymous: allow}",
		"identities: {jwt: {jwks_url: 'https://login.example.com/keys', issuer: login, audience: api}, anonymous: allow}",
		"identities: {header: {id: X-User}, anonymous: allow}\ntrusted_proxies: [127.0.0.1]",
	} {
		p, err := policy.Parse("noria.yaml", []byte(identities+"\nlimits: {a: {key: header.X-Team, limit: 1/s}}\nroutes: {r: {limits: [a]}}"), nil)
		if err != nil {
			t.Fatal(err)
		}
		_, err = p.PartOf(p.Limits[0], "identity.id", "ann")
		if (err != nil) != (identities == "") || err != nil && !strings.Contains(err.Error(), "use header.X-Team") {
			t.Errorf("with %q: %v; want an error that names the key part only without identities", identities, err)
		}
	}
}

// Keys chosen by API clients and keys with an outdated layout have no parts.
func TestAppendPartsOfOtherKeys(t *testing.T) {
	l := policyWithKey(t, "identity.id, model").Limits[0]
	for _, key := range []string{"", "ann", "1:a", "1:a3:ann", "1:a3:ann1:x1:y", "1:a3:ann9:x", "1:a0!"} {
		if parts, ok := l.AppendParts(nil, key); ok {
			t.Errorf("%q has the parts %s", key, keyparts.Join(parts))
		}
	}
}
