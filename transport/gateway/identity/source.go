package identity

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/internal/apikey"
)

const (
	maxSecret = 256 << 10 // bytes of an API key or a token: the largest header that a gateway accepts

	maxName       = apikey.MaxText // bytes of a caller's id, tier or org
	maxAttributes = apikey.MaxAttributes
)

// A source is a header, or a parameter of the URL, that may have an API key or a token.
type source struct {
	header    string // canonical; "" for a parameter
	parameter string // "" for a header
	bearer    bool   // whether the value begins with the scheme Bearer
	keys      bool
	tokens    bool
}

// sourcesOf returns the sources that ids name, in order and without duplicates.
func sourcesOf(ids policy.Identities) ([]source, error) {
	var (
		all   []source
		wrong []error
	)
	if k := ids.Keys; k != nil {
		names := k.Headers
		if k.Header != "" {
			names = []string{k.Header}
		} else if len(names) == 0 {
			names = policy.KeyHeaders()
		}
		for _, name := range names {
			is, err := newSource(name)
			is.keys = true
			all, wrong = addSource(all, is), append(wrong, err)
		}
	}
	if j := ids.JWT; j != nil {
		is, err := newSource(cmp.Or(j.Header, authorization))
		is.tokens = true
		all, wrong = addSource(all, is), append(wrong, err)
	}
	return all, errors.Join(wrong...)
}

// authorization is the header with a scheme before the secret.
const authorization = "Authorization"

// newSource returns the source called name: a header, or a parameter if name begins with a question mark.
func newSource(name string) (source, error) {
	if parameter, ok := strings.CutPrefix(name, "?"); ok && parameter != "" {
		return source{parameter: parameter}, nil
	}
	if !isToken(name) {
		return source{}, fmt.Errorf("%q is not a valid header name", clipText(name))
	}
	header := textproto.CanonicalMIMEHeaderKey(name)
	return source{header: header, bearer: header == authorization || header == "Proxy-Authorization"}, nil
}

// addSource adds a source to a list. If the list already has a source of the same name, it merges the two.
func addSource(all []source, one source) []source {
	for i := range all {
		if s := &all[i]; s.header == one.header && s.parameter == one.parameter {
			s.keys, s.tokens = s.keys || one.keys, s.tokens || one.tokens
			return all
		}
	}
	return append(all, one)
}

// secret returns the API key or the token in the source s of r, or "" if there is none.
func (s *source) secret(r *http.Request) (string, error) {
	if s.parameter != "" {
		return parameterOf(r, s.parameter), nil
	}
	lines := r.Header[s.header]
	switch len(lines) {
	case 0:
		return "", nil
	case 1:
	default:
		return "", errTwice
	}
	secret := lines[0]
	if s.bearer {
		var ok bool
		if secret, ok = cutBearer(secret); !ok {
			return "", errScheme
		}
	}
	switch {
	case secret == "":
		return "", errEmpty
	case len(secret) > maxSecret:
		return "", errLong
	}
	return secret, nil
}

// parameterOf returns the first value of the parameter called name in r's URL. It returns "" if there is none, or if
// the value is too long for a secret.
func parameterOf(r *http.Request, name string) string {
	if r.URL == nil || r.URL.RawQuery == "" {
		return ""
	}
	for pair := range strings.SplitSeq(r.URL.RawQuery, "&") {
		if key, value, _ := strings.Cut(pair, "="); unescape(key) == name {
			if value = unescape(value); len(value) <= maxSecret {
				return value
			}
			return ""
		}
	}
	return ""
}

// unescape decodes s, a part of a query. It returns s itself if s has invalid escapes.
func unescape(s string) string {
	if plain, err := url.QueryUnescape(s); err == nil {
		return plain
	}
	return s
}

// cutBearer returns the part of line after the scheme Bearer, and reports whether line has that scheme.
func cutBearer(line string) (string, bool) {
	const scheme = "Bearer"
	if len(line) < len(scheme) || !strings.EqualFold(line[:len(scheme)], scheme) {
		return "", false
	}
	rest := line[len(scheme):]
	secret := strings.TrimLeft(rest, " ")
	return strings.TrimRight(secret, " \t"), len(secret) < len(rest) || rest == ""
}

// isTokenShaped reports whether s has the form of a JSON web token: three parts with dots between them.
func isTokenShaped(s string) bool { return strings.Count(s, ".") == 2 }

// canonicalHeaders returns h with canonical header names. It returns an error if one of them is not valid.
func canonicalHeaders(h policy.TrustedHeader) (*policy.TrustedHeader, error) {
	if !isToken(h.ID) {
		return nil, fmt.Errorf("the trusted ID header is %q, expected a header name", clipText(h.ID))
	}
	for _, name := range []*string{&h.ID, &h.Tier, &h.Org} {
		if *name != "" && !isToken(*name) {
			return nil, fmt.Errorf("%q is not a valid header name", clipText(*name))
		}
		*name = textproto.CanonicalMIMEHeaderKey(*name)
	}
	return &h, nil
}

// callerFromHeader returns the caller that a trusted proxy names in the headers h, or nil if it names none.
func callerFromHeader(t *policy.TrustedHeader, h http.Header) (*policy.Caller, error) {
	var c policy.Caller
	for _, part := range []struct {
		name string
		to   *string
	}{{t.ID, &c.ID}, {t.Tier, &c.Tier}, {t.Org, &c.Org}} {
		lines := h[part.name]
		if part.name == "" || len(lines) == 0 {
			continue
		}
		if len(lines) != 1 || !isName(lines[0]) {
			return nil, errNamed // if there are two lines, the client may have sent one
		}
		*part.to = lines[0]
	}
	if c.ID == "" {
		return nil, nil //nolint:nilnil // no caller is not an error
	}
	return &c, nil
}

// isName reports whether s can be an ID, a tier or an organization. An empty s is valid, and means that there is none.
func isName[T string | []byte](s T) bool {
	if len(s) > maxName {
		return false
	}
	for i := range len(s) {
		if s[i] < ' ' || s[i] == 0x7f {
			return false
		}
	}
	return true
}

// isToken reports whether s can be the name of a header (RFC 9110, section 5.1) and has at most 128 bytes.
func isToken(s string) bool {
	for i := range len(s) {
		c := s[i]
		letter := c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9'
		if !letter && !strings.ContainsRune("!#$%&'*+-.^_`|~", rune(c)) {
			return false
		}
	}
	return s != "" && len(s) <= 128
}

// clipText shortens s for an error text.
func clipText(s string) string {
	const most = 64
	if len(s) > most {
		s = s[:most]
	}
	return strings.ToValidUTF8(s, "")
}
