package identity

import (
	"net/http"
	"net/netip"

	"github.com/noriahq/noria/internal/admit/clientip"
)

// ClientIPs returns ClientIP's result and the unmasked address.
func (f *Finder) ClientIPs(r *http.Request) (network, full netip.Addr) {
	full = f.proxies.Addr(clientip.Peer(r.RemoteAddr), r.Header)
	return f.proxies.Network(full), full
}

// WarnUntrusted logs, once per cause, that r is probably attributed to a proxy that is untrusted or
// sent no valid Config.ClientHeader. Call it if limits use the client address.
func (f *Finder) WarnUntrusted(r *http.Request) {
	if cause := f.fallbacks.Check(f.proxies, clientip.Peer(r.RemoteAddr), r.Header, "trusted_proxies"); cause != "" {
		f.logger.Warn("ignored a client address header", "peer", r.RemoteAddr,
			"err", "all clients behind a proxy share its address as client.ip: "+cause)
	}
}
