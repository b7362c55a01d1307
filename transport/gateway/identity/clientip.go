package identity

import (
	"net/http"
	"net/netip"

	"github.com/noriahq/noria/transport/internal/clientip"
)

// ClientIPs returns the result of ClientIP, and the same address without the cut to its network.
func (f *Finder) ClientIPs(r *http.Request) (network, full netip.Addr) {
	full = f.proxies.Addr(clientip.Peer(r.RemoteAddr), r.Header)
	return f.proxies.Network(full), full
}

// WarnUntrusted logs, once, that r has Config.ClientHeader and comes from a private address that is not a trusted proxy. Such
// a sender is probably a proxy. Call it if limits use the client's address.
func (f *Finder) WarnUntrusted(r *http.Request) {
	if len(r.Header[f.proxies.Header]) == 0 || f.warnedUntrusted.Load() {
		return
	}
	if f.proxies.IsUnlisted(clientip.Peer(r.RemoteAddr), r.Header) && !f.warnedUntrusted.Swap(true) {
		f.logger.Warn("a request's header with its client's address is ignored", "peer", r.RemoteAddr,
			"err", f.proxies.Header+" came from an address that is not in trusted_proxies, so all clients behind it share that address as client.ip")
	}
}
