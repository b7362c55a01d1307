package bearer

import (
	"context"
	"fmt"
	"net/http"

	"github.com/noriahq/noria/transport"
)

// A Guard protects a server. It admits requests that have a token or a client certificate.
type Guard struct {
	// Tokens are the tokens that are admitted. If Tokens and Admin are nil, no token is admitted.
	Tokens *Tokens

	// Admin are the tokens of operators. They allow everything that Tokens allows. See the function Admin.
	Admin *Tokens

	// Certificates also admits clients whose certificate the server has verified.
	Certificates bool

	// Open reports whether a request is admitted without authentication. Default: nil, none is.
	Open func(*http.Request) bool

	// Basic accepts a token as the password of HTTP Basic too, and asks for it, so that a browser can send one.
	Basic bool

	// Refuse answers a request that is not admitted. err wraps transport.ErrUnauthenticated.
	Refuse func(w http.ResponseWriter, r *http.Request, err error)

	// OnRefused is called for each request or gRPC call that is not admitted, to count it. err wraps
	// transport.ErrUnauthenticated. Default: nil, nothing is called.
	OnRefused func(err error)
}

// refusal returns the error for a request that showed an unknown token, or "" for none. It passes the error to OnRefused.
func (g Guard) refusal(shown string) error {
	err := errBadToken
	if shown == "" {
		err = errNoToken
	}
	if g.OnRefused != nil {
		g.OnRefused(err)
	}
	return err
}

// Errors of requests that are not admitted.
var (
	errNoToken  = fmt.Errorf("%w: no token: want the header Authorization: Bearer TOKEN, or %s: TOKEN", transport.ErrUnauthenticated, Header)
	errBadToken = fmt.Errorf("%w: the token is not known here", transport.ErrUnauthenticated)
)

// Wrap returns a handler that passes admitted requests to next, without the header X-Noria-Token.
func (g Guard) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shown := g.tokenOf(r)
		r.Header.Del(Header)
		if _, ok := g.Admin.Name(shown); ok {
			still := func() bool { _, ok := g.Admin.Name(shown); return ok }
			next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), adminKey{}, still)))
			return
		}
		_, known := g.Tokens.Name(shown)
		certified := g.Certificates && r.TLS != nil && len(r.TLS.VerifiedChains) > 0
		if known || certified || g.Open != nil && g.Open(r) {
			next.ServeHTTP(w, r)
			return
		}
		w.Header().Add("WWW-Authenticate", `Bearer realm="noria"`)
		if g.Basic {
			w.Header().Add("WWW-Authenticate", `Basic realm="noria", charset="UTF-8"`)
		}
		g.Refuse(w, r, g.refusal(shown))
	})
}

// tokenOf returns the token of r, or "" if it has none.
func (g Guard) tokenOf(r *http.Request) string {
	if token := r.Header.Get(Header); token != "" {
		return token
	}
	if token := fromAuthorization(r.Header.Get("Authorization")); token != "" {
		return token
	}
	if g.Basic {
		if _, password, ok := r.BasicAuth(); ok {
			return password
		}
	}
	return ""
}

// adminKey is the key of a context value of type func() bool, which reports whether the request's admin token is
// still valid.
type adminKey struct{}

// Admin reports whether r came through a Guard with one of its Admin tokens, and whether that token is still valid. A
// handler whose answer takes long should call it again.
func Admin(r *http.Request) bool {
	still, ok := r.Context().Value(adminKey{}).(func() bool)
	return ok && still()
}
