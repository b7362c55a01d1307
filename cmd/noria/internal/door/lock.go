package door

import (
	"crypto/tls"
	"fmt"
	"net/http"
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
	Viewer                     // admins, also with a token for reading only, or all callers if Lock.OpenToViewers is set
	Tester                     // as Viewer, but no token for reading only; for a route that takes tokens, and asks Lock.SeesKeys itself
	Operator                   // admins, or all callers unless Lock.NeedsAdmin is set; for routes that change something
	Admin                      // callers with an admin's token, whatever the settings are
	Staff                      // as Admin, but also with a token for reading only
	Reader                     // callers that Lock.SeesKeys allows; for routes that show the names of callers
	Changer                    // callers that Lock.MayChange allows; for routes that change limits or API keys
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
	GuardsCallers bool // the node's API wants credentials, so being on this machine gives no right to change limits or API keys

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
	case Viewer, Tester:
		return k.OpenToViewers
	case Operator:
		return !k.NeedsAdmin && !misled(r)
	case Reader:
		return k.SeesKeys(r)
	case Changer:
		return k.MayChange(r)
	case Admin, Staff:
	}
	return false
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
	g.Readers = slices.Contains([]Access{Anyone, Viewer, Staff, Reader}, a)
	if (a == Reader || a == Changer) && k.Admins == nil { // no token can help, so a browser must not ask for one
		g.Refuse = func(w http.ResponseWriter, r *http.Request, _ error) {
			w.Header().Del("WWW-Authenticate")
			refuse(w, r, fmt.Errorf("%w: %s", transport.ErrForbidden, k.WhyNot(r)))
		}
	}
	return g.Wrap(h)
}

// ownPages refuses requests that browsers send to h for pages of other sites. Without it, any page that is open in a
// browser near the node could take tokens and reset buckets.
func (k *Lock) ownPages(a Access, h http.Handler) http.Handler {
	guard := http.NewCrossOriginProtection()
	if !k.Browsers || a == Changer {
		guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			refuse(w, r, fmt.Errorf("%w: call this API from your backend instead of a browser", transport.ErrForeignPage))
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

// refuse answers a request that a guard has refused.
func refuse(w http.ResponseWriter, r *http.Request, err error) { api.WriteProblem(w, r, err) }
