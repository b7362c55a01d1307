package identity_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	_ "crypto/sha512"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

var hashes = map[string]crypto.Hash{"256": crypto.SHA256, "384": crypto.SHA384, "512": crypto.SHA512}

// withAlgorithm leaves the JWK unchanged: issuers such as Azure publish keys without alg.
func (s signer) withAlgorithm(alg string, key any) signer {
	hash := hashes[alg[2:]]
	sum := func(text []byte) []byte {
		h := hash.New()
		h.Write(text)
		return h.Sum(nil)
	}
	s.alg = alg
	s.sign = func(text []byte) []byte {
		switch key := key.(type) {
		case *rsa.PrivateKey:
			if alg[:2] == "PS" {
				return must(rsa.SignPSS(rand.Reader, key, hash, sum(text), &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash}))
			}
			return must(rsa.SignPKCS1v15(nil, key, hash, sum(text)))
		case *ecdsa.PrivateKey:
			r, s, err := ecdsa.Sign(rand.Reader, key, sum(text))
			size := (key.Params().BitSize + 7) / 8
			return append(must(r, err).FillBytes(make([]byte, size)), s.FillBytes(make([]byte, size))...)
		case []byte:
			h := hmac.New(hash.New, key)
			h.Write(text)
			return h.Sum(nil)
		}
		panic(alg)
	}
	return s
}

func newECWith(alg string, curve elliptic.Curve) signer {
	key := must(ecdsa.GenerateKey(curve, rand.Reader))
	point := must(key.PublicKey.Bytes())[1:]
	s := signer{kid: alg, jwk: object{
		"kty": "EC", "kid": alg, "crv": curve.Params().Name, "x": b64(point[:len(point)/2]), "y": b64(point[len(point)/2:]),
	}}
	return s.withAlgorithm(alg, key)
}

// All but HMAC algorithms are allowed by default. A key bound to one algorithm verifies no other.
func TestAllAlgorithms(t *testing.T) {
	secret := []byte(strings.Repeat("s", 64))
	all := map[string]signer{
		"ES256": newECWith("ES256", elliptic.P256()), "ES384": newECWith("ES384", elliptic.P384()),
		"ES512": newECWith("ES512", elliptic.P521()),
		"EdDSA": newEd("d"),
	}
	for _, alg := range []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"} {
		all[alg] = newRSA("r").withAlgorithm(alg, rsaKey())
	}
	for _, alg := range []string{"HS256", "HS384", "HS512"} {
		all[alg] = newHMAC("h", secret).withAlgorithm(alg, secret)
	}
	bound := newRSA("bound")
	bound.jwk = with(bound.jwk, "alg", "PS384")
	set := jwks(all["ES256"], all["ES384"], all["ES512"], all["EdDSA"], all["RS256"], all["HS256"], bound)
	usual := withTokens(t, set, func(j *policy.JWT) { j.Algorithms = nil })
	every := withTokens(t, set, func(j *policy.JWT) { j.Algorithms = policy.Algorithms() })
	for _, alg := range policy.Algorithms() {
		r := bearer(all[alg].token(validClaims(), nil))
		if _, err := every.Caller(r); err != nil {
			t.Errorf("%s: %v", alg, err)
		}
		if _, err := usual.Caller(r); (err == nil) == strings.HasPrefix(alg, "HS") {
			t.Errorf("%s by default: %v", alg, err)
		}
		if alg[:2] == "RS" || alg[:2] == "PS" {
			_, err := every.Caller(bearer(all[alg].withKid("bound").token(validClaims(), nil)))
			if (err == nil) != (alg == "PS384") {
				t.Errorf("%s with a key for PS384: %v", alg, err)
			}
		}
	}
	short := withTokens(t, jwks(newHMAC("h", secret[:47])), func(j *policy.JWT) { j.Algorithms = policy.Algorithms() })
	for alg, want := range map[string]string{"HS256": "", "HS384": "the token is not valid"} {
		got, err := short.Caller(bearer(newHMAC("h", nil).withAlgorithm(alg, secret[:47]).token(validClaims(), nil)))
		checkReason(t, alg+" with 47 bytes", got, err, want)
	}
}

