package policy

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Route.Meet collects the limits that apply to a request, and their keys, in a Met. A Namesake is a
// token or proxy identity whose ID collides with an API key's.

// Keys.Header is set only for a single header.
func TestKeyHeaders(t *testing.T) {
	for text, want := range map[string]Keys{
		"{file: k}": {
			Headers: []string{"Authorization", "X-Api-Key", "Api-Key", "X-Goog-Api-Key", "?key"},
		},
		"{file: k, header: x-api-key}":                {Header: "X-Api-Key", Headers: []string{"X-Api-Key"}},
		"{file: k, header: [api-key]}":                {Header: "Api-Key", Headers: []string{"Api-Key"}},
		"{file: k, header: [api-key, Authorization]}": {Headers: []string{"Api-Key", "Authorization"}},
		`{file: k, header: "?api_key"}`:               {Headers: []string{"?api_key"}},
		"{file: k, header: [api-key, ?key]}":          {Headers: []string{"Api-Key", "?key"}},
	} {
		want.File, want.Dir = "k", "."
		got := parseFragment(t, "identities: {keys: "+text+"}\n", nil).Identities.Keys
		if diff := cmp.Diff(&want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", text, diff)
		}
	}
	if _, err := Parse("f", []byte("identities: {keys: {file: k, header: []}}\n"), nil); err == nil ||
		!strings.Contains(err.Error(), "header is empty") {
		t.Errorf("no header at all: %v", err)
	}
}

// Paths in the file are relative to its directory; paths in variables, to the working directory.
func TestIdentityFileDirectory(t *testing.T) {
	const text = "identities:\n  keys: {file: keys.yaml}\n  jwt: {jwks_file: jwks.json, audience: api}\n"
	p, err := Parse("/etc/noria/noria.yaml", []byte(text), map[string]string{"NORIA_IDENTITIES_JWT_JWKS_FILE": "other.json"})
	if err != nil {
		t.Fatal(err)
	}
	if k, j := p.Identities.Keys, p.Identities.JWT; k.Dir != "/etc/noria" || k.File != "keys.yaml" || j.Dir != "" ||
		j.JWKSFile != "other.json" {
		t.Errorf("files are %+v and %+v", k, j)
	}
	other, err := Parse("elsewhere/noria.yaml", []byte(text), map[string]string{"NORIA_IDENTITIES_JWT_JWKS_FILE": "other.json"})
	if err != nil || other.Hash != p.Hash {
		t.Errorf("the hash depends on the policy's directory: %v", err)
	}
}

// anonymous: deny requires a source of identities.
func TestDenyAnonymous(t *testing.T) {
	if !parseFragment(t, "identities: {anonymous: deny, keys: {file: k}}\n", nil).Identities.DenyAnonymous ||
		parseFragment(t, "", nil).Identities.DenyAnonymous {
		t.Error("identities.anonymous does not set DenyAnonymous")
	}
	if _, err := Parse("f", []byte("identities: {anonymous: deny}\n"), nil); err == nil ||
		!strings.Contains(err.Error(), "add keys, jwt or header") {
		t.Errorf("without identities: %v", err)
	}
	for text, ok := range map[string]bool{
		"client_header: X-Real-IP": false, "client_header: X-Forwarded-For": true,
		"client_header: X-Real-IP\ntrusted_proxies: 10.0.0.1": true,
	} {
		if _, err := Parse("f", []byte(text+"\n"), nil); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// Suspended tiers come first, then the highest limits.
func TestTierOrder(t *testing.T) {
	for _, c := range []struct {
		limits string
		want   []string
	}{
		{"a: {tiers: {free: 1/s, vip: unlimited, pro: 10/s, default: 1/m}}", []string{"vip", "pro", "free"}},
		{"a: {tiers: {free: 1/s, banned: deny, pro: 10/s}}", []string{"banned", "pro", "free"}},
		{"a: {limit: 9/s}\n  b: {tiers: {x: 1/s, y: 1/s}}\n  c: {tiers: {x: 1/s, y: 2/s, z: 9/s}}", []string{"z", "y", "x"}},
		// Denying one model does not suspend a tier.
		{"a: {tiers: {free: deny, pro: unlimited}, when: model == 'm'}\n  b: {tiers: {free: 1/s, pro: 2/s}}", []string{"pro", "free"}},
		{"a: {tiers: {free: deny, pro: 5/s}, shadow: true}", []string{"pro", "free"}},
		{"a: {tiers: {free: 1, pro: 5}, unit: concurrency}", []string{"pro", "free"}},
		{"a: {limit: 1/s}", nil},
	} {
		if got := parseFragment(t, "limits:\n  "+c.limits+"\n", nil).Identities.Tiers; !slices.Equal(got, c.want) {
			t.Errorf("%s: tiers are %q, want %q", c.limits, got, c.want)
		}
	}
}

// NeedsIdentity is true only if the caller is denied because of a missing identity.
func TestNeedsIdentity(t *testing.T) {
	for limit, want := range map[string]bool{
		"{key: client.ip, tiers: {anonymous: deny, default: 1/s}}":               true,
		"{key: client.ip, tiers: {pro: 1/s, default: deny}}":                     true,
		"{key: client.ip, limit: deny, when: identity.anonymous}":                true,
		"{key: client.ip, tiers: {anonymous: deny, default: 1/s}, shadow: true}": false,
		"{key: client.ip, tiers: {anonymous: 1/s, default: deny}}":               false,
		"{limit: deny}": false,
		`{limit: deny, when: 'path.startsWith("/admin")'}`: false,
		"{limit: 1/s}": false,
	} {
		var m Met
		p := parseFragment(t, "limits: {a: "+limit+"}\nroutes: {r: {limits: a}}\n", nil)
		if err := p.Routes[0].Meet(&Attributes{Path: "/admin"}, &m); err != nil || m.Len() != 1 {
			t.Fatalf("%s: %d limits, %v", limit, m.Len(), err)
		}
		if got := m.NeedsIdentity(); got != want {
			t.Errorf("%s: NeedsIdentity returns %v, want %v", limit, got, want)
		}
	}
}

// An API key's buckets are stable across versions. A caller with a colliding ID gets separate ones,
// for identity.id only.
func TestCollidingIDGetsOwnBucket(t *testing.T) {
	p := parseFragment(t, "limits: {user: {key: [identity.id, identity.org], limit: 1/s}, org: {key: identity.org, limit: 1/s}}\nroutes: {r: {limits: [user, org]}}", nil)
	for _, c := range []struct {
		caller Caller
		want   []string
	}{
		{Caller{ID: "kim", Org: "acme"}, []string{"4:user3:kim4:acme", "3:org4:acme"}},
		{Caller{ID: "kim", Org: "acme", Namesake: true}, []string{"4:user0!3:kim4:acme", "3:org4:acme"}},
	} {
		var m Met
		if err := p.Routes[0].Meet(&Attributes{Caller: &c.caller}, &m); err != nil {
			t.Fatal(err)
		}
		if got := m.Keys(nil); !slices.Equal(got, c.want) {
			t.Errorf("the keys of %+v are %q, want %q", c.caller, got, c.want)
		}
	}
}
