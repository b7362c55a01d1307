package identity

import (
	"net/http"
	"net/textproto"
	"slices"
	"strings"

	"github.com/noriahq/noria/transport/internal/clientip"
)

// Conceal removes from h the headers that the service behind the gateway must not see. h belongs to the forwarded copy of the
// incoming request. Conceal always removes the gateway's API keys. If the incoming request is not from a trusted proxy, it
// also removes the headers in which trusted proxies name the caller and the client's address. Other credentials stay: the
// service may read tokens, and the caller may have keys and logins there.
func (f *Finder) Conceal(in *http.Request, h http.Header) {
	if f.keys != nil {
		for name, lines := range h {
			if !f.mayHaveKey(name) || !slices.ContainsFunc(lines, f.isGatewayKey) {
				continue
			}
			var others []string
			if len(lines) > 1 { // a single line is the key, and needs no second lookup
				others = slices.DeleteFunc(slices.Clone(lines), f.isGatewayKey)
			}
			h[name] = others
			if len(others) == 0 {
				delete(h, name)
			}
		}
	}
	f.concealAliases(h)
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

// concealAliases deletes headers such as X_User if X-User identifies the caller. Applications behind CGI, WSGI and PHP
// cannot tell the two apart.
func (f *Finder) concealAliases(h http.Header) {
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

// mayHaveKey reports whether to search the named header for API keys. The name must be canonical. The search covers the usual
// headers for credentials, even if Caller does not read them.
func (f *Finder) mayHaveKey(name string) bool {
	for _, end := range []string{"ey", "oken", "uthorization"} { // matches Key, Apikey, Token, Authorization and so on
		if strings.HasSuffix(name, end) {
			return true
		}
	}
	return slices.ContainsFunc(f.sources, func(s source) bool { return s.keys && s.header == name })
}

// isGatewayKey reports whether line, the value of a header, is an API key of the gateway, with or without the scheme Bearer.
// A key that has ended counts too.
func (f *Finder) isGatewayKey(line string) bool {
	secret, ok := cutBearer(line)
	if !ok {
		secret = line
	}
	if secret == "" || len(secret) > maxSecret {
		return false
	}
	return f.keys.all().Has(digestOf(secret))
}
