package identity_test

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

func basic(login string) string { return "Basic " + base64.StdEncoding.EncodeToString([]byte(login)) }

// A Basic password is checked like a key in any other header, so a wrong one never counts as anonymous.
func TestKeyAsBasicPassword(t *testing.T) {
	s := newEd("d")
	token := s.token(validClaims(), nil)
	file := writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim", "a:b", "col", "a.b.c", "dot")))
	jwt := &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(s))}
	all := policy.Identities{Keys: &policy.Keys{File: file}, JWT: jwt}
	own := policy.Identities{Keys: &policy.Keys{File: file, Header: "X-Api-Key"}}
	const unknown, scheme = "unknown API key", "the Authorization header must be Bearer followed by an API key or token"
	for name, c := range map[string]struct {
		ids             policy.Identities
		line, key, want string // key is sent as X-Api-Key; "" is the anonymous caller's ID
	}{
		"key":                    {all, basic("ann:secret"), "", "kim"},
		"no user name":           {all, basic(":secret"), "", "kim"},
		"any case and space":     {all, "bASIC  YTpzZWNyZXQ= ", "", "kim"},
		"key with a colon":       {all, basic("ann:a:b"), "", "col"},
		"key like a token":       {all, basic("ann:a.b.c"), "", "dot"},
		"wrong password":         {all, basic("ann:wrong"), "", unknown},
		"key as user name":       {all, basic("secret:wrong"), "", unknown},
		"token":                  {all, basic("ann:" + token), "", unknown},
		"no password":            {all, basic("secret:"), "", "the credentials are empty"},
		"no colon":               {all, basic("secret"), "", scheme},
		"not base64":             {all, basic("an:secret") + "!", "", scheme},
		"no scheme":              {all, "YTpzZWNyZXQ=", "", scheme},
		"no space":               {all, "BasicYTpzZWNyZXQ=", "", scheme},
		"upstream's login":       {all, basic("ann:wrong"), "secret", "kim"},
		"tokens alone":           {policy.Identities{JWT: jwt}, basic("ann:" + token), "", scheme},
		"keys in another header": {own, basic("ann:secret"), "", ""},
	} {
		r := request("Authorization", c.line)
		if c.key != "" {
			r.Header.Set("X-Api-Key", c.key)
		}
		f := newFinder(t, identity.Config{Identities: c.ids, Now: func() time.Time { return noon }})
		if got := idOrReason(t, f, r); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Logs name a Basic key, and WebSockets recheck it. A stale ledger verifies none.
func TestBasicKeyIsTracked(t *testing.T) {
	var m ledger.Map
	keys := &policy.Keys{File: writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))}
	f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: keys}, Ledger: &m})
	r := request("Authorization", basic("ann:secret"))
	if name, owner := f.KeyOf(r); name != identity.HashKey("secret")[:16] || owner != "kim" {
		t.Errorf("KeyOf returns %q, %q", name, owner)
	}
	if name, owner := f.KeyOf(request("Authorization", basic("ann:wrong"))); name != "" || owner != "" {
		t.Errorf("KeyOf returns %q, %q for the upstream's password", name, owner)
	}
	if digest, ok := f.KeyDigest(r); !ok || digest != sha256.Sum256([]byte("secret")) {
		t.Errorf("KeyDigest returns %x, %t", digest, ok)
	}
	m.SetDistrust(errors.New("stale"))
	if c, err := f.Caller(r); !errors.Is(err, identity.ErrUnavailable) {
		t.Errorf("with a stale ledger the caller is %+v, %v", c, err)
	}
}

func TestConcealBasicPassword(t *testing.T) {
	key, login := basic("ann:two words"), basic("ann:wrong")
	for name, c := range map[string]struct{ own, sent, want []string }{
		"key":                    {nil, []string{"Authorization", key}, nil},
		"upstream's login":       {nil, []string{"Authorization", login, "X-Api-Key", "secret"}, []string{"Authorization", login}},
		"one line of two":        {nil, []string{"Authorization", key, "Authorization", login}, []string{"Authorization", login}},
		"keys in another header": {[]string{"X-Own"}, []string{"Authorization", key}, nil},
		"copied by a proxy":      {nil, []string{"Authorization", key, "X-Forwarded-Authorization", key}, nil},
		"repeated in a cookie":   {nil, []string{"Authorization", key, "Cookie", "a=b; k=two%20words"}, []string{"Cookie", "a=b"}},
	} {
		f, r := withKeys(t, c.own...), request(c.sent...)
		f.ConcealQuery(r)
		out := r.Header.Clone()
		f.Conceal(r, out)
		if diff := cmp.Diff(request(c.want...).Header, out); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// Only git is offered Basic, and only if Basic can work.
func TestBasicChallengeIsOnlyForGit(t *testing.T) {
	file := writeTempFile(t, "keys.yaml", []byte(keysOf("secret", "kim")))
	jwt := &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(newEd("d")))}
	const bearer, both = `Bearer realm="noria"`, `Basic realm="noria", Bearer realm="noria"`
	const git = "git/2.39.5"
	for _, c := range []struct{ agent, keyHeader, login, want string }{
		{git, "", "", both},
		{git, "", "ann:wrong", both + `, error="invalid_token", error_description="unknown API key"`},
		{git, "", "ann:secret", ""},
		{git, "X-Api-Key", "", bearer},
		{"Mozilla/5.0 (X11; Linux x86_64) git/2", "", "", bearer},
		{"", "", "", bearer},
	} {
		f := newFinder(t, identity.Config{Identities: policy.Identities{Keys: &policy.Keys{File: file, Header: c.keyHeader}, JWT: jwt}})
		r := request()
		if c.agent != "" {
			r.Header.Set("User-Agent", c.agent)
		}
		if c.login != "" {
			r.Header.Set("Authorization", basic(c.login))
		}
		caller, err := f.Caller(r)
		if err == nil {
			err = f.Require(caller)
		}
		got := ""
		if errors.Is(err, identity.ErrCredentials) {
			got = identity.Challenge(err)
		}
		if got != c.want || err != nil && strings.Contains(err.Error(), "wrong") {
			t.Errorf("%+v: the challenge for %v is %q", c, err, got)
		}
	}
}
