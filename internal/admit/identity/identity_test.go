package identity_test

import (
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// keysOf builds a key file from alternating keys and IDs.
func keysOf(pairs ...string) string {
	var b strings.Builder
	b.WriteString("keys:\n")
	for i := 0; i < len(pairs); i += 2 {
		b.WriteString("  - {sha256: " + identity.HashKey(pairs[i]) + ", id: " + pairs[i+1] +
			", tier: pro, org: acme, attributes: {region: eu}}\n")
	}
	return b.String()
}

// The first valid identity wins. Bad credentials never fall back to anonymous.
func TestCaller(t *testing.T) {
	s := newEd("d")
	token := s.token(with(validClaims(), "sub", "tom"), nil)
	keyFile := writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim", "a.b.c", "dot")))
	set := writeTempFile(t, "jwks.json", jwks(s))
	all := policy.Identities{
		Keys: &policy.Keys{File: keyFile}, JWT: &policy.JWT{JWKSFile: set},
		Header: &policy.TrustedHeader{ID: "x-user", Tier: "X-Tier", Org: "X-Org"},
	}
	keys, tokens, header := all, all, all
	keys.JWT, tokens.Keys, header.Keys, header.JWT = nil, nil, nil, nil
	own := policy.Identities{
		Keys: &policy.Keys{File: keyFile, Header: "x-own"}, JWT: &policy.JWT{JWKSFile: set, Header: "X-Token"}, AnonymousTier: "guest",
	}
	both := policy.Identities{Keys: &policy.Keys{File: keyFile, Header: "Authorization"}}

	const outside, proxy = "203.0.113.5:1", "10.0.0.1:1"
	const unknown, scheme = "unknown API key", "the Authorization header must be Bearer followed by an API key or token"
	for name, c := range map[string]struct {
		ids     policy.Identities
		remote  string
		headers []string
		want    string // the ID, the tier if the caller is anonymous, or the error
	}{
		"key":                {all, outside, []string{"X-Api-Key", "secret"}, "kim"},
		"key as bearer":      {all, outside, []string{"Authorization", "Bearer secret"}, "kim"},
		"any case and space": {all, outside, []string{"Authorization", "bEARER   secret "}, "kim"},
		"key like a token":   {all, outside, []string{"Authorization", "Bearer a.b.c"}, "dot"},
		"unknown key":        {all, outside, []string{"X-Api-Key", "Secret"}, unknown},
		"the key's hash":     {all, outside, []string{"X-Api-Key", identity.HashKey("secret")}, unknown},
		"unknown bearer":     {all, outside, []string{"Authorization", "Bearer Secret"}, unknown},
		"both keys":          {all, outside, []string{"X-Api-Key", "secret", "Authorization", "Bearer " + token}, "kim"},
		"bad before good":    {all, outside, []string{"X-Api-Key", "x", "Authorization", "Bearer " + token}, "tom"},
		"two lines": {
			all, outside, []string{"X-Api-Key", "secret", "X-Api-Key", "secret"}, "credentials were sent more than once",
		},
		"empty":        {all, outside, []string{"X-Api-Key", ""}, "the credentials are empty"},
		"empty bearer": {all, outside, []string{"Authorization", "Bearer "}, "the credentials are empty"},
		"only Bearer":  {all, outside, []string{"Authorization", "Bearer"}, "the credentials are empty"},
		"300,000 bytes": {
			all, outside, []string{"X-Api-Key", strings.Repeat("k", 300_000)}, "the credentials exceed 262144 bytes",
		},
		"no scheme":              {all, outside, []string{"Authorization", "secret"}, scheme},
		"Basic":                  {all, outside, []string{"Authorization", "Basic c2VjcmV0"}, scheme},
		"Bearersecret":           {all, outside, []string{"Authorization", "Bearersecret"}, scheme},
		"empty line":             {all, outside, []string{"Authorization", ""}, scheme},
		"token":                  {all, outside, []string{"Authorization", "Bearer " + token}, "tom"},
		"bad token":              {all, outside, []string{"Authorization", "Bearer " + token + "x"}, "the token is not valid"},
		"token as key":           {all, outside, []string{"X-Api-Key", token}, unknown},
		"token, keys alone":      {keys, outside, []string{"Authorization", "Bearer " + token}, unknown},
		"key, tokens alone":      {tokens, outside, []string{"Authorization", "Bearer secret"}, "the token is not valid"},
		"keys disabled":          {tokens, outside, []string{"X-Api-Key", "secret"}, "anonymous"},
		"own headers":            {own, outside, []string{"X-Own", "secret", "Authorization", "Basic x"}, "kim"},
		"own token":              {own, outside, []string{"X-Token", token}, "tom"},
		"own header's bad":       {own, outside, []string{"X-Own", "x"}, unknown},
		"not these":              {own, outside, []string{"Authorization", "Bearer secret", "X-Api-Key", "secret"}, "guest"},
		"source order":           {own, outside, []string{"X-Token", token, "X-Own", "secret"}, "kim"},
		"Authorization":          {both, outside, []string{"Authorization", "Bearer secret", "X-Api-Key", "x"}, "kim"},
		"proxy header":           {all, proxy, []string{"X-User", "uma", "X-Tier", "free"}, "uma"},
		"key before it":          {all, proxy, []string{"X-User", "uma", "X-Api-Key", "secret"}, "kim"},
		"bad key before it":      {all, proxy, []string{"X-User", "uma", "X-Api-Key", "x"}, "uma"},
		"untrusted proxy header": {all, outside, []string{"X-User", "uma"}, "anonymous"},
		"by forwarding":          {all, outside, []string{"X-User", "uma", "X-Forwarded-For", "10.0.0.1"}, "anonymous"},
		"no address":             {header, "@", []string{"X-User", "uma"}, "anonymous"},
		"empty proxy header":     {header, proxy, []string{"X-User", "", "X-Tier", "pro"}, "anonymous"},
		"two IDs":                {header, proxy, []string{"X-User", "uma", "X-User", "eve"}, "the proxy sent an invalid identity"},
		"two tiers": {
			header, proxy, []string{"X-User", "uma", "X-Tier", "free", "X-Tier", "pro"}, "the proxy sent an invalid identity",
		},
		"long ID":           {header, proxy, []string{"X-User", strings.Repeat("u", 257)}, "the proxy sent an invalid identity"},
		"source disabled":   {header, proxy, []string{"Authorization", "Bearer x"}, "anonymous"},
		"nobody":            {all, outside, nil, "anonymous"},
		"Azure's key":       {all, outside, []string{"Api-Key", "secret"}, "kim"},
		"Gemini's key":      {all, outside, []string{"X-Goog-Api-Key", "secret"}, "kim"},
		"Azure's bad key":   {all, outside, []string{"Api-Key", "x"}, unknown},
		"with own login":    {all, outside, []string{"X-Api-Key", "secret", "Authorization", "Basic x"}, "kim"},
		"with own token":    {all, outside, []string{"Authorization", "Bearer " + token + "x", "Api-Key", "secret"}, "kim"},
		"placeholder, bad":  {all, outside, []string{"X-Api-Key", "x", "Authorization", "Bearer " + token + "x"}, unknown},
		"empty placeholder": {all, outside, []string{"X-Api-Key", "", "Authorization", "Bearer secret"}, "kim"},
		"twice, then good":  {all, outside, []string{"X-Api-Key", "x", "X-Api-Key", "y", "Authorization", "Bearer secret"}, "kim"},
		"bad ID, good key":  {all, proxy, []string{"X-User", "a", "X-User", "b", "Api-Key", "secret"}, "kim"},
		"no sources": {
			policy.Identities{}, outside, []string{"Authorization", "x", "X-Api-Key", "x", "X-User", "x"}, "anonymous",
		},
	} {
		f := newFinder(t, identity.Config{Identities: c.ids, TrustedProxies: trustedNetworks(), Now: func() time.Time { return noon }})
		r := request(c.headers...)
		r.RemoteAddr = c.remote
		got, err := f.Caller(r)
		if err != nil {
			checkReason(t, name, got, err, c.want)
		} else if id := idOrTier(got); id != c.want {
			t.Errorf("%s: caller is %q, want %q", name, id, c.want)
		}
	}
}

func idOrTier(c *policy.Caller) string {
	if c.Anonymous {
		return c.Tier
	}
	return c.ID
}

// Namesake marks a token or header caller whose ID an API key also has, unless SharedIDs is set.
func TestEqualIDsAreDistinguished(t *testing.T) {
	s := newEd("d")
	for _, shared := range []bool{false, true} {
		f := newFinder(t, identity.Config{
			TrustedProxies: trustedNetworks(), Now: func() time.Time { return noon },
			Identities: policy.Identities{
				Keys:   &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))},
				JWT:    &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(s))},
				Header: &policy.TrustedHeader{ID: "X-User"}, SharedIDs: shared,
			},
		})
		for _, c := range []struct {
			header, value, id string
			namesake          bool
		}{
			{"X-Api-Key", "secret", "kim", false},
			{"Authorization", "Bearer " + s.token(with(validClaims(), "sub", "kim"), nil), "kim", true},
			{"Authorization", "Bearer " + s.token(with(validClaims(), "sub", "tom"), nil), "tom", false},
			{"X-User", "kim", "kim", true},
			{"X-User", "tom", "tom", false},
		} {
			r := request(c.header, c.value)
			r.RemoteAddr = "10.0.0.1:1"
			for range 2 { // the second time the token is cached
				got, err := f.Caller(r)
				if err != nil || got.ID != c.id || got.Namesake != (c.namesake && !shared) {
					t.Errorf("shared ids %t: the caller by %s is %+v, %v, want %s, a namesake: %t",
						shared, c.header, got, err, c.id, c.namesake && !shared)
				}
			}
		}
	}
}

