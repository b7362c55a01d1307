package identity

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/bucket/policy"
)

// A tokenParser checks the signatures, times, issuers and audiences of tokens.
type tokenParser struct {
	parser    *jwt.Parser
	validator *jwt.Validator // checks claims by the same rules as parser
	edDSA     bool           // whether the algorithm EdDSA is accepted
}

// newParser returns a parser with the rules in j. It refuses tokens that never expire, because a stolen one would be
// valid for ever.
func newParser(j policy.JWT, now func() time.Time) tokenParser {
	options := []jwt.ParserOption{
		jwt.WithValidMethods(j.Algorithms), jwt.WithExpirationRequired(), jwt.WithLeeway(j.Leeway), jwt.WithTimeFunc(now),
		jwt.WithJSONNumber(),     // an ID may be a number with more digits than a float64 holds
		jwt.WithStrictDecoding(), // a token has one valid encoding
	}
	if j.Issuer != "" {
		options = append(options, jwt.WithIssuer(j.Issuer))
	}
	if len(j.Audience) > 0 {
		options = append(options, jwt.WithAudience(j.Audience...))
	}
	return tokenParser{jwt.NewParser(options...), jwt.NewValidator(options...), slices.Contains(j.Algorithms, "EdDSA")}
}

// parse checks token with the keys that keysOf selects, and fills claims. It returns the errors of keysOf and those of
// the library.
//
// The library does not know the algorithm Ed25519, and can only learn it for the whole process. So parse finishes the
// check of such a token itself.
func (p tokenParser) parse(token string, claims jwt.MapClaims, keysOf func(*jwt.Token) (jwt.VerificationKeySet, error)) error {
	t, err := p.parser.ParseWithClaims(token, claims, func(t *jwt.Token) (any, error) { return keysOf(t) })
	if err == nil || errors.Is(err, jwt.ErrTokenMalformed) || t.Header["alg"] != ed25519Name || !p.edDSA {
		return err
	}
	dot := strings.LastIndexByte(token, '.')
	signature, err := p.parser.DecodeSegment(token[dot+1:])
	if err != nil {
		return jwt.ErrTokenMalformed
	}
	t.Method = jwt.SigningMethodEdDSA
	set, err := keysOf(t)
	if err != nil {
		return errors.Join(jwt.ErrTokenUnverifiable, err)
	}
	if !slices.ContainsFunc(set.Keys, func(k jwt.VerificationKey) bool { return t.Method.Verify(token[:dot], signature, k) == nil }) {
		return jwt.ErrTokenSignatureInvalid
	}
	return p.validator.Validate(claims)
}
