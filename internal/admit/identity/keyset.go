package identity

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/MicahParks/jwkset"
	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/textfile"
)

const (
	maxSetBytes = 1 << 20
	maxSetKeys  = 256
)

// A keySet is an immutable JWKS with a cache of the tokens it verified.
type keySet struct {
	digest [sha256.Size]byte     // of its text
	byID   map[string][]verifier // keys without an ID are under ""
	all    []verifier
	tokens *tokenCache

	dropped []error // why keys were skipped
}

// A verifier binds a key to its algorithms, so tokens cannot choose the key type.
type verifier struct {
	algorithms []string
	key        any
}

func (s *keySet) withoutTokens() *keySet {
	return &keySet{digest: s.digest, byID: s.byID, all: s.all, tokens: new(tokenCache)}
}

// parseSet skips non-signature and unknown keys (RFC 7517, section 5), and fails if none is left.
func parseSet(b []byte) (*keySet, error) {
	var text struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(textfile.UTF8(b), &text); err != nil {
		return nil, errors.New("not a JSON web key set") // err may leak key material
	}
	if len(text.Keys) > maxSetKeys {
		return nil, fmt.Errorf("%d keys, expected at most %d", len(text.Keys), maxSetKeys)
	}
	s := &keySet{digest: sha256.Sum256(b), byID: map[string][]verifier{}, tokens: new(tokenCache)}
	for i, raw := range text.Keys {
		id, v, err := parseKey(raw)
		if err != nil {
			s.dropped = append(s.dropped, fmt.Errorf("key %d with kid %q: %w", i+1, clipText(id), err))
			continue
		}
		s.all = append(s.all, v)
		s.byID[id] = append(s.byID[id], v)
	}
	if len(s.all) == 0 {
		none := fmt.Errorf("none of %d keys can verify any of %q", len(text.Keys), policy.Algorithms())
		return nil, errors.Join(none, errors.Join(s.dropped[:min(len(s.dropped), maxErrors)]...))
	}
	return s, nil
}

// webKey has only the JWK fields needed for verification, so that others cannot invalidate a key:
// old Auth0 keys have a nonconforming x5t.
type webKey struct {
	ID         string     `json:"kid"`
	Use        string     `json:"use"`
	Operations []string   `json:"key_ops"`
	Algorithm  string     `json:"alg"`
	Type       jwkset.Kty `json:"kty"`
	Curve      jwkset.Crv `json:"crv"`
	X          string     `json:"x"`
	Y          string     `json:"y"`
	N          string     `json:"n"`
	E          string     `json:"e"`
	K          string     `json:"k"`
}

// errOtherUse marks keys not meant for tokens, which are common in valid sets.
var errOtherUse = errors.New("its use or key_ops does not permit token verification")

// ed25519Name is RFC 9864's name for EdDSA with the only supported curve.
const ed25519Name = "Ed25519"

// parseKey returns the ID even on error. Errors contain no key material.
func parseKey(raw []byte) (id string, v verifier, err error) {
	var w webKey
	if err := json.Unmarshal(raw, &w); err != nil {
		return w.ID, verifier{}, errors.New("expected an object with a list in key_ops and strings in its other fields")
	}
	signs := w.Use == "" || w.Use == "sig" || w.Use == "jwt-svid" // the last one is SPIFFE's
	if !signs || len(w.Operations) > 0 && !slices.Contains(w.Operations, "verify") {
		return w.ID, verifier{}, errOtherUse
	}
	k, err := jwkset.NewJWKFromMarshal(jwkset.JWKMarshal{KTY: w.Type, CRV: w.Curve, X: w.X, Y: w.Y, N: w.N, E: w.E, K: w.K},
		jwkset.JWKReadOptions{Private: w.Type == jwkset.KtyOct})
	kind := clipText(strings.TrimSpace(string(w.Type) + " " + string(w.Curve)))
	switch {
	case errors.Is(err, jwkset.ErrUnsupportedKey), w.Type == jwkset.KtyAKP: // jwkset reads ML-DSA keys, which Noria does not verify
		return w.ID, verifier{}, fmt.Errorf("key type %q is not supported", kind)
	case err != nil:
		return w.ID, verifier{}, fmt.Errorf("invalid key of type %q: expected n and e, x and y, or k, in base64url", kind)
	}
	v = verifier{algorithmsOf(k.Key()), k.Key()}
	if w.Algorithm == ed25519Name {
		w.Algorithm = "EdDSA"
	}
	switch {
	case len(v.algorithms) == 0:
		return w.ID, verifier{},
			fmt.Errorf("this key of type %q cannot verify signatures: expected RSA with 2048 to 8192 bits, oct with at least 32 bytes, or a signing curve", kind)
	case w.Algorithm == "":
	case !slices.Contains(v.algorithms, w.Algorithm):
		return w.ID, verifier{}, fmt.Errorf("its alg is %q, expected one of %q", clipText(w.Algorithm), v.algorithms)
	default:
		v.algorithms = []string{w.Algorithm}
	}
	return w.ID, v, nil
}

// algorithmsOf returns nothing for unknown or short keys (RFC 7518, sections 3.2, 3.3 and 3.5).
func algorithmsOf(key any) []string {
	switch k := key.(type) {
	case []byte:
		all := []string{"HS256", "HS384", "HS512"}
		return all[:min(max(0, len(k)/16-1), len(all))] // 32, 48 and 64 bytes
	case *rsa.PublicKey:
		if k.N.BitLen() >= 2048 && k.N.BitLen() <= 8192 {
			return []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512"}
		}
	case *ecdsa.PublicKey:
		switch k.Curve {
		case elliptic.P256():
			return []string{"ES256"}
		case elliptic.P384():
			return []string{"ES384"}
		case elliptic.P521():
			return []string{"ES512"}
		}
	case ed25519.PublicKey:
		return []string{"EdDSA"}
	}
	return nil
}

// keysFor returns the keys that fit t's algorithm and kid, falling back to those without an ID.
// Without a kid, all are candidates. It returns errNoMatchingKey if none fits or s is nil.
func (s *keySet) keysFor(t *jwt.Token) (fit jwt.VerificationKeySet, err error) {
	if _, ok := t.Header["crit"]; ok {
		return fit, errToken // no critical extension is supported (RFC 7515, section 4.1.11)
	}
	if s == nil {
		return fit, errNoMatchingKey
	}
	keys := s.all
	if kid, ok := t.Header["kid"]; ok && kid != "" {
		id, ok := kid.(string)
		if !ok {
			return fit, errToken
		}
		if keys = s.byID[id]; len(keys) == 0 {
			keys = s.byID[""]
		}
	}
	for _, k := range keys {
		if slices.Contains(k.algorithms, t.Method.Alg()) {
			fit.Keys = append(fit.Keys, k.key)
		}
	}
	if len(fit.Keys) == 0 {
		return fit, errNoMatchingKey
	}
	return fit, nil
}