func TestCallerHasAllFields(t *testing.T) {
	f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), Identities: policy.Identities{
		Keys:   &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))},
		Header: &policy.TrustedHeader{ID: "X-User", Tier: "X-Tier", Org: "X-Org"},
	}})
	got, err := f.Caller(request("X-Api-Key", "secret"))
	want := &policy.Caller{ID: "kim", Tier: "pro", Org: "acme", Attributes: map[string]string{"region": "eu"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("of a key: %v, (-want +got):\n%s", err, diff)
	}
	r := request("X-User", "uma", "X-Tier", "free", "X-Org", "acme")
	r.RemoteAddr = "10.0.0.1:1"
	got, err = f.Caller(r)
	want = &policy.Caller{ID: "uma", Tier: "free", Org: "acme"}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("of a header: %v, (-want +got):\n%s", err, diff)
	}
}

// A challenge contains the reason, but never a character that would end the quoted text.
func TestChallenge(t *testing.T) {
	f := newFinder(t, identity.Config{
		Identities: policy.Identities{Keys: &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))}},
	})
	_, err := f.Caller(request("X-Api-Key", "x"))
	for err, want := range map[error]string{
		err: `Bearer realm="noria", error="invalid_token", error_description="unknown API key"`,
		errors.Join(identity.ErrCredentials, errors.New(`"`)): `Bearer realm="noria"`,
		identity.ErrUnavailable:                               `Bearer realm="noria"`,
	} {
		if got := identity.Challenge(err); got != want {
			t.Errorf("challenge of %v is %q, want %q", err, got, want)
		}
	}
}

