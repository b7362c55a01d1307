package identity

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/watch"
)

// These errors are shown to the client. A bad signature yields only errToken.
var (
	errToken    = fmt.Errorf("%w: the token is not valid", ErrCredentials)
	errExpired  = fmt.Errorf("%w: the token has expired (claim exp)", ErrCredentials)
	errNotYet   = fmt.Errorf("%w: the token is not valid yet (claim nbf)", ErrCredentials)
	errIssuer   = fmt.Errorf("%w: the token is from another issuer (claim iss)", ErrCredentials)
	errAudience = fmt.Errorf("%w: the token is for another audience (claim aud)", ErrCredentials)
	errNoKeys   = fmt.Errorf("%w: the token verification keys have not been loaded yet", ErrUnavailable)
)

// errNoMatchingKey is internal, and means that refetching the JWKS may help.
var errNoMatchingKey = errors.New("no such key")

// A tokenVerifier verifies JWTs.
type tokenVerifier struct {
	claims  claimNames
	parser  tokenParser
	leeway  time.Duration
	now     func() time.Time
	rules   policy.JWT             // the required issuer and audience
	set     atomic.Pointer[keySet] // nil until a key set was read
	path    string
	file    *watch.Files // nil for none
	fetcher *fetcher     // nil for none

	unknownTiers *unknownTiers
	logger       *slog.Logger
}

func newTokenVerifier(c Config) (*tokenVerifier, error) {
	j := *c.Identities.JWT
	if len(j.Algorithms) == 0 {
		j.Algorithms = slices.DeleteFunc(policy.Algorithms(), func(name string) bool { return strings.HasPrefix(name, "HS") })
	}
	for _, a := range j.Algorithms {
		if !slices.Contains(policy.Algorithms(), a) {
			return nil, fmt.Errorf("unsupported algorithm %q, expected one of %q", clipText(a), policy.Algorithms())
		}
	}
	if j.Leeway == 0 {
		j.Leeway = 30 * time.Second
	}
	if j.Leeway < 0 || j.Refresh < 0 {
		return nil, fmt.Errorf("leeway %v and refresh %v must not be negative", j.Leeway, j.Refresh)
	}
	t := &tokenVerifier{
		claims: claimNamesOf(c.Identities), parser: newParser(j, c.Now), leeway: j.Leeway, now: c.Now, rules: j, logger: c.Logger,
	}
	return t, t.openKeySet(j, c)
}

func (t *tokenVerifier) openKeySet(j policy.JWT, c Config) error {
	if (j.JWKSFile == "") == (j.JWKSURL == "") {
		return errors.New("tokens need a key set: either a file or a URL")
	}
	if j.JWKSFile != "" {
		path := locateFile(j.Dir, j.JWKSFile)
		t.path = path
		t.file = watch.New(maxSetBytes, func(contents [][]byte) error {
			if err := t.useKeySet(contents[0]); err != nil {
				return fmt.Errorf("%s: %w", path, err)
			}
			return nil
		}, path)
		return t.file.Read()
	}
	u, err := url.Parse(j.JWKSURL)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return errors.New("the key set URL is invalid, expected https://HOST/PATH")
	}
	t.fetcher = newFetcher(u.String(), j.Refresh, c, t.useKeySet)
	if b := c.Before; b != nil && b.tokens != nil && b.tokens.fetcher != nil && b.tokens.fetcher.url == t.fetcher.url {
		if old := b.tokens.set.Load(); old != nil {
			t.set.Store(old.withoutTokens()) // cached tokens were verified under the old rules
		}
	}
	return nil
}

// useKeySet installs the JWKS in b if it has changed.
func (t *tokenVerifier) useKeySet(b []byte) error {
	old := t.set.Load()
	if digest := sha256.Sum256(b); old != nil && old.digest == digest {
		return nil
	}
	set, err := parseSet(b)
	if err != nil {
		return err
	}
	t.set.Store(set)
	for _, why := range set.dropped {
		if errors.Is(why, errOtherUse) {
			t.logger.Info("skipped a JWKS key that is not for signatures", "err", why)
		} else {
			t.logger.Warn("skipped an invalid JWKS key; its tokens are rejected", "err", why)
		}
	}
	return nil
}

