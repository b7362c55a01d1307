package identity_test

import (
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

// Conceal and ConcealQuery strip the gateway's API keys from a request before it is forwarded. A
// policy.Met lists the limits that a request matches, and Meet fills it.

func withKeys(t testing.TB, headers ...string) *identity.Finder {
	t.Helper()
	path := writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim", "two words", "tom")))
	return newFinder(t, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: path, Headers: headers}}})
}

func TestConcealStripsOnlyGatewayKeys(t *testing.T) {
	for name, c := range map[string]struct {
		own        []string // Keys.Headers
		sent, want []string
	}{
		"X-Api-Key":     {nil, []string{"X-Api-Key", "secret"}, nil},
		"bearer":        {nil, []string{"Authorization", "Bearer secret"}, nil},
		"bearer, small": {nil, []string{"Authorization", "bearer  secret"}, nil},
		"no scheme":     {nil, []string{"Authorization", "secret"}, nil},
		"the client's own": {
			nil, []string{"X-Api-Key", "secret", "Authorization", "Bearer own"}, []string{"Authorization", "Bearer own"},
		},
		"login": {
			nil, []string{"Api-Key", "secret", "Authorization", "Basic YTpi"}, []string{"Authorization", "Basic YTpi"},
		},
		"placeholder":      {nil, []string{"X-Api-Key", "dummy", "Authorization", "Bearer secret"}, []string{"X-Api-Key", "dummy"}},
		"in both":          {nil, []string{"X-Api-Key", "secret", "Authorization", "Bearer secret"}, nil},
		"of somebody else": {nil, []string{"X-Api-Key", "secret", "Api-Key", "two words"}, nil},
		"one line of two":  {nil, []string{"X-Api-Key", "secret", "X-Api-Key", "own"}, []string{"X-Api-Key", "own"}},
		"not looked at": {
			[]string{"X-Own"}, []string{"X-Own", "secret", "Authorization", "Bearer secret", "Xi-Apikey", "secret"}, nil,
		},
		"of another gateway":   {nil, []string{"Ocp-Apim-Subscription-Key", "secret", "X-Auth-Token", "secret"}, nil},
		"a word that is a key": {nil, []string{"X-Api-Key", "secret", "X-Mood", "secret"}, []string{"X-Mood", "secret"}},
		"own header's name":    {[]string{"X-Mood"}, []string{"X-Mood", "secret"}, nil},
	} {
		f := withKeys(t, c.own...)
		in := request(c.sent...)
		out := in.Header.Clone()
		f.Conceal(in, out)
		if diff := cmp.Diff(request(c.want...).Header, out); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
		if diff := cmp.Diff(request(c.sent...).Header, in.Header); diff != "" {
			t.Errorf("%s: the original request was changed (-want +got):\n%s", name, diff)
		}
	}
}

func TestConcealStripsUntrustedAddress(t *testing.T) {
	for remote, want := range map[string]string{"10.0.0.1:1": "6.6.6.6", "203.0.113.5:1": ""} {
		f := newFinder(t, identity.Config{TrustedProxies: trustedNetworks(), ClientHeader: "CF-Connecting-IP"})
		r := request("CF-Connecting-IP", "6.6.6.6", "X-Forwarded-For", "7.7.7.7")
		r.RemoteAddr = remote
		out := r.Header.Clone()
		f.Conceal(r, out)
		if out.Get("CF-Connecting-IP") != want || out.Get("X-Forwarded-For") != "7.7.7.7" {
			t.Errorf("from %s these headers are forwarded: %v", remote, out)
		}
	}
}

// Known keys are stripped, and unknown values forwarded.
func TestKeyInQueryParameter(t *testing.T) {
	for query, want := range map[string]struct{ caller, rest string }{
		"key=secret":               {"kim", ""},
		"a=1&key=secret&b=%20;&c":  {"kim", "a=1&b=%20;&c"},
		"key=two+words&z=1&a=2":    {"tom", "z=1&a=2"},
		"key=two%20words":          {"tom", ""},
		"%6bey=secret":             {"kim", ""},
		"key=42&filter=a;b&m=100%": {"anonymous", "key=42&filter=a;b&m=100%"},
		"key=%zz":                  {"anonymous", "key=%zz"},
		"key":                      {"anonymous", "key"},
		"Key=secret":               {"anonymous", ""}, // another parameter, but a valid key is removed from it too
		"key=x&key=secret":         {"anonymous", "key=x"},
		"":                         {"anonymous", ""},
	} {
		f := withKeys(t)
		r := request()
		was := &url.URL{Path: "/v1", RawQuery: query}
		r.URL = was
		c, err := f.Caller(r)
		if err != nil || idOrTier(c) != want.caller {
			t.Errorf("%q: caller is %+v, %v, want %s", query, c, err, want.caller)
		}
		f.ConcealQuery(r)
		if r.URL.RawQuery != want.rest || r.URL.Path != "/v1" || was.RawQuery != query {
			t.Errorf("%q becomes %q, want %q; the original query is %q", query, r.URL.RawQuery, want.rest, was.RawQuery)
		}
	}
	r := request("X-Api-Key", "x")
	r.URL = &url.URL{RawQuery: "key=secret"}
	if c, err := withKeys(t).Caller(r); err != nil || c.ID != "kim" {
		t.Errorf("with a placeholder in a header caller is %+v, %v", c, err)
	}
	if c, err := withKeys(t, "Authorization").Caller(&http.Request{URL: r.URL}); err != nil || !c.Anonymous {
		t.Errorf("a parameter that is not configured counts: %+v, %v", c, err)
	}
}

