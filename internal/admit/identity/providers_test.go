package identity_test

import (
	"crypto/rand"
	"crypto/sha1"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
)

// These tests cover the JWT variations of real identity providers. Warnings returns configuration
// warnings.

func finderOf(t *testing.T, j policy.JWT, signers ...signer) *identity.Finder {
	t.Helper()
	j.JWKSFile = writeTempFile(t, "jwks.json", jwks(signers...))
	return newFinder(t, identity.Config{Identities: policy.Identities{JWT: &j}, Now: func() time.Time { return noon }})
}

func (s signer) withFields(fields object) signer {
	for name, v := range fields {
		s.jwk = with(s.jwk, name, v)
	}
	return s
}

func TestUnusedJWKFieldsAreIgnored(t *testing.T) {
	template := &x509.Certificate{}
	der := must(x509.CreateCertificate(rand.Reader, template, template, rsaKey().Public(), rsaKey()))
	chain := []string{base64.StdEncoding.EncodeToString(der)}
	for name, fields := range map[string]object{
		"Auth0's x5t":        {"x5c": chain, "x5t": b64(fmt.Appendf(nil, "%X", sha1.Sum(der)))},
		"a bad x5t#S256":     {"x5c": chain, "x5t#S256": "+/="},
		"a bad certificate":  {"x5c": []string{"MIIC"}},
		"x5c without a list": {"x5c": chain[0]},
		"x5u without TLS":    {"x5u": "http://login.example.com/cert"},
		"unknown operations": {"key_ops": []string{"verify", "audit"}},
		"SPIFFE's use":       {"use": "jwt-svid"},
		"fields of Entra":    {"issuer": "https://login.example.com/{tenantid}/v2.0", "cloud_instance_name": "example.com"},
	} {
		s := newRSA("k").withFields(fields)
		if f := finderOf(t, policy.JWT{}, s, newEd("other")); !authenticates(t, f, s.token(validClaims(), nil)) {
			t.Errorf("%s: the token is rejected: %q", name, f.Warnings())
		}
	}
}

// A token may have as many groups as fit into a header.
func TestLargeTokens(t *testing.T) {
	s := newRSA("k")
	f := finderOf(t, policy.JWT{TierClaim: "groups"}, s)
	for _, count := range []int{200, 600, 4500} {
		groups := make([]string, count)
		for i := range groups {
			groups[i] = fmt.Sprintf("%08d-1111-2222-3333-444444444444", i)
		}
		token := s.token(with(validClaims(), "groups", groups), nil)
		if c, err := f.Caller(bearer(token)); err != nil || c.Tier != groups[0] {
			t.Errorf("a token of %d bytes is %+v's, %v", len(token), c, err)
		}
	}
}

func TestEd25519IsAliasOfEdDSA(t *testing.T) {
	s, named := newEd("k"), object{"alg": "Ed25519"}
	claims := with(validClaims(), "iss", "us")
	for _, fields := range []object{nil, named, {"alg": "EdDSA"}} {
		f := finderOf(t, policy.JWT{Issuer: "us"}, s.withFields(fields), newRSA("r"))
		fine := s.token(claims, named)
		if !authenticates(t, f, fine) || !authenticates(t, f, s.token(claims, nil)) {
			t.Errorf("a key with %v does not verify both names", fields)
		}
		for name, c := range map[string]struct{ token, want string }{
			"another key":    {newEd("k").token(claims, named), "not valid"},
			"a key for RSA":  {newRSA("r").token(claims, named), "not valid"},
			"no signature":   {fine[:strings.LastIndexByte(fine, '.')+1], "not valid"},
			"bad base64":     {fine + "=", "not valid"},
			"an extension":   {s.token(claims, with(named, "crit", []string{"x"})), "not valid"},
			"expired":        {s.token(with(claims, "exp", noon.Add(-time.Hour).Unix()), named), "has expired"},
			"no end":         {s.token(object{"sub": "kim", "iss": "us"}, named), "missing claim exp"},
			"another issuer": {s.token(with(claims, "iss", "them"), named), "another issuer"},
		} {
			if _, err := f.Caller(bearer(c.token)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v, want %q", name, err, c.want)
			}
		}
	}
	if authenticates(t, finderOf(t, policy.JWT{Algorithms: []string{"RS256"}}, s), s.token(claims, named)) {
		t.Error("the token is accepted by a policy without EdDSA")
	}
}

// Each is logged once, with the reason and without its secret.
func TestDroppedKeysAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l logBuffer
		set := jwks(
			newEd("fine"), newRSA("enc").withFields(object{"use": "enc"}), newEd("curve").withFields(object{"crv": "Ed448"}),
			newHMAC("short", []byte("a short secret")), newRSA("alg").withFields(object{"alg": "ES256"}),
			newRSA("broken").withFields(object{"n": "?"}), newRSA("shape").withFields(object{"e": 65537}),
			newEd("lattice").withFields(object{"kty": "AKP", "crv": "", "alg": "ML-DSA-44"}),
		)
		f := newFinder(t, newIssuer(t, set).config(&l))
		run(t, f)
		time.Sleep(time.Hour)
		for _, want := range []string{
			`key 2 with kid "enc": its use`, `key 3 with kid "curve": key type "OKP Ed448" is not supported`,
			`"short": this key of type "oct" cannot verify`, `"alg": its alg is "ES256"`, `"broken": invalid key`,
			`"shape": expected an object`, `"lattice": key type "AKP" is not supported`,
		} {
			if got := l.count(strings.ReplaceAll(want, `"`, `\"`)); got != 1 {
				t.Errorf("%s is logged %d times, want once", want, got)
			}
		}
		if l.count("level=WARN") != 6 || len(f.Warnings()) != 6 || l.count(b64([]byte("a short secret"))) > 0 {
			t.Errorf("want 6 warnings without a secret, and the same from Doubts: %q\n%s", f.Warnings(), &l.text)
		}
	})
}
