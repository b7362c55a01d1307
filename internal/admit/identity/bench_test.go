package identity_test

import (
	"crypto/elliptic"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

func sampleRequests(t testing.TB) (*identity.Finder, map[string]*http.Request) {
	t.Helper()
	s := newEd("d")
	f := newFinder(t, identity.Config{
		TrustedProxies: trustedNetworks(), Now: func() time.Time { return noon },
		Identities: policy.Identities{
			Keys: &policy.Keys{
				File: writeTempFile(t, "keys.yaml", []byte(keysOf("sk-0123456789abcdef0123456789abcdef0123456789abcdef", "kim"))),
			},
			JWT: &policy.JWT{JWKSFile: writeTempFile(t, "jwks.json", jwks(s))},
		},
	})
	return f, map[string]*http.Request{
		"key":          bearer("sk-0123456789abcdef0123456789abcdef0123456789abcdef"),
		"x-api-key":    request("X-Api-Key", "sk-0123456789abcdef0123456789abcdef0123456789abcdef"),
		"unknown key":  bearer("sk-1123456789abcdef0123456789abcdef0123456789abcdef"),
		"cached token": bearer(s.token(validClaims(), nil)),
		"nobody":       request(),
	}
}

// Uncached tokens and callers whose ID an API key also has are the exceptions.
func TestCallerDoesNotAllocate(t *testing.T) {
	testtier.SkipUnderRace(t)
	f, all := sampleRequests(t)
	for what, r := range all {
		_, _ = f.Caller(r)
		allocatesNothing(t, what, func() { _, _ = f.Caller(r) })
	}
}

func BenchmarkCaller(b *testing.B) {
	f, all := sampleRequests(b)
	for what, r := range all {
		b.Run(strings.ReplaceAll(what, " ", "-"), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				_, _ = f.Caller(r)
			}
		})
	}
}

func BenchmarkToken(b *testing.B) {
	for _, s := range []signer{newRSA("r"), newEC("e", elliptic.P256()), newEd("d"), newHMAC("h", []byte(strings.Repeat("s", 32)))} {
		b.Run(s.alg+"/remembered", func(b *testing.B) {
			f, r := withTokens(b, jwks(s), nil), bearer(s.token(validClaims(), nil))
			b.ReportAllocs()
			for b.Loop() {
				if _, err := f.Caller(r); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run(s.alg+"/checked", func(b *testing.B) {
			f := withTokens(b, jwks(s), nil)
			all := make([]*http.Request, 1<<17) // more tokens than the cache holds, or enough for the run
			for i := range min(b.N+1, len(all)) {
				all[i] = bearer(s.token(with(validClaims(), "jti", i), nil))
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := range b.N { // b.Loop gives no count in advance
				if _, err := f.Caller(all[i%len(all)]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