func FuzzConcealQuery(f *testing.F) {
	for _, query := range []string{"", "key=secret", "a=1;b&key=%73ecret&c=100%", "&&key=secret&", "secret", "=secret", "key=two+words"} {
		f.Add(query)
	}
	finder := withKeys(f)
	f.Fuzz(func(t *testing.T, query string) {
		r := &http.Request{URL: &url.URL{RawQuery: query}}
		finder.ConcealQuery(r)
		var want []string
		separates := func(r rune) bool { return r == '&' || r == ';' }
		for _, part := range strings.FieldsFunc(query, separates) {
			_, value, ok := strings.Cut(part, "=")
			if plain, err := url.QueryUnescape(value); err == nil {
				value = plain
			}
			if bearer := "bearer "; len(value) > len(bearer) && strings.EqualFold(value[:len(bearer)], bearer) {
				value = strings.TrimRight(strings.TrimLeft(value[len(bearer):], " "), " \t")
			}
			if !ok || value != "secret" && value != "two words" {
				want = append(want, part)
			}
		}
		if got := strings.FieldsFunc(r.URL.RawQuery, separates); !slices.Equal(got, want) {
			t.Errorf("%q becomes %q, want %q", query, got, want)
		}
	})
}

// The error lists the ways to authenticate. Per RFC 6750, the challenge has no error.
func TestMissingCredentials(t *testing.T) {
	set := writeTempFile(t, "jwks.json", jwks(newEd("d")))
	keys := &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))}
	one := &policy.Keys{File: keys.File, Header: "X-Own"}
	header := &policy.TrustedHeader{ID: "X-User"}
	for name, c := range map[string]struct {
		ids  policy.Identities
		want string
	}{
		"keys": {policy.Identities{Keys: keys}, "an API key as Authorization: Bearer KEY, X-Api-Key: KEY, Api-Key: KEY, " +
			"X-Goog-Api-Key: KEY or ?key=KEY"},
		"both": {
			policy.Identities{Keys: one, JWT: &policy.JWT{JWKSFile: set}},
			"an API key as X-Own: KEY, or a JSON web token as Authorization: Bearer TOKEN",
		},
		"header": {policy.Identities{Header: header}, "the proxy to identify the caller in X-User"},
	} {
		f := newFinder(t, identity.Config{Identities: c.ids, TrustedProxies: trustedNetworks()})
		got, err := f.Caller(request())
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		err = f.Require(got)
		if !errors.Is(err, identity.ErrCredentials) || err.Error() != "no credentials were sent; expected "+c.want {
			t.Errorf("%s: caller is %+v, %v, want %s", name, got, err, c.want)
		}
		if got := identity.Challenge(err); got != `Bearer realm="noria"` {
			t.Errorf("%s: the challenge is %q", name, got)
		}
	}
	f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: keys}})
	if c, err := f.Caller(request("Api-Key", "secret")); err != nil || c.ID != "kim" {
		t.Errorf("with a key it is %+v, %v", c, err)
	}
	got, err := f.Caller(request("Api-Key", "x"))
	checkReason(t, "a bad key", got, err, "unknown API key")
}

func TestRequireRejectsOnlyCallersThatCouldAuthenticate(t *testing.T) {
	for _, c := range []struct {
		caller *policy.Caller
		finder *identity.Finder
		ok     bool
	}{
		{&policy.Caller{Anonymous: true}, withKeys(t), false},
		{&policy.Caller{ID: "kim"}, withKeys(t), true},
		{&policy.Caller{Anonymous: true}, newFinder(t, identity.Config{}), true}, // no credentials are configured
	} {
		if err := c.finder.Require(c.caller); (err == nil) != c.ok {
			t.Errorf("Require of %+v returns %v", c.caller, err)
		}
	}
}

// CGI reads X_User as X-User, and even trusted proxies do not replace it.
func TestConcealAliases(t *testing.T) {
	for _, remote := range []string{"10.0.0.1:9", "192.0.2.1:9"} {
		f := newFinder(t, identity.Config{
			TrustedProxies: trustedNetworks(),
			Identities:     policy.Identities{Header: &policy.TrustedHeader{ID: "X-User", Tier: "X-User-Tier"}},
		})
		r := request("X_User", "admin", "X-User_Tier", "pro", "x_user_tier", "pro", "X_Other", "kept")
		r.RemoteAddr = remote
		out := r.Header.Clone()
		f.Conceal(r, out)
		if diff := cmp.Diff(request("X_Other", "kept").Header, out); diff != "" {
			t.Errorf("from %s (-want +got):\n%s", remote, diff)
		}
	}
}
