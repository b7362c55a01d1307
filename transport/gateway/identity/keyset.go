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

	"github.com/MicahParks/jwkset"
	"github.com/golang-jwt/jwt/v5"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/policy/textfile"
)

const (
	maxSetBytes = 1 << 20
	maxSetKeys  = 256
)

// A keySet is a JSON web key set with a cache of the tokens that it verified. Its keys are never changed.
type keySet struct {
	digest [sha256.Size]byte     // of its text
	byID   map[string][]verifier // keys without an ID are under ""
	all    []verifier
	tokens *tokenCache
}

// A verifier is a key with the algorithms that it may verify. The token does not choose the kind of key.
type verifier struct {
	algorithms []string
	key        any
}

// withoutTokens returns a copy of s with an empty cache of tokens.
func (s *keySet) withoutTokens() *keySet {
	return &keySet{digest: s.digest, byID: s.byID, all: s.all, tokens: new(tokenCache)}
}

// parseSet reads a key set. It skips keys that are not for signatures and keys of unknown kinds, as RFC 7517 section 5
// requires. It returns an error if no key is left.
func parseSet(b []byte) (*keySet, error) {
	var text struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(textfile.UTF8(b), &text); err != nil {
		return nil, errors.New("not a JSON web key set") // err may show a part of a key
	}
	if len(text.Keys) > maxSetKeys {
		return nil, fmt.Errorf("%d keys, want at most %d", len(text.Keys), maxSetKeys)
	}
	s := &keySet{digest: sha256.Sum256(b), byID: map[string][]verifier{}, tokens: new(tokenCache)}
	for _, raw := range text.Keys {
		id, v, err := parseKey(raw)
		if err != nil {
			continue
		}
		s.all = append(s.all, v)
		s.byID[id] = append(s.byID[id], v)
	}
	if len(s.all) == 0 {
		return nil, fmt.Errorf("none of %d keys can verify any of %q", len(text.Keys), policy.Algorithms())
	}
	return s, nil
}

// parseKey reads a key of a set. It ignores the private parts of key pairs.
func parseKey(raw []byte) (id string, v verifier, err error) {
	var m jwkset.JWKMarshal
	if err := json.Unmarshal(raw, &m); err != nil {
		return "", verifier{}, err
	}
	if m.USE != "" && m.USE != jwkset.UseSig || len(m.KEYOPS) > 0 && !slices.Contains(m.KEYOPS, jwkset.KeyOpsVerify) {
		return "", verifier{}, errKey
	}
	k, err := jwkset.NewJWKFromMarshal(m, jwkset.JWKMarshalOptions{Private: m.KTY == jwkset.KtyOct}, jwkset.JWKValidateOptions{})
	if err != nil {
		return "", verifier{}, err
	}
	v = verifier{algorithmsOf(k.Key()), k.Key()}
	if m.ALG != "" {
		only := string(m.ALG)
		if only == "Ed25519" { // RFC 9864's name
			only = "EdDSA"
		}
		v.algorithms = slices.DeleteFunc(v.algorithms, func(name string) bool { return name != only })
	}
	if len(v.algorithms) == 0 {
		return "", verifier{}, errKey
	}
	return m.KID, v, nil
}

// algorithmsOf returns the algorithms that key can verify. There are none if the key is too short (RFC 7518, sections
// 3.2, 3.3 and 3.5) or of an unknown kind.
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

// keyOf returns the keys that may have signed t and fit its algorithm. The candidates are the keys with t's kid or, if no key
// has that kid, the keys without an ID. If t has no kid, all keys are candidates. It returns errKey if there is none or if s
// is nil. It is a jwt.Keyfunc.
func (s *keySet) keyOf(t *jwt.Token) (any, error) {
	if _, ok := t.Header["crit"]; ok {
		return nil, errToken // a critical extension, and none is supported: RFC 7515 section 4.1.11
	}
	if s == nil {
		return nil, errKey
	}
	keys := s.all
	if kid, ok := t.Header["kid"]; ok && kid != "" {
		id, ok := kid.(string)
		if !ok {
			return nil, errToken
		}
		if keys = s.byID[id]; len(keys) == 0 {
			keys = s.byID[""]
		}
	}
	var fit jwt.VerificationKeySet
	for _, k := range keys {
		if slices.Contains(k.algorithms, t.Method.Alg()) {
			fit.Keys = append(fit.Keys, k.key)
		}
	}
	if len(fit.Keys) == 0 {
		return nil, errKey
	}
	return fit, nil
}
