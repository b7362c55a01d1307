package identity

import (
	"maps"
	"net/http"
	"slices"
	"strings"
)

// minSearchedKeyLen is the shortest key searched for outside credential headers. Shorter ones could
// match ordinary words.
const minSearchedKeyLen = 8

// ConcealQuery strips the gateway's API keys from r's query, Referer, Cookie and
// Sec-WebSocket-Protocol, and from any header that repeats the caller's key. It replaces r.URL and
// r.Header rather than modifying them. Conceal handles credential headers.
func (f *Finder) ConcealQuery(r *http.Request) {
	if f.keys == nil {
		return
	}
	c := keyStripper{f, f.repeatedKeys(r)}
	if r.URL != nil {
		if rest := c.stripQuery(r.URL.RawQuery); len(rest) < len(r.URL.RawQuery) {
			u := *r.URL
			u.RawQuery = rest
			r.URL = &u
		}
	}
	if len(c.copies) > 0 {
		for name := range r.Header { // stripHeader may replace r.Header
			c.stripHeader(r, name)
		}
		return
	}
	c.stripHeader(r, "Referer")
	c.stripHeader(r, "Sec-Websocket-Protocol")
}

// stripHeader copies r.Header on write.
func (c keyStripper) stripHeader(r *http.Request, name string) {
	lines := r.Header[name]
	if !slices.ContainsFunc(lines, func(line string) bool { return len(c.stripLine(name, line)) < len(line) }) {
		return
	}
	var rest []string
	for _, line := range lines {
		if line = c.stripLine(name, line); line != "" {
			rest = append(rest, line)
		}
	}
	r.Header = maps.Clone(r.Header)
	r.Header[name] = rest
	if len(rest) == 0 {
		delete(r.Header, name)
	}
}

// repeatedKeys returns the API keys that r repeats outside its credentials. It hashes only repeated secrets.
func (f *Finder) repeatedKeys(r *http.Request) (all []string) {
	for i := range f.sources {
		s := &f.sources[i]
		if !s.keys {
			continue
		}
		secret, err := s.secret(r)
		if err != nil || len(secret) < minSearchedKeyLen {
			continue
		}
		if (s.parameter != "" || isRepeated(r, s.header, secret)) && f.isGatewayKey(secret) {
			all = append(all, secret)
		}
	}
	return all
}

func isRepeated(r *http.Request, own, secret string) bool {
	if r.URL != nil && containsSecret(r.URL.RawQuery, secret) {
		return true
	}
	for name, lines := range r.Header {
		if name != own && slices.ContainsFunc(lines, func(line string) bool { return containsSecret(line, secret) }) {
			return true
		}
	}
	return false
}

func containsSecret(s, secret string) bool {
	return len(s) >= len(secret) && (strings.Contains(s, secret) || strings.Contains(s, "%") && strings.Contains(unescapeAll(s), secret))
}

// unescapeAll percent-decodes s, keeping invalid escapes.
func unescapeAll(s string) string {
	parts := strings.Split(s, "%")
	for i, part := range parts[1:] {
		if len(part) >= 2 {
			if plain := unescape("%" + part[:2]); len(plain) == 1 {
				parts[i+1] = plain + part[2:]
				continue
			}
		}
		parts[i+1] = "%" + part
	}
	return strings.Join(parts, "")
}

// A keyStripper removes API keys from queries and headers.
type keyStripper struct {
	*Finder
	copies []string // keys to remove wherever they occur
}

func (c keyStripper) hasCopy(s string) bool {
	return slices.ContainsFunc(c.copies, func(secret string) bool { return containsSecret(s, secret) })
}

func (c keyStripper) stripQuery(s string) string {
	if !strings.Contains(s, "=") && len(c.copies) == 0 {
		return s
	}
	return removeParts(s, "&;", func(pair string) bool {
		_, value, ok := strings.Cut(pair, "=")
		return ok && c.isGatewayKey(unescape(value)) || c.hasCopy(pair)
	})
}

// stripLine removes the parts of a header value that contain a key.
func (c keyStripper) stripLine(name, line string) string {
	switch name {
	case "Referer":
		page, query, ok := strings.Cut(line, "?")
		if !ok || c.hasCopy(page) {
			break
		}
		if rest := c.stripQuery(query); rest != "" || query == "" {
			return page + "?" + rest
		}
		return page
	case "Cookie":
		return strings.TrimSpace(removeParts(line, ";", c.hasCopy))
	case "Sec-Websocket-Protocol": // browsers cannot set WebSocket headers, so they send openai-insecure-api-key.KEY
		return strings.TrimSpace(removeParts(line, ",", func(protocol string) bool {
			protocol = strings.TrimSpace(protocol)
			_, key, _ := strings.Cut(protocol, ".")
			return c.isGatewayKey(protocol) || c.isGatewayKey(key) || c.hasCopy(protocol)
		}))
	}
	if c.hasCopy(line) {
		return ""
	}
	return line
}

// removeParts splits s at any of separators, and removes the parts that drop selects.
func removeParts(s, separators string, drop func(part string) bool) string {
	var kept []byte // empty until a part is dropped
	dropped, empty := false, true
	for from := 0; from <= len(s); {
		end := len(s)
		if n := strings.IndexAny(s[from:], separators); n >= 0 {
			end = from + n
		}
		switch {
		case drop(s[from:end]):
			if !dropped {
				dropped, kept = true, append(kept, s[:max(from-1, 0)]...)
			}
		case dropped && empty:
			kept = append(kept, s[from:end]...)
			empty = false
		case dropped:
			kept = append(kept, s[from-1:end]...)
		default:
			empty = false
		}
		from = end + 1
	}
	if !dropped {
		return s
	}
	return string(kept)
}
