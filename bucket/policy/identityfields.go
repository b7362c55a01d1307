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

	"github.com/noriahq/noria/bucket/policy/strict"
)

// anonymousTier is the default tier of callers without identity.
const anonymousTier = "anonymous"

// identityFields returns the table of identities.
func (a *draft) identityFields(to *Identities) []field {
	return []field{
		{name: "keys", usage: "API keys, stored in the cluster or in a file", optional: true, section: func() ([]field, func(place)) { return a.keyFields(to) }},
		{name: "jwt", usage: "JSON Web Tokens (JWTs)", optional: true, section: func() ([]field, func(place)) { return a.jwtFields(to) }},
		{name: "header", usage: "identity headers set by a trusted proxy", optional: true, section: func() ([]field, func(place)) { return a.trustedFields(to) }},
		anonymousField(to),
		newerField(scalarField("shared_ids", "whether a token or trusted header with the same ID as an API key shares that key's buckets", form{kind: "bool", boolean: true},
			&to.SharedIDs, "false", strict.YesNo), "false"),
		scalarField("anonymous_tier", "tier for anonymous callers", form{kind: "tier"}, &to.AnonymousTier, anonymousTier, parseLabel),
	}
}

// anonymousField returns the field identities.anonymous, which also records whether allow was written out.
func anonymousField(to *Identities) field {
	f := scalarField("anonymous", "whether anonymous callers are admitted and can use the route's credentials", form{kind: "word", words: []string{"allow", "deny"}},
		&to.DenyAnonymous, "allow", allowOrDeny)
	set := f.one
	f.one = func(v value) error {
		err := set(v)
		to.AllowAnonymous = !to.DenyAnonymous
		return err
	}
	return newerField(f, "false")
}

// allowOrDeny parses allow or deny, and reports whether it is deny.
func allowOrDeny(s string) (deny bool, err error) {
	word, err := strict.Choice("allow", "deny")(s)
	return word == "deny", err
}

// keyFields returns the table of identities.keys.
func (a *draft) keyFields(to *Identities) ([]field, func(place)) {
	k := &Keys{}
	table := []field{
		a.pathField("file", "key file with the SHA-256 hash of each API key (default: none)", &k.File, &k.Dir),
		keyHeader(listField("header", "headers that can carry the key (in Authorization, as a bearer token); ?key means a query parameter",
			form{kind: "header"}, &k.Headers, strings.Join(KeyHeaders(), ", "), headerOrParameter), k),
	}
	return table, func(at place) {
		to.Keys = k
		if len(k.Headers) == 1 && k.Headers[0][0] != '?' {
			k.Header = k.Headers[0]
		}
		if len(k.Headers) == 0 {
			a.addErrorf(at, "identities.keys.header is empty, so no key can be found; list at least one header")
		}
	}
}

