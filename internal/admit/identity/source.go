package identity

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"net/url"
	"strings"

	"github.com/noriahq/noria/internal/admit/apikey"
	"github.com/noriahq/noria/internal/policy"
)

const (
	maxSecret = 256 << 10 // bytes

	maxName       = apikey.MaxText // bytes of a caller's id, tier or org
	maxAttributes = apikey.MaxAttributes
)

// A source is a header or URL parameter that may carry an API key or token.
type source struct {
	header    string // canonical; "" for a parameter
	parameter string // "" for a header
	bearer    bool   // requires a scheme: Bearer, or Basic for a key
	keys      bool
	tokens    bool
}

// sourcesOf returns ordered, deduplicated sources.
func sourcesOf(ids policy.Identities) ([]source, error) {
	var (
		all  []source
		errs []error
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
			all, errs = addSource(all, is), append(errs, err)
		}
	}
	if j := ids.JWT; j != nil {
		is, err := newSource(cmp.Or(j.Header, authorization))
		is.tokens = true
		all, errs = addSource(all, is), append(errs, err)
	}
	return all, errors.Join(errs...)
}

const authorization = "Authorization"

// newSource treats a name with a leading ? as a parameter.
func newSource(name string) (source, error) {
	if parameter, ok := strings.CutPrefix(name, "?"); ok && parameter != "" {
		return source{parameter: parameter}, nil
	}
	if !isHeaderName(name) {
		return source{}, fmt.Errorf("%q is not a valid header name", clipText(name))
	}
	header := textproto.CanonicalMIMEHeaderKey(name)
	return source{header: header, bearer: header == authorization || header == "Proxy-Authorization"}, nil
}

// addSource merges sources of the same name.
func addSource(all []source, one source) []source {
	for i := range all {
		if s := &all[i]; s.header == one.header && s.parameter == one.parameter {
			s.keys, s.tokens = s.keys || one.keys, s.tokens || one.tokens
			return all
		}
	}
	return append(all, one)
}

// secret returns "" if r has none.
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
		return "", errDuplicate
	}
	secret := lines[0]
	if s.bearer {
		var ok bool
		if secret, ok = cutBearer(lines[0]); !ok && s.keys {
			secret, ok = basicPassword(lines[0])
		}
		if !ok {
			return "", errScheme
		}
	}
	switch {
	case secret == "":
		return "", errEmpty
	case len(secret) > maxSecret:
		return "", errTooLong
	}
	return secret, nil
}

// mayHaveToken reports whether the secret that r has in s may be a token. A Basic password is only
// ever an API key.
func (s *source) mayHaveToken(r *http.Request) bool {
	if !s.tokens || !s.bearer {
		return s.tokens
	}
	_, ok := cutBearer(r.Header[s.header][0])
	return ok
}

// parameterOf returns the first value, or "" if it is absent or too long.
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

// unescape returns s unchanged if it is invalid.
func unescape(s string) string {
	if plain, err := url.QueryUnescape(s); err == nil {
		return plain
	}
	return s
}

func cutBearer(line string) (string, bool) { return cutScheme(line, "Bearer") }

// basicPassword returns the password of Basic credentials (RFC 7617).
func basicPassword(line string) (string, bool) {
	encoded, ok := cutScheme(line, "Basic")
	if !ok {
		return "", false
	}
	login, err := base64.StdEncoding.DecodeString(encoded)
	_, password, ok := strings.Cut(string(login), ":")
	return password, ok && err == nil
}

func cutScheme(line, scheme string) (string, bool) {
	if len(line) < len(scheme) || !strings.EqualFold(line[:len(scheme)], scheme) {
		return "", false
	}
	rest := line[len(scheme):]
	secret := strings.TrimLeft(rest, " ")
	return strings.TrimRight(secret, " \t"), len(secret) < len(rest) || rest == ""
}

func looksLikeJWT(s string) bool { return strings.Count(s, ".") == 2 }

func canonicalHeaders(h policy.TrustedHeader) (*policy.TrustedHeader, error) {
	if !isHeaderName(h.ID) {
		return nil, fmt.Errorf("the trusted ID header is %q, expected a header name", clipText(h.ID))
	}
	for _, name := range []*string{&h.ID, &h.Tier, &h.Org} {
		if *name != "" && !isHeaderName(*name) {
			return nil, fmt.Errorf("%q is not a valid header name", clipText(*name))
		}
		*name = textproto.CanonicalMIMEHeaderKey(*name)
	}
	return &h, nil
}

// callerFromHeader returns nil if the proxy names no caller.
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
			return nil, errProxyIdentity // a second line may be the client's
		}
		*part.to = lines[0]
	}
	if c.ID == "" {
		return nil, nil //nolint:nilnil // no caller is not an error
	}
	return &c, nil
}

// isName validates an ID, tier or organization. Empty means none.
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

// isHeaderName follows RFC 9110, section 5.1.
func isHeaderName(s string) bool {
	for i := range len(s) {
		c := s[i]
		letter := c|0x20 >= 'a' && c|0x20 <= 'z' || c >= '0' && c <= '9'
		if !letter && !strings.ContainsRune("!#$%&'*+-.^_`|~", rune(c)) {
			return false
		}
	}
	return s != "" && len(s) <= 128
}

func clipText(s string) string {
	const most = 64
	if len(s) > most {
		s = s[:most]
	}
	return strings.ToValidUTF8(s, "")
}
