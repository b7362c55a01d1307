package clientip

import (
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
)

// A Fallback is a reason why a request gets a proxy's address as its client's, so that many clients share one limit.
type Fallback uint8

// The fallbacks.
const (
	none         Fallback = iota
	Untrusted             // the peer is an internal address with a forwarding header, and is not trusted
	UntrustedHop          // likewise, but for an entry in the header
	NoHeader              // a trusted proxy has not sent the header
	Unreadable            // it has sent no valid address
	fallbacks             // their number
)

// Warnings report each Fallback once. The zero value is ready, and safe for concurrent use.
type Warnings struct{ reported [fallbacks]atomic.Bool }

// Check returns the cause and the fix for the first request with each Fallback, and otherwise "".
// setting names the list of trusted proxies.
func (w *Warnings) Check(p Proxies, peer netip.Addr, h http.Header, setting string) string {
	a, why := p.resolve(peer, h)
	if why == none || w.reported[why].Load() || w.reported[why].Swap(true) {
		return ""
	}
	return [...]string{
		Untrusted: "a forwarding header came from " + a.String() + ", which is not in " + setting + "; if that is your proxy, add it",
		UntrustedHop: p.Header + " shows a second proxy at " + a.String() + ", which is not in " + setting +
			"; if that is your proxy, add it",
		NoHeader: "the trusted proxy " + a.String() + " sent no " + p.Header +
			"; unless this was a health check, make it send that header, or configure the one that it sends",
		Unreadable: "the trusted proxy " + a.String() + " sent " + p.Header +
			" without a readable address; make it set that header, or configure another one",
	}[why]
}

// isInternal reports whether a cannot come from the internet. Clouds use 100.64.0.0/10 for load
// balancers and pods.
func isInternal(a netip.Addr) bool {
	return a.IsPrivate() || a.IsLoopback() || a.IsLinkLocalUnicast() || netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64}), 10).Contains(a)
}

// TrustsPublicNetwork reports whether a trusted network is so wide that it must include clients,
// who can then choose their address.
func (p Proxies) TrustsPublicNetwork() bool {
	return slices.ContainsFunc(p.networks, func(n netip.Prefix) bool { return n.Bits() <= 7 && !n.Masked().Addr().IsPrivate() })
}

// ReadsList reports whether Header has an entry per hop, and so begins with what the client sent.
func (p Proxies) ReadsList() bool { return p.Header == ForwardedFor || p.Header == forwarded }
