package policy

import (
	"errors"
	"fmt"
	"net/textproto"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/policy/strict"
)

const anonymousTier = "anonymous"

func (a *builder) identityFields(to *Identities) []field {
	return []field{
		{
			name: "keys", usage: "API keys, stored in the cluster or in a file", optional: true,
			section: func() ([]field, func(position)) { return a.keyFields(to) },
		},
		{
			name: "jwt", usage: "JSON Web Tokens (JWTs)", optional: true,
			section: func() ([]field, func(position)) { return a.jwtFields(to) },
		},
		{
			name: "header", usage: "identity headers set by a trusted proxy", optional: true,
			section: func() ([]field, func(position)) { return a.trustedHeaderFields(to) },
		},
		a.anonymousField(to),
		omitFromHashIf(scalarField("shared_ids",
			"whether a token or trusted header with the same ID as an API key shares that key's buckets",
			valueSpec{kind: "bool", boolean: true},
			&to.SharedIDs, "false", strict.YesNo), "false"),
		scalarField("anonymous_tier", "tier for anonymous callers",
			valueSpec{kind: "tier", maxBytes: maxName}, &to.AnonymousTier, anonymousTier, parseLabel),
	}
}

func (a *builder) keyFields(to *Identities) ([]field, func(position)) {
	k := &Keys{}
	table := []field{
		a.pathField("file", "key file with the SHA-256 hash of each API key (default: none)", &k.File, &k.Dir),
		withSingleHeaderHash(listField("header",
			"headers that can carry the key (in Authorization, as a bearer token or Basic password); ?key means a query parameter",
			valueSpec{kind: "header"}, &k.Headers, strings.Join(KeyHeaders(), ", "), parseHeaderOrParameter), k),
	}
	return table, func(at position) {
		to.Keys = k
		if len(k.Headers) == 1 && k.Headers[0][0] != '?' {
			k.Header = k.Headers[0]
		}
		if len(k.Headers) == 0 {
			a.addErrorf(at, "identities.keys.header is empty, so no key can be found; list at least one header")
		}
	}
}

// withSingleHeaderHash keeps f's hash the same in a roll from d8c31b6a: a single header is hashed as its
// name, or "" for the default.
func withSingleHeaderHash(f field, k *Keys) field {
	f.hashed = func(canon string) (string, bool) {
		switch {
		case slices.Equal(k.Headers, KeyHeaders()):
			canon = ""
		case len(k.Headers) == 1:
			canon = k.Headers[0]
		}
		return canon, true
	}
	return f
}

// pathField returns a file path field. It sets dir to the policy's directory, or to "" (the working
// directory) if an environment variable sets the path.
func (a *builder) pathField(name, usage string, to, dir *string) field {
	f := scalarField(name, usage, valueSpec{kind: "path"}, to, "", strict.Text)
	set := f.setScalar
	f.setScalar = func(v value) error {
		*dir = ""
		if v.at.variable == "" {
			file, _ := a.files.At(v.at.line)
			*dir = filepath.Dir(file)
		}
		return set(v)
	}
	return f
}

func parseHeaderOrParameter(s string) (string, error) {
	name, ok := strings.CutPrefix(s, "?")
	if !ok {
		return parseHeaderName(s)
	}
	if name == "" || url.QueryEscape(name) != name {
		return "", errors.New("expected a query parameter name such as ?key")
	}
	return s, nil
}

func (a *builder) jwtFields(to *Identities) ([]field, func(position)) {
	j, statesAudience := &JWT{}, false
	table := []field{
		scalarField("header", "header that carries the token (default: Authorization, as a bearer token)",
			headerSchema(), &j.Header, "", parseHeaderName),
		a.pathField("jwks_file", "JSON Web Key Set (JWKS) file for verifying tokens", &j.JWKSFile, &j.Dir),
		scalarField("jwks_url", "JWKS URL, instead of jwks_file", valueSpec{kind: "url"}, &j.JWKSURL, "", parseBareURL),
		scalarField("refresh", "key set refresh interval",
			valueSpec{kind: "duration"}, &j.Refresh, "5m", parseDuration(10*time.Second, 24*time.Hour)),
		scalarField("issuer", "required token issuer (default: any)", valueSpec{kind: "text"}, &j.Issuer, "", strict.Text),
		whenSet(listField("audience", "accepted audiences, of which a token must match one, or [] for any (required)",
			valueSpec{kind: "text"}, &j.Audience, "", strict.Text), &statesAudience),
		hashedAs(listField("algorithms", "accepted signature algorithms", valueSpec{kind: "algorithm", enum: Algorithms()},
			&j.Algorithms, strings.Join(asymmetricAlgorithms(), ", "), strict.Choice(Algorithms()...)),
			fmt.Sprintf("%q", slices.Sorted(slices.Values(asymmetricAlgorithms()))), `["ES256" "EdDSA" "RS256"]`),
		scalarField("id_claim", "claim with the caller's ID; use dots for nested claims",
			valueSpec{kind: "claim"}, &j.IDClaim, "sub", strict.Text),
		scalarField("tier_claim", "claim with the caller's tier, or a list containing it, such as groups",
			valueSpec{kind: "claim"}, &j.TierClaim, "tier", strict.Text),
		scalarField("org_claim", "claim with the caller's organization", valueSpec{kind: "claim"}, &j.OrgClaim, "org", strict.Text),
		scalarField("leeway", "allowed clock skew between issuer and node",
			valueSpec{kind: "duration"}, &j.Leeway, "30s", parseDuration(0, 5*time.Minute)),
	}
	return table, func(at position) {
		to.JWT = j
		j.Algorithms = slices.Compact(slices.Sorted(slices.Values(j.Algorithms)))
		switch {
		case (j.JWKSFile == "") == (j.JWKSURL == ""):
			a.addErrorf(at, "identities.jwt requires either jwks_file or jwks_url")
		case len(j.Algorithms) == 0:
			a.addErrorf(at, "identities.jwt.algorithms is empty, so every token is rejected; list at least one algorithm")
		case !statesAudience:
			a.addErrorf(at, "identities.jwt requires audience, or it would accept tokens that were signed for other services; "+
				"set it to the aud claim of this API's tokens, or to [] to accept any")
		}
	}
}

func asymmetricAlgorithms() []string {
	return slices.DeleteFunc(Algorithms(), func(name string) bool { return strings.HasPrefix(name, "HS") })
}

func (a *builder) trustedHeaderFields(to *Identities) ([]field, func(position)) {
	h := &TrustedHeader{}
	f := headerSchema()
	table := []field{
		scalarField("id", "header with the caller's ID (required)", f, &h.ID, "", parseHeaderName),
		scalarField("tier", "header with the caller's tier", f, &h.Tier, "", parseHeaderName),
		scalarField("org", "header with the caller's organization", f, &h.Org, "", parseHeaderName),
	}
	return table, func(at position) {
		to.Header, a.headerPos = h, at
		if h.ID == "" {
			a.addErrorf(at, "identities.header requires id, the header that identifies the caller")
		}
	}
}

func parseLabel(s string) (string, error) { return s, checkLabel(s) }

func parseBareURL(s string) (string, error) {
	u, err := strict.URL(s)
	if err != nil {
		return "", err
	}
	return u.String(), checkBareURL(u)
}

func checkBareURL(u *url.URL) error {
	if u.User != nil {
		return errors.New("remove the username and password: anyone who reads the file can see them")
	}
	if u.Fragment != "" {
		return errors.New("remove the fragment (# and everything after it)")
	}
	return nil
}

func canonicalHeader(s string) string { return textproto.CanonicalMIMEHeaderKey(s) }
