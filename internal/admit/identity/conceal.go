package identity

import (
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/admit/clientip"
)

// Conceal strips the gateway's API keys from h, the headers of the forwarded request. Unless the
// incoming request is from a trusted proxy, it also strips the identity and client address headers.
// Other credentials are kept for the upstream.
func (f *Finder) Conceal(in *http.Request, h http.Header) {
	if f.keys != nil {
		for name, lines := range h {
			if !f.mayHaveKey(name) || !slices.ContainsFunc(lines, f.isGatewayKey) {
				continue
			}
			var others []string
			if len(lines) > 1 { // a single line needs no second lookup
				others = slices.DeleteFunc(slices.Clone(lines), f.isGatewayKey)
			}
			h[name] = others
			if len(others) == 0 {
				delete(h, name)
			}
		}
	}
	f.stripAliases(h)
	if f.Trusts(in) {
		return
	}
	if f.proxies.Header != clientip.ForwardedFor { // the proxy replaces X-Forwarded-For
		delete(h, f.proxies.Header)
	}
	if f.header == nil {
		return
	}
	for _, name := range []string{f.header.ID, f.header.Tier, f.header.Org} {
		delete(h, name)
	}
}

// stripAliases deletes headers such as X_User, which CGI, WSGI and PHP would confuse with the
// identity header X-User.
func (f *Finder) stripAliases(h http.Header) {
	if f.header == nil {
		return
	}
	known := []string{f.header.ID, f.header.Tier, f.header.Org}
	for name := range h {
		if strings.Contains(name, "_") && slices.Contains(known, textproto.CanonicalMIMEHeaderKey(strings.ReplaceAll(name, "_", "-"))) {
			delete(h, name)
		}
	}
}

// mayHaveKey reports whether a canonical header name is a configured or common credential header.
func (f *Finder) mayHaveKey(name string) bool {
	for _, end := range []string{"ey", "oken", "uthorization"} { // matches Key, Apikey, Token, Authorization and so on
		if strings.HasSuffix(name, end) {
			return true
		}
	}
	return slices.ContainsFunc(f.sources, func(s source) bool { return s.keys && s.header == name })
}

// isGatewayKey reports whether a header value, its bearer token or its Basic password is a gateway
// API key, even an expired or revoked one.
func (f *Finder) isGatewayKey(line string) bool {
	if password, ok := basicPassword(line); ok && f.hasKey(password) {
		return true
	}
	secret, ok := cutBearer(line)
	if !ok {
		secret = line
	}
	return f.hasKey(secret)
}

func (f *Finder) hasKey(secret string) bool {
	return secret != "" && len(secret) <= maxSecret && f.keys.all().Has(digestOf(secret))
}