// warnings describes the skipped signing keys.
func (t *tokenVerifier) warnings() (all []string) {
	if set := t.set.Load(); set != nil {
		for _, why := range set.dropped {
			if !errors.Is(why, errOtherUse) {
				all = append(all, fmt.Sprintf("the key set contains a key whose tokens will be rejected: %v", why))
			}
		}
	}
	return all
}

// owner returns a token's caller.
//
// Valid tokens are cached until they expire. In BenchmarkToken a hit takes 0.5 to 0.8 µs and no
// allocation. Verifying takes 38 µs and 68 allocations with HS256, 115 µs with RS256, 127 µs
// with EdDSA and 199 µs with ES256.
//
// Each key set has its own cache, so a removed key stays valid only until the next load: three
// seconds for a file, or the refresh interval for a reachable URL.
func (t *tokenVerifier) owner(ctx context.Context, token string, digest *[sha256.Size]byte) (*policy.Caller, error) {
	set := t.set.Load()
	if set != nil {
		if c := set.tokens.owner(digest, t.now()); c != nil {
			return c, nil
		}
	}
	c, err := t.verify(set, token, digest)
	if !errors.Is(err, errNoMatchingKey) {
		return c, err
	}
	if t.fetcher != nil && t.fetcher.waitForFetch(ctx) {
		if now := t.set.Load(); now != set {
			set = now
			c, err = t.verify(set, token, digest)
		}
	}
	switch {
	case !errors.Is(err, errNoMatchingKey):
		return c, err
	case set == nil:
		return nil, errNoKeys
	}
	return nil, errToken
}

// verify checks and caches token. It returns errNoMatchingKey if set is nil or no key verifies the signature.
func (t *tokenVerifier) verify(set *keySet, token string, digest *[sha256.Size]byte) (*policy.Caller, error) {
	claims := jwt.MapClaims{}
	tried := false
	err := t.parser.parse(token, claims, func(parsed *jwt.Token) (jwt.VerificationKeySet, error) {
		keys, err := set.keysFor(parsed)
		tried = err == nil
		return keys, err
	})
	switch {
	case err == nil && overflowsTime(claims["nbf"]):
		return nil, errNotYet
	case err == nil:
	case errors.Is(err, errNoMatchingKey), tried && errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return nil, errNoMatchingKey
	case errors.Is(err, jwt.ErrTokenMalformed), errors.Is(err, jwt.ErrTokenUnverifiable), errors.Is(err, jwt.ErrTokenSignatureInvalid):
		return nil, errToken
	case errors.Is(err, jwt.ErrTokenExpired):
		return nil, errExpired
	case errors.Is(err, jwt.ErrTokenNotValidYet):
		return nil, errNotYet
	case errors.Is(err, jwt.ErrTokenInvalidIssuer):
		return nil, errIssuer
	case errors.Is(err, jwt.ErrTokenInvalidAudience):
		return nil, errAudience
	default:
		return nil, t.claimError(claims)
	}
	c, err := t.claims.caller(claims, t.chooseTier)
	if err != nil {
		return nil, err
	}
	if ends, err := claims.GetExpirationTime(); err == nil && ends != nil {
		set.tokens.add(digest, c, ends.Add(t.leeway))
	}
	return c, nil
}

// overflowsTime reports whether a claim is so far in the future that the parser may read it as a past time.
func overflowsTime(claim any) bool {
	number, _ := claim.(json.Number)
	seconds, _ := number.Float64() // 0 if it is absent, and infinite if it is out of range
	return seconds > 1<<62
}

// claimError reports the first malformed or missing registered claim.
func (t *tokenVerifier) claimError(claims jwt.MapClaims) error {
	ends, badEnd := claims.GetExpirationTime()
	_, badBegin := claims.GetNotBefore()
	issuer, badIssuer := claims.GetIssuer()
	audience, badAudience := claims.GetAudience()
	for _, c := range []struct {
		name          string
		checked, none bool
		bad           error
	}{
		{"exp", true, ends == nil, badEnd},
		{"nbf", true, false, badBegin},
		{"iss", t.rules.Issuer != "", issuer == "", badIssuer},
		{"aud", len(t.rules.Audience) > 0, strings.Join(audience, "") == "", badAudience},
	} {
		switch {
		case !c.checked:
		case c.bad != nil:
			return errBadClaim(c.name)
		case c.none:
			return errNoClaim(c.name)
		}
	}
	return errToken
}
