package identity

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/internal/policy"
)

// A tokenParser checks the signatures, times, issuers and audiences of tokens.
type tokenParser struct {
	parser    *jwt.Parser
	validator *jwt.Validator // checks claims by the same rules as parser
	edDSA     bool           // EdDSA is allowed
}

// newParser rejects tokens without expiry, which would stay valid forever if stolen.
func newParser(j policy.JWT, now func() time.Time) tokenParser {
	options := []jwt.ParserOption{
		jwt.WithValidMethods(j.Algorithms), jwt.WithExpirationRequired(), jwt.WithLeeway(j.Leeway), jwt.WithTimeFunc(now),
		jwt.WithJSONNumber(),     // numeric IDs may exceed float64 precision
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

// parse verifies token and fills claims, returning errors from keysOf or the library. It handles
// alg Ed25519 itself, because the library can only register algorithms globally.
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