// keyHeader returns the field f, which is a list of headers, changed so that its hash equals that of versions with a
// single header. Those versions hashed the header's name, or "" for the default.
func keyHeader(f field, k *Keys) field {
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

// pathField returns the field of a file's path. It sets dir to the directory of the policy if the path comes from the file,
// and to "" if it comes from a variable. Such a path is relative to the working directory, like those of flags.
func (a *draft) pathField(name, usage string, to, dir *string) field {
	f := scalarField(name, usage, form{kind: "path"}, to, "", strict.Text)
	set := f.one
	f.one = func(v value) error {
		*dir = ""
		if v.at.variable == "" {
			file, _ := a.files.At(v.at.line)
			*dir = filepath.Dir(file)
		}
		return set(v)
	}
	return f
}

// headerOrParameter parses the name of a header, or a question mark and the name of a parameter.
func headerOrParameter(s string) (string, error) {
	name, ok := strings.CutPrefix(s, "?")
	if !ok {
		return parseHeaderName(s)
	}
	if name == "" || url.QueryEscape(name) != name {
		return "", errors.New("expected a query parameter name such as ?key")
	}
	return s, nil
}

// jwtFields returns the table of identities.jwt.
func (a *draft) jwtFields(to *Identities) ([]field, func(place)) {
	j := &JWT{}
	table := []field{
		scalarField("header", "header that carries the token (default: Authorization, as a bearer token)", form{kind: "header"}, &j.Header, "", parseHeaderName),
		a.pathField("jwks_file", "JSON Web Key Set (JWKS) file for verifying tokens", &j.JWKSFile, &j.Dir),
		scalarField("jwks_url", "JWKS URL, instead of jwks_file", form{kind: "url"}, &j.JWKSURL, "", urlText),
		scalarField("refresh", "key set refresh interval", form{kind: "duration"}, &j.Refresh, "5m", parseDuration(10*time.Second, 24*time.Hour)),
		scalarField("issuer", "required token issuer (default: any)", form{kind: "text"}, &j.Issuer, "", strict.Text),
		listField("audience", "accepted audiences; a token must match one (default: any)", form{kind: "text"}, &j.Audience, "", strict.Text),
		hashedAs(listField("algorithms", "accepted signature algorithms", form{kind: "algorithm", words: Algorithms()},
			&j.Algorithms, strings.Join(asymmetric(), ", "), strict.Choice(Algorithms()...)), fmt.Sprintf("%q", slices.Sorted(slices.Values(asymmetric()))), `["ES256" "EdDSA" "RS256"]`),
		scalarField("id_claim", "claim with the caller's ID; use dots for nested claims", form{kind: "claim"}, &j.IDClaim, "sub", strict.Text),
		scalarField("tier_claim", "claim with the caller's tier, or a list containing it, such as groups", form{kind: "claim"}, &j.TierClaim, "tier", strict.Text),
		scalarField("org_claim", "claim with the caller's organization", form{kind: "claim"}, &j.OrgClaim, "org", strict.Text),
		scalarField("leeway", "allowed clock skew between issuer and node", form{kind: "duration"}, &j.Leeway, "30s", parseDuration(0, 5*time.Minute)),
	}
	return table, func(at place) {
		to.JWT = j
		j.Algorithms = slices.Compact(slices.Sorted(slices.Values(j.Algorithms)))
		switch {
		case (j.JWKSFile == "") == (j.JWKSURL == ""):
			a.addErrorf(at, "identities.jwt requires either jwks_file or jwks_url")
		case len(j.Algorithms) == 0:
			a.addErrorf(at, "identities.jwt.algorithms is empty, so every token is rejected; list at least one algorithm")
		}
	}
}

// asymmetric returns the algorithms with different keys for signing and for verifying.
func asymmetric() []string {
	return slices.DeleteFunc(Algorithms(), func(name string) bool { return strings.HasPrefix(name, "HS") })
}

// trustedFields returns the table of identities.header.
func (a *draft) trustedFields(to *Identities) ([]field, func(place)) {
	h := &TrustedHeader{}
	f := form{kind: "header"}
	table := []field{
		scalarField("id", "header with the caller's ID (required)", f, &h.ID, "", parseHeaderName),
		scalarField("tier", "header with the caller's tier", f, &h.Tier, "", parseHeaderName),
		scalarField("org", "header with the caller's organization", f, &h.Org, "", parseHeaderName),
	}
	return table, func(at place) {
		to.Header, a.header = h, at
		if h.ID == "" {
			a.addErrorf(at, "identities.header requires id, the header that identifies the caller")
		}
	}
}

// parseLabel parses the name of a tier.
func parseLabel(s string) (string, error) { return s, isLabel(s) }

// urlText parses a URL and returns its text.
func urlText(s string) (string, error) {
	u, err := strict.URL(s)
	if err != nil {
		return "", err
	}
	return u.String(), checkBareURL(u)
}

// checkBareURL returns an error if u has parts that do not belong in a configuration.
func checkBareURL(u *url.URL) error {
	if u.User != nil {
		return errors.New("remove the username and password: anyone who reads the file can see them")
	}
	if u.Fragment != "" {
		return errors.New("remove the fragment (# and everything after it)")
	}
	return nil
}

// canonicalHeader returns the canonical name of a header, as in http.Header.
func canonicalHeader(s string) string { return textproto.CanonicalMIMEHeaderKey(s) }