// indented returns nested mappings.
func indented(depth int) string {
	var b strings.Builder
	for i := range depth {
		b.WriteString(strings.Repeat(" ", i+1) + "a:\n")
	}
	return b.String()
}

// Errors are reported together, with positions and without keys.
func TestKeyFileErrors(t *testing.T) {
	hash := identity.HashKey("secret")
	var b strings.Builder
	for _, c := range []struct{ name, text string }{
		{
			"fields", lines("keys:", "  - sha256: "+hash, "    idd: kim", "  - id: kim",
				"  - sha256: "+hash, "  - {sha256: "+hash+", id: kim, teir: pro}"),
		},
		{"clear", lines("keys:", "  - {key: secret, id: kim}", "  - {sha256: secret, id: kim}", "  - {sha256: [secret], id: kim}")},
		{"twice", lines("keys:", "  - {sha256: "+hash+", id: kim}", "  - {sha256: "+strings.ToUpper(hash)+", id: tom}")},
		{
			"forms", lines("keys:", "  - {sha256: "+hash+", id: [kim]}", "  - {sha256: "+hash+`, id: ""}`,
				"  - secret", "  - {sha256: "+hash+", id: kim, attributes: secret}", "  -", `  - {sha256: `+hash+`, id: "a\nb"}`),
		},
		{"mapping", lines("keys:", "  secret: kim")},
		{"top", lines("limits: 1", "keyz: []")},
		{"list", lines("- secret")},
		{"text", "secret\n"},
		{"syntax", lines("keys:", "  - {sha256: secret")},
		{"tab", "keys:\n\t- secret"},
		{"anchor", lines("keys:", "  - &a {sha256: "+hash+", id: kim}", "  - *a", "  - {<<: *a}")},
		{"same field", lines("keys:", "  - {sha256: "+hash+", id: kim, id: tom}")},
		{"long line", lines("keys:", "  - {sha256: "+hash+", id: "+strings.Repeat("k", 5000)+"}")},
		{"many", lines("keys:", strings.Repeat("  - {id: kim}\n", 30))},
		{"deep", "keys:\n" + strings.Repeat("[\n", 2000)},
		{"indented", "keys:\n" + indented(2000)},
	} {
		path := writeTempFile(t, "keys.yaml", []byte(c.text))
		_, err := identity.New(identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path}}})
		if !errors.Is(err, identity.ErrConfig) || strings.Contains(strings.ReplaceAll(err.Error(), "secret:", ""), "secret") {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		b.WriteString("# " + c.name + "\n" + strings.ReplaceAll(err.Error(), path, "keys.yaml") + "\n")
	}
	golden(t, "keyfile.txt", b.String())
}

