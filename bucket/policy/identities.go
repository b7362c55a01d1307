package policy

import "time"

// Identities are the sources of a caller's identity. They are tried in the order of the fields, and the first valid
// identity counts. If all credentials of a request are invalid, it is refused; its caller does not become anonymous.
type Identities struct {
	Keys   *Keys          // nil for none
	JWT    *JWT           // nil for none
	Header *TrustedHeader // nil for none

	// AnonymousTier is the tier of callers without identity. Default: "anonymous".
	AnonymousTier string

	// DenyAnonymous refuses callers without identity.
	DenyAnonymous bool

	// AllowAnonymous is set if the policy says anonymous: allow. That is also the default, but Policy.Doubts warns of
	// credentials that such callers can use unless it is written out. Policy.Hash does not depend on it.
	AllowAnonymous bool

	// SharedIDs makes tokens and Header use the buckets of an API key with the same ID. Without it, Caller.Namesake
	// distinguishes the two callers.
	SharedIDs bool

	// Tiers are the tiers that limits name. Parse sets them. Suspended tiers come first, and then those with the
	// highest limits. ChooseTier uses this order.
	Tiers []string

	// OtherTiers are the fallback tiers, whose limits apply to callers of any tier that is not in Tiers. For each
	// limit, that is the tier named default, or else its strictest tier. Parse sets them.
	OtherTiers []string

	// TierWords are the quoted strings in conditions that use identity.tier. A tier that occurs there counts as named,
	// like a tier in a limit. Parse sets them.
	TierWords []string

	tierTests []tierTest // of all conditions
}

// Keys are API keys: those that are created while the fleet runs, and those of a file.
type Keys struct {
	// File is the path of a YAML file with a list under keys: of {sha256: HEX, id: ..., tier: ..., org: ..., attributes: {k: v},
	// expires: DATE}. It is "" for no file.
	File string

	// Dir is the directory of the policy that names File. A relative File is looked up there, and then in the working
	// directory. If Dir is "", it is looked up only in the working directory.
	Dir string

	// Header is the canonical name of the header that carries the key, if only one header is accepted. "" means any of
	// Headers.
	Header string

	// Headers are the places that may have the key: canonical names of headers, and URL parameters in the form ?key. In
	// Authorization the key is a bearer token. If Headers is empty, KeyHeaders applies.
	Headers []string
}

// KeyHeaders returns the places in which clients of OpenAI, Anthropic, Azure and Gemini send API keys, in the form of
// Keys.Headers.
func KeyHeaders() []string {
	return []string{"Authorization", "X-Api-Key", "Api-Key", "X-Goog-Api-Key", "?key"}
}

// JWT configures the verification of JSON web tokens. Exactly one of JWKSFile and JWKSURL is set.
type JWT struct {
	// Header is the canonical name of the header with the token. "" means Authorization, where the token is a bearer
	// token.
	Header string

	JWKSFile string
	Dir      string        // the directory for a relative JWKSFile; see Keys.Dir
	JWKSURL  string        // http or https
	Refresh  time.Duration // interval between reads of the key set; default 5m

	Issuer     string   // required issuer, or "" for any
	Audience   []string // a token must be for one of these; empty for any
	Algorithms []string // accepted algorithms, from Algorithms; by default all except those that begin with HS

	// IDClaim, TierClaim and OrgClaim are names of claims. A dot leads into a nested claim. Defaults: sub, tier, org.
	// The tier and the organization may be lists, such as groups. Identities.ChooseTier determines which tier counts. If
	// there are several organizations, the first in alphabetical order applies.
	IDClaim, TierClaim, OrgClaim string

	// Leeway is the accepted difference between clocks. Default: 30s.
	Leeway time.Duration
}

// A TrustedHeader has the names of the headers in which a trusted proxy sends the caller's identity. They are trusted
// only if the request comes from Policy.TrustedProxies.
type TrustedHeader struct {
	ID        string // canonical name, never ""
	Tier, Org string // canonical names, "" for none
}

// Algorithms returns all supported algorithms for signing tokens. EdDSA includes tokens that call it Ed25519.
func Algorithms() []string {
	return []string{"HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"}
}
