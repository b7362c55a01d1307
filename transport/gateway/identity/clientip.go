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

// WarnUntrusted logs, once per cause, that r probably gets a proxy's address as its client's: the proxy is not trusted, or has sent
// no readable Config.ClientHeader. Call it if limits use the client's address.
func (f *Finder) WarnUntrusted(r *http.Request) {
	if cause := f.fallbacks.Check(f.proxies, clientip.Peer(r.RemoteAddr), r.Header, "trusted_proxies"); cause != "" {
		f.logger.Warn("ignored a client address header", "peer", r.RemoteAddr,
			"err", "all clients behind a proxy share its address as client.ip: "+cause)
	}
}
