package policy

import "time"

// Identities are the sources of a caller's identity, tried in field order until one is valid. A
// request with only invalid credentials is rejected, not treated as anonymous.
type Identities struct {
	Keys   *Keys          // nil for none
	JWT    *JWT           // nil for none
	Header *TrustedHeader // nil for none

	// AnonymousTier is the tier of anonymous callers. Default: "anonymous".
	AnonymousTier string

	// DenyAnonymous is the default of Route.DenyAnonymous. Default: true if there is any source.
	DenyAnonymous bool

	// AllowAnonymous records an explicit "anonymous: allow". Policy.Hash ignores it.
	AllowAnonymous bool

	// SharedIDs makes tokens and Header share the buckets of an API key with the same ID. See
	// Caller.Namesake, which otherwise keeps them apart.
	SharedIDs bool

	// Tiers are the tiers that limits name, in ChooseTier's order: suspended ones, then by
	// descending limits. Parse sets them.
	Tiers []string

	// OtherTiers are the fallbacks for tiers not in Tiers: each limit's default tier, or else its
	// strictest. Parse sets them.
	OtherTiers []string

	// TierWords are the string literals in conditions that use identity.tier. They count as named
	// tiers. Parse sets them.
	TierWords []string

	tierRefs []tierRef
}

// hasSource reports whether callers have a way to authenticate.
func (i *Identities) hasSource() bool { return i.Keys != nil || i.JWT != nil || i.Header != nil }

// Keys configures API keys, which are created at run time or listed in a file.
type Keys struct {
	// File is an optional YAML file with a "keys" list of {sha256: HEX, id: ..., tier: ..., org:
	// ..., attributes: {k: v}, expires: DATE}.
	File string

	// Dir is the policy's directory, or "". A relative File is looked up there, then in the working
	// directory.
	Dir string

	// Header is the canonical name of the only accepted header, or "" for any of Headers.
	Header string

	// Headers lists the canonical header names and query parameters (as ?key) that may carry the
	// key. Authorization takes a bearer token. Default: KeyHeaders.
	Headers []string
}

// KeyHeaders returns the Keys.Headers that OpenAI, Anthropic, Azure and Gemini clients use.
func KeyHeaders() []string {
	return []string{"Authorization", "X-Api-Key", "Api-Key", "X-Goog-Api-Key", "?key"}
}

// JWT configures the verification of JSON web tokens. Exactly one of JWKSFile and JWKSURL is set.
type JWT struct {
	// Header is the token's canonical header name. "" means a bearer token in Authorization.
	Header string

	JWKSFile string
	Dir      string        // see Keys.Dir
	JWKSURL  string        // http or https
	Refresh  time.Duration // key set refresh interval; default 5m

	Issuer     string   // required issuer, or "" for any
	Audience   []string // a token must be for one of these; empty for any
	Algorithms []string // a subset of Algorithms; default all but HS*

	// IDClaim, TierClaim and OrgClaim name claims, with dots for nesting. Defaults: sub, tier, org.
	// From lists, Identities.ChooseTier picks the tier, and the alphabetically first organization
	// applies.
	IDClaim, TierClaim, OrgClaim string

	// Leeway is the allowed clock skew. Default: 30s.
	Leeway time.Duration
}

// A TrustedHeader names the identity headers, which are accepted only from Policy.TrustedProxies.
type TrustedHeader struct {
	ID        string // canonical name, never ""
	Tier, Org string // canonical names, "" for none
}

// Algorithms returns the supported JWT signature algorithms. EdDSA includes Ed25519.
func Algorithms() []string {
	return []string{"HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}
}
