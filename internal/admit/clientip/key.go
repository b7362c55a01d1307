package clientip

import (
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"reflect"
)

// A Keyer derives rate limit keys from client addresses. It is safe for concurrent use.
type Keyer struct {
	Proxies Proxies
	Log     *slog.Logger

	warnings Warnings
}

// Key returns the address of r's client, or its IPv6 network. It never fails.
func (k *Keyer) Key(r *http.Request) (string, error) {
	peer := Peer(r.RemoteAddr)
	if !peer.IsValid() {
		if _, isUnix := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr); !isUnix {
			return r.RemoteAddr, nil
		}
		peer = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	if cause := k.warnings.Check(k.Proxies, peer, r.Header, "the trusted proxies of middleware.ByIP"); cause != "" {
		k.Log.WarnContext(r.Context(),
			"all clients behind an untrusted proxy share one rate limit: pass the proxy's network to middleware.ByIP",
			"peer", peer.String(), "header", k.Proxies.Header, "err", cause)
	}
	return k.Proxies.Network(k.Proxies.Addr(peer, r.Header)).String(), nil
}

// IsKey reports whether f is the Key method of some Keyer. The public key type is a plain function,
// and calling f to find out could panic in code that expects an authenticated request.
func IsKey(f func(*http.Request) (string, error)) bool {
	return f != nil && reflect.ValueOf(f).Pointer() == reflect.ValueOf(new(Keyer).Key).Pointer()
}
