// Package clientip finds the address of an HTTP client, also behind trusted proxies.
package clientip

import (
	"net/http"
	"net/netip"
	"net/textproto"
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/keyparts"
)

// maxHops bounds the entries read from a forwarding header.
const maxHops = 32

// These headers are lists to which each proxy adds an entry. Any other header has a single address.
const (
	ForwardedFor = "X-Forwarded-For"
	forwarded    = "Forwarded" // RFC 7239
)

const (
	realIP     = "X-Real-Ip"
	cloudFront = "Cloudfront-Viewer-Address"
)

// Proxies are the trusted proxies, and the header in which they send a client's address.
type Proxies struct {
	networks []netip.Prefix
	Header   string // canonical
	ipv6Bits int    // length of the prefix that counts as one client, for IPv6

	trustsInternal bool // see Claimed
}

// New returns the trusted proxies in networks.
func New(networks []netip.Prefix, header string, bits int) Proxies {
	p := Proxies{Header: textproto.CanonicalMIMEHeaderKey(header), ipv6Bits: bits}
	for _, n := range networks {
		if a := n.Addr(); a.Is4In6() && n.Bits() >= 96 { // addresses are compared in their IPv4 form
			n = netip.PrefixFrom(a.Unmap(), n.Bits()-96)
		}
		p.networks = append(p.networks, n)
	}
	return p
}

// Trusts reports whether a is a trusted proxy.
func (p Proxies) Trusts(a netip.Addr) bool {
	for _, n := range p.networks {
		if n.Contains(a) {
			return true
		}
	}
	return p.trustsInternal && isInternal(a)
}

// Claimed returns the network of the client that h names, if its sender and all internal hops were
// trusted proxies, or the zero Addr. A client that connects directly can claim any address.
func (p Proxies) Claimed(h http.Header) netip.Addr {
	sender := netip.IPv6Loopback()
	p.trustsInternal = true
	for _, p.Header = range []string{p.Header, ForwardedFor, forwarded, realIP} {
		if a, _ := p.resolve(sender, h); a != sender {
			return p.Network(a)
		}
	}
	return netip.Addr{}
}

// Addr returns the client's address for a request from peer.
func (p Proxies) Addr(peer netip.Addr, h http.Header) netip.Addr {
	a, _ := p.resolve(peer, h)
	return keyparts.ClientAddress(a, 128)
}

// resolve returns the client's address. If that is probably a proxy's address instead, it also returns why.
func (p Proxies) resolve(peer netip.Addr, h http.Header) (netip.Addr, Fallback) {
	lines := h[p.Header]
	switch {
	case !p.Trusts(peer):
		if isInternal(peer) && len(lines)+len(h[ForwardedFor])+len(h[realIP])+len(h[forwarded]) > 0 {
			return peer, Untrusted
		}
		return peer, none
	case len(lines) == 0:
		return peer, NoHeader
	case p.Header == ForwardedFor:
		return p.walkHops(peer, lines, parseHop)
	case p.Header == forwarded:
		return p.walkHops(peer, lines, forwardedHop)
	}
	read := parseHop
	if p.Header == cloudFront {
		read = cloudFrontHop
	}
	if a := read(strings.Trim(lines[0], " \t")); a.IsValid() && len(lines) == 1 { // if there are two lines, the client may have sent one
		return a, none
	}
	return peer, Unreadable
}

// walkHops returns the first untrusted address, going from peer backward through the entries in
// lines. read returns the zero Addr for an entry without one.
func (p Proxies) walkHops(peer netip.Addr, lines []string, read func(entry string) netip.Addr) (netip.Addr, Fallback) {
	looked := 0
	for _, line := range slices.Backward(lines) {
		for rest, more := line, true; more; looked++ {
			if isTrusted := p.Trusts(peer); !isTrusted && isInternal(peer) {
				return peer, UntrustedHop
			} else if !isTrusted || looked == maxHops {
				return peer, none
			}
			var entry string
			rest, entry, more = cutLast(rest, ',')
			a := read(strings.Trim(entry, " \t"))
			if !a.IsValid() {
				return peer, Unreadable
			}
			peer = a
		}
	}
	return peer, none
}

// cloudFrontHop parses ADDRESS:PORT, in which an IPv6 address need not have brackets.
func cloudFrontHop(s string) netip.Addr {
	if colon := strings.LastIndexByte(s, ':'); colon > 0 && isPort(s[colon:]) {
		if a := parseHop(s[:colon]); a.IsValid() {
			return a
		}
	}
	return parseHop(s)
}

// forwardedHop parses an entry such as for=192.0.2.1;proto=https or For="[2001:db8::1]:4711". It
// returns the zero Addr if "for" is missing, repeated or obfuscated.
func forwardedHop(entry string) (a netip.Addr) {
	for rest, more := entry, true; more; {
		var pair string
		rest, pair, more = cutLast(rest, ';')
		name, value, _ := strings.Cut(strings.Trim(pair, " \t"), "=")
		if !strings.EqualFold(name, "for") {
			continue
		}
		if a.IsValid() {
			return netip.Addr{}
		}
		if len(value) > 1 && value[0] == '"' && value[len(value)-1] == '"' {
			value = value[1 : len(value)-1]
		}
		if a = parseHop(value); !a.IsValid() {
			return netip.Addr{}
		}
	}
	return a
}

// cutLast cuts s at the last unquoted separator. It reads from the end, which a trusted proxy
// wrote, so a client's unclosed quote has no effect. Nor has a separator in the Host, which proxies
// quote.
func cutLast(s string, separator byte) (before, after string, found bool) {
	quoted := false
	for i := len(s) - 1; i >= 0; i-- {
		switch {
		case s[i] == '"':
			escapes := len(s[:i]) - len(strings.TrimRight(s[:i], `\`))
			quoted = quoted != (escapes%2 == 0)
		case s[i] == separator && !quoted:
			return s[:i], s[i+1:], true
		}
	}
	return "", s, false
}

// Network truncates an address to the network that counts as one client.
func (p Proxies) Network(a netip.Addr) netip.Addr { return keyparts.ClientAddress(a, p.ipv6Bits) }

// Peer parses a request's RemoteAddr. It returns the zero Addr for non-IP peers, such as Unix sockets.
func Peer(remote string) netip.Addr {
	return parseHop(remote)
}

// parseHop parses an IP address with optional brackets and port, or returns the zero Addr. It drops
// the zone, which is local to one host.
func parseHop(s string) netip.Addr {
	const most = 64 // longer than any address with a port
	if len(s) > most {
		return netip.Addr{}
	}
	host := s
	if inner, ok := strings.CutPrefix(s, "["); ok {
		var after string
		if host, after, ok = strings.Cut(inner, "]"); !ok || !strings.Contains(host, ":") || after != "" && !isPort(after) {
			return netip.Addr{}
		}
	} else if colon := strings.IndexByte(s, ':'); colon >= 0 && strings.IndexByte(s[colon+1:], ':') < 0 {
		host = s[:colon]
		if !isPort(s[colon:]) {
			return netip.Addr{}
		}
	}
	a, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Addr{}
	}
	return a.WithZone("").Unmap()
}

// isPort reports whether s is a colon followed by a port.
func isPort(s string) bool {
	if len(s) < 2 || len(s) > 6 || s[0] != ':' {
		return false
	}
	for _, c := range []byte(s[1:]) {
		if c < '0' || c > '9' {
			return false
		}
	}
	return true
}