func TestBadConfig(t *testing.T) {
	set, there := writeTempFile(t, "jwks.json", jwks(newEd("d"))), writeTempFile(t, "keys.yaml", []byte(keysOf("k", "kim")))
	for name, ids := range map[string]policy.Identities{
		"no key file":      {Keys: &policy.Keys{File: "testdata/none"}},
		"a directory":      {Keys: &policy.Keys{File: t.TempDir()}},
		"a device":         {Keys: &policy.Keys{File: os.DevNull}},
		"key header":       {Keys: &policy.Keys{File: there, Header: "X Y"}},
		"no key set":       {JWT: &policy.JWT{}},
		"two key sets":     {JWT: &policy.JWT{JWKSFile: set, JWKSURL: "http://localhost/"}},
		"no key set file":  {JWT: &policy.JWT{JWKSFile: "testdata/none"}},
		"URL":              {JWT: &policy.JWT{JWKSURL: "ftp://localhost/"}},
		"URL without host": {JWT: &policy.JWT{JWKSURL: "https:///jwks"}},
		"algorithm":        {JWT: &policy.JWT{JWKSFile: set, Algorithms: []string{"none"}}},
		"token header":     {JWT: &policy.JWT{JWKSFile: set, Header: ":"}},
		"leeway":           {JWT: &policy.JWT{JWKSFile: set, Leeway: -1}},
		"refresh":          {JWT: &policy.JWT{JWKSURL: "https://localhost/", Refresh: -1}},
		"trusted header":   {Header: &policy.TrustedHeader{}},
		"tier header":      {Header: &policy.TrustedHeader{ID: "X", Tier: "\n"}},
	} {
		if f, err := identity.New(identity.Config{Identities: ids}); !errors.Is(err, identity.ErrConfig) {
			t.Errorf("%s: New returns %v, %v", name, f, err)
		}
	}
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := errors.Join(os.MkdirAll("testdata", 0o755), os.WriteFile(path, []byte(got), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatalf("%v; go test -update writes it", err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got, -update rewrites it):\n%s", path, diff)
	}
}