func TestTokenWithoutKidTriesAllKeys(t *testing.T) {
	var all []signer
	for range 20 {
		all = append(all, newEd(""))
	}
	f := withTokens(t, jwks(all...), nil)
	for i, s := range all {
		if _, err := f.Caller(bearer(s.token(validClaims(), nil))); err != nil {
			t.Errorf("key %d: %v", i, err)
		}
		if _, err := f.Caller(bearer(s.withKid("named").token(validClaims(), nil))); err != nil {
			t.Errorf("key %d without a name, of a token with one: %v", i, err)
		}
	}
}

// List order is ignored. The first match in Identities.Tiers wins.
func TestClaimLists(t *testing.T) {
	s := newEd("d")
	f := newFinder(t, identity.Config{Now: func() time.Time { return noon }, Identities: policy.Identities{
		JWT: &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(s)), TierClaim: "groups"}, Tiers: []string{"banned", "vip", "pro"},
	}})
	long := strings.Repeat("g", 300)
	for name, c := range map[string]struct {
		groups, org any
		want        string // tier and org, or the error
	}{
		"texts":            {"pro", "acme", "pro acme"},
		"one each":         {[]string{"pro"}, []string{"acme"}, "pro acme"},
		"several":          {[]string{"staff", "pro", "vip"}, []string{"zeta", "acme"}, "vip acme"},
		"another order":    {[]string{"vip", "pro", "staff"}, []string{"acme", "zeta"}, "vip acme"},
		"banned":           {[]string{"vip", "banned"}, nil, "banned "},
		"none is known":    {[]string{"staff", "beta"}, nil, "beta "},
		"empty":            {[]string{}, []string{}, " "},
		"empty texts":      {[]string{""}, "", " "},
		"a group too long": {[]string{long, "pro"}, nil, "pro "},
		"other things":     {[]any{true, object{"a": 1}, "pro", 7}, nil, "pro "},
		"no text at all":   {[]any{true}, nil, "the token's claim groups has an unsupported format"},
		"an object":        {object{"pro": true}, nil, "the token's claim groups has an unsupported format"},
		"bad org":          {"pro", false, "the token's claim org has an unsupported format"},
	} {
		got, err := f.Caller(bearer(s.token(with(with(validClaims(), "groups", c.groups), "org", c.org), nil)))
		if err != nil {
			checkReason(t, name, got, err, c.want)
		} else if got.Tier+" "+got.Org != c.want {
			t.Errorf("%s: tier and org are %q, want %q", name, got.Tier+" "+got.Org, c.want)
		}
	}
}

// A failed signature triggers a fetch, throttled as for unknown kids.
func TestRotationWithSameKid(t *testing.T) {
	testtier.Slow(t)
	for _, kid := range []string{"same", ""} {
		synctest.Test(t, func(t *testing.T) {
			old, next, forger := newEd(kid), newEd(kid), newEd(kid)
			i := newIssuer(t, jwks(old))
			f := newFinder(t, i.config(new(logBuffer)))
			run(t, f)
			if !authenticates(t, f, longLivedToken(old)) {
				t.Fatal("the first token is not good")
			}
			time.Sleep(6 * time.Second)
			i.setKeySet(jwks(next))
			if !authenticates(t, f, longLivedToken(next)) || authenticates(t, f, longLivedToken(old)) {
				t.Errorf("kid %q: the new key is not in use", kid)
			}
			calls, began := i.fetches.Load(), time.Now()
			for range 1000 {
				if authenticates(t, f, forger.token(with(validClaims(), "jti", time.Now().String()), nil)) {
					t.Fatal("a forged token is accepted")
				}
				time.Sleep(50 * time.Millisecond)
			}
			if n, most := i.fetches.Load()-calls, int64(time.Since(began)/(5*time.Second))+1; n > most {
				t.Errorf("the issuer was called %d times, want at most %d", n, most)
			}
			i.setHandler(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
			time.Sleep(6 * time.Second)
			if authenticates(t, f, longLivedToken(forger)) || !authenticates(t, f, longLivedToken(next)) {
				t.Errorf("kid %q: while the issuer is down the keys change", kid)
			}
		})
	}
}
