package listener

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"slices"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/port/certs"
	"github.com/noriahq/noria/transport/api"
)

// An Access is a route's authorization level. A port with a zero Access fails to open.
type Access int

// The kinds of access.
const (
	Anyone          Access = iota + 1 // after the TLS handshake
	Caller                            // an API token or certificate, if the node has any
	Viewer                            // admin and read-only tokens, or anyone with Guard.OpenToViewers
	Tester                            // Viewer without read-only tokens; for routes that charge buckets and call Guard.SeesKeys
	Operator                          // admins, or anyone unless Guard.NeedsAdmin; for mutating routes
	Admin                             // always requires an admin token
	AdminOrReadOnly                   // Admin, or a read-only token
	Reader                            // per Guard.SeesKeys; for routes that show caller names
	Writer                            // per Guard.MayChange; for routes that change limits or API keys
)

// A Guard holds a port's certificates and tokens, and authorizes requests. Nil fields disable their check.
type Guard struct {
	// Grants are the levels it can enforce. A port that declares any other fails to open.
	Grants []Access

	Pair    *certs.Pair    // the port's certificate
	Clients *certs.Roots   // client CAs
	Tokens  *bearer.Tokens // of callers
	Admins  *bearer.Tokens // also grant Caller

	Browsers      bool // accept tokens by HTTP Basic
	OpenToViewers bool // read-only pages need no token
	NeedsAdmin    bool // raw keys and changes need an admin token, even if Admins is nil
	GuardsCallers bool // the API requires credentials, so local callers may not change limits or API keys

	// Rejections returns the rejection counter for "http" or "grpc". It may be nil.
	Rejections func(protocol string) func(error)
}

func (k *Guard) check(name string, a Access) error {
	if !slices.Contains(k.Grants, a) {
		return fmt.Errorf("route %q declares no access that the lock of its port can enforce", name)
	}
	return nil
}

func (k *Guard) requiresCredentials() bool { return k.Tokens != nil || k.Clients != nil }

func (k *Guard) allowsAnonymous(a Access, r *http.Request) bool {
	switch a {
	case Anyone:
		return true
	case Caller:
		return !k.requiresCredentials()
	case Viewer, Tester:
		return k.OpenToViewers
	case Operator:
		return !k.NeedsAdmin && !isDNSRebinding(r)
	case Reader:
		return k.SeesKeys(r)
	case Writer:
		return k.MayChange(r)
	case Admin, AdminOrReadOnly:
	}
	return false
}

func (k *Guard) bearerGuard(protocol string) bearer.Guard {
	g := bearer.Guard{Tokens: k.Tokens, Admin: k.Admins, Certificates: k.Clients != nil, Basic: k.Browsers, Refuse: writeRejection}
	if k.Rejections != nil {
		g.OnRefused = k.Rejections(protocol)
	}
	return g
}

// require restricts h to requests with access a.
func (k *Guard) require(a Access, h http.Handler) http.Handler {
	if (a == Anyone || a == Caller) && !k.requiresCredentials() {
		return h
	}
	g := k.bearerGuard("http")
	g.Open = func(r *http.Request) bool { return k.allowsAnonymous(a, r) }
	g.Readers = slices.Contains([]Access{Anyone, Viewer, AdminOrReadOnly, Reader}, a)
	if (a == Reader || a == Writer) && k.Admins == nil { // no token would help, so suppress the browser's prompt
		g.Refuse = func(w http.ResponseWriter, r *http.Request, _ error) {
			w.Header().Del("WWW-Authenticate")
			writeRejection(w, r, fmt.Errorf("%w: %s", failure.ErrForbidden, k.WhyNot(r)))
		}
	}
	return g.Wrap(h)
}

// sameOrigin rejects cross-origin browser requests, which would let any web page charge and reset buckets.
func (k *Guard) sameOrigin(a Access, h http.Handler) http.Handler {
	guard := http.NewCrossOriginProtection()
	if !k.Browsers || a == Writer {
		guard.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			writeRejection(w, r, fmt.Errorf("%w: call this API from your backend instead of a browser", failure.ErrForeignPage))
		}))
	}
	return guard.Handler(h)
}

// tlsConfig requires k.Pair.
func (k *Guard) tlsConfig() *tls.Config {
	config := k.Pair.Config()
	k.Clients.Ask(config, k.Tokens == nil)
	return config
}

func writeRejection(w http.ResponseWriter, r *http.Request, err error) { api.WriteProblem(w, r, err) }
