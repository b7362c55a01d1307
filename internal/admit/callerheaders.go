package admit

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// This file writes a route's identity_headers, which tell an upstream who called.
//
// An upstream trusts these headers, and may be behind several routes. So every route removes those that
// any route names, in each spelling that a server may confuse with them.

// ReplaceCallerHeaders removes all of p's identity headers from h, and adds those of route that have a value.
// caller may be nil.
func ReplaceCallerHeaders(h http.Header, p *policy.Policy, route *policy.Route, caller *policy.Caller) {
	RemoveCallerHeaders(h, p)
	for name, source := range route.IdentityHeaders {
		if value := valueOf(source, p, caller); value != "" {
			h[name] = []string{value}
		}
	}
}

// RemoveCallerHeaders removes all of p's identity headers from h.
func RemoveCallerHeaders(h http.Header, p *policy.Policy) {
	if len(p.IdentityHeaders) == 0 {
		return
	}
	for name := range h {
		if resemblesAny(name, p.IdentityHeaders) {
			delete(h, name)
		}
	}
}

// FindHeaderAlias returns a name in h that is another spelling of one of p's identity headers, or "".
func FindHeaderAlias(h http.Header, p *policy.Policy) string {
	if len(p.IdentityHeaders) == 0 {
		return ""
	}
	for name := range h {
		if resemblesAny(name, p.IdentityHeaders) && !slices.Contains(p.IdentityHeaders, name) {
			return name
		}
	}
	return ""
}

// resemblesAny ignores case and the kind of punctuation, as CGI, WSGI and PHP do.
func resemblesAny(name string, names []string) bool {
	return slices.ContainsFunc(names, func(other string) bool {
		if len(name) != len(other) {
			return false
		}
		for i := range len(name) {
			if fold(name[i]) != fold(other[i]) {
				return false
			}
		}
		return true
	})
}

func fold(c byte) byte {
	switch {
	case 'A' <= c && c <= 'Z':
		return c + 'a' - 'A'
	case 'a' <= c && c <= 'z', '0' <= c && c <= '9':
		return c
	}
	return '-'
}

// namesakeMark precedes the ID of a token's caller if an API key has the same ID. They may be different people.
const namesakeMark = "~"

func valueOf(source string, p *policy.Policy, c *policy.Caller) string {
	if c == nil {
		c = &policy.Caller{Anonymous: true, Tier: p.Identities.AnonymousTier}
	}
	switch source {
	case "identity.id":
		if c.Namesake {
			return namesakeMark + encode(c.ID)
		}
		return encode(c.ID)
	case "identity.tier":
		return encode(c.Tier)
	case "identity.org":
		return encode(c.Org)
	}
	return encode(c.Attributes[strings.TrimPrefix(source, "identity.attributes.")])
}

// encode percent-encodes what a header cannot carry unchanged, so that different texts stay different.
func encode(text string) string {
	var b strings.Builder
	for i := range len(text) {
		c, isEdge := text[i], i == 0 || i == len(text)-1
		if c < ' ' || c > '~' || c == '%' || c == ' ' && isEdge || c == namesakeMark[0] && i == 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
