package door

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/bearer"
	"github.com/noriahq/noria/transport/certs"
)

// An Access names the callers that a route serves. The zero value is invalid: a port with such a route does not open.
type Access int

// The kinds of access.
const (
	Anyone   Access = iota + 1 // all callers that pass the TLS handshake
	Caller                     // callers with a token or a certificate of the API, if the node has any
	Viewer                     // admins, or all callers if Lock.OpenToViewers is set
	Operator                   // admins, or all callers unless Lock.NeedsAdmin is set; for routes that change something
	Admin                      // callers with an admin's token, whatever the settings are
)

// A Lock has the certificates and tokens of a port, and decides who has which Access. A nil field protects nothing.
type Lock struct {
	// Grants are the kinds of access that the lock can enforce. A port does not open if a route declares another one.
	Grants []Access

	Pair    *certs.Pair    // the port's certificate
	Clients *certs.Roots   // the CAs of clients' certificates
	Tokens  *bearer.Tokens // of callers
	Admins  *bearer.Tokens // of admins; they also grant the access Caller

	Browsers      bool // people open the port in a browser, which sends a token by HTTP Basic
	OpenToViewers bool // pages that only show something need no token
	NeedsAdmin    bool // raw keys and changes need an admin's token, even if Admins is nil

	// Refusals returns the counter of refused requests for the protocol "http" or "grpc". It may be nil.
	Refusals func(protocol string) func(error)
}

// check returns an error if k cannot enforce the access that is declared for the named route.
func (k *Lock) check(name string, a Access) error {
	if !slices.Contains(k.Grants, a) {
		return fmt.Errorf("route %q declares no access that the lock of its port can enforce", name)
	}
	return nil
}

// knowsCallers reports whether callers have to show a token or a certificate.
func (k *Lock) knowsCallers() bool { return k.Tokens != nil || k.Clients != nil }

// admitsStranger reports whether r, which has no valid credentials, has the access a.
func (k *Lock) admitsStranger(a Access, r *http.Request) bool {
	switch a {
	case Anyone:
		return true
	case Caller:
		return !k.knowsCallers()
	case Viewer:
		return k.OpenToViewers
	case Operator:
		return !k.NeedsAdmin && !misled(r)
	case Admin:
	}
	return false
}

// SeesKeys reports whether the caller may see keys and take their tokens. Any caller with an admin's token is allowed. Unless
// NeedsAdmin is set, so is any caller on this machine.
func (k *Lock) SeesKeys(r *http.Request) bool {
	if k.NeedsAdmin {
		return bearer.Admin(r)
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && from.Addr().Unmap().IsLoopback() && isHere(r.Host)
}

// guard returns the guard that compares the credentials of requests of the protocol with k.
func (k *Lock) guard(protocol string) bearer.Guard {
	g := bearer.Guard{Tokens: k.Tokens, Admin: k.Admins, Certificates: k.Clients != nil, Basic: k.Browsers, Refuse: refuse}
	if k.Refusals != nil {
		g.OnRefused = k.Refusals(protocol)
	}
	return g
}

// require returns a handler that passes only the requests with the access a to h.
func (k *Lock) require(a Access, h http.Handler) http.Handler {
	if (a == Anyone || a == Caller) && !k.knowsCallers() {
		return h
	}
	g := k.guard("http")
	g.Open = func(r *http.Request) bool { return k.admitsStranger(a, r) }
	return g.Wrap(h)
}

// ownPages refuses requests that browsers send to h for pages of other sites. Without it, any page that is open in a
// browser near the node could take tokens and reset buckets.
func (k *Lock) ownPages(h http.Handler) http.Handler {
	guard := http.NewCrossOriginProtection()
	if !k.Browsers {
		guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			refuse(w, r, fmt.Errorf("%w: want callers that are no browser, or a server of the page's that asks for it", transport.ErrForeignPage))
		}))
	}
	return guard.Handler(h)
}

// tlsConfig returns the port's TLS configuration. k.Pair must not be nil.
func (k *Lock) tlsConfig() *tls.Config {
	config := k.Pair.Config()
	k.Clients.Ask(config, k.Tokens == nil)
	return config
}

// misled reports whether r comes from this machine but names another host, as a request does after DNS rebinding.
func misled(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err != nil || from.Addr().Unmap().IsLoopback() && !isHere(r.Host)
}

// isHere reports whether host is a loopback address or localhost. Other names are not accepted, because a web page
// can make a browser resolve its own name to this machine (DNS rebinding).
func isHere(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// refuse answers a request that a guard has refused.
func refuse(w http.ResponseWriter, r *http.Request, err error) { api.WriteProblem(w, r, err) }
