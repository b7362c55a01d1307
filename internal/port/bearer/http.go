package bearer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/noriahq/noria/internal/failure"
)

// A Guard protects a server. It admits requests that have a token or a client certificate.
type Guard struct {
	// Tokens are the tokens that are admitted. If Tokens and Admin are nil, no token is admitted.
	Tokens *Tokens

	// Admin are operator tokens, which allow everything that Tokens does. See the function Admin.
	Admin *Tokens

	// Readers also admits read-only Admin tokens over HTTP. See Operator.
	Readers bool

	// Certificates also admits clients whose certificate the server has verified.
	Certificates bool

	// Open, if not nil, reports whether a request needs no authentication. For read-only Admin
	// tokens, Readers decides instead.
	Open func(*http.Request) bool

	// Basic also accepts a token as an HTTP Basic password, and challenges browsers for it.
	Basic bool

	// Refuse responds to a rejected request. err wraps failure.ErrUnauthenticated, or
	// failure.ErrForbidden for a read-only token.
	Refuse func(w http.ResponseWriter, r *http.Request, err error)

	// OnRefused, if not nil, is called for each rejected request or gRPC call. err is as for Refuse.
	OnRefused func(err error)
}

// reject returns the error for a missing or unacceptable token, and passes it to OnRefused.
func (g Guard) reject(presented string) error {
	err := errBadToken
	switch {
	case presented == "":
		err = errNoToken
	case g.Admin.find(presented) != nil, g.Tokens.find(presented) != nil:
		err = errReadOnly
	}
	if g.OnRefused != nil {
		g.OnRefused(err)
	}
	return err
}

var (
	errNoToken = fmt.Errorf("%w: no token: send the header Authorization: Bearer TOKEN, or %s: TOKEN",
		failure.ErrUnauthenticated, Header)
	errBadToken = fmt.Errorf("%w: unknown token", failure.ErrUnauthenticated)
	errReadOnly = fmt.Errorf("%w: the token is read-only: use one that is not marked %s in the token file",
		failure.ErrForbidden, readOnly)
)

// Wrap returns a handler that passes admitted requests to next, without the header X-Noria-Token.
func (g Guard) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		presented := g.tokenOf(r)
		r.Header.Del(Header)
		admin := g.Admin.find(presented)
		if admin != nil && (!admin.ReadOnly || g.Readers) {
			current := func() *Token { return g.Admin.find(presented) }
			next.ServeHTTP(w, r.WithContext(context.WithValue(WithSentToken(r.Context(), new(presented)), adminKey{}, current)))
			return
		}
		_, known := g.Tokens.Name(presented)
		if known {
			r = r.WithContext(WithSentToken(r.Context(), new(presented)))
		}
		certified := g.Certificates && r.TLS != nil && len(r.TLS.VerifiedChains) > 0
		if known || certified || admin == nil && g.Open != nil && g.Open(r) {
			next.ServeHTTP(w, r)
			return
		}
		err := g.reject(presented)
		if errors.Is(err, failure.ErrUnauthenticated) {
			w.Header().Add("WWW-Authenticate", `Bearer realm="noria"`)
			if g.Basic {
				w.Header().Add("WWW-Authenticate", `Basic realm="noria", charset="UTF-8"`)
			}
		}
		g.Refuse(w, r, err)
	})
}

// Sender returns the token name of ctx's HTTP, gRPC or Redis request, and whether it is in g.Admin.
// The name is "" without a valid token.
func (g Guard) Sender(ctx context.Context) (name string, isAdmin bool) {
	presented := cmp.Or(SentToken(ctx), fromMetadata(ctx))
	if name, isAdmin = g.Admin.Name(presented); !isAdmin {
		name, _ = g.Tokens.Name(presented)
	}
	return name, isAdmin
}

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

// adminKey is the context key of a func() *Token that returns the admin token's current entry, or nil.
type adminKey struct{}

// Admin reports whether r passed a Guard with an Admin token that is still valid and not read-only.
// Long-running handlers should call it again.
func Admin(r *http.Request) bool {
	_, isReadOnly, ok := Operator(r)
	return ok && !isReadOnly
}

// Operator returns the name of r's Admin token and whether it is read-only. ok is false if r had
// none or it has been removed.
func Operator(r *http.Request) (name string, isReadOnly, ok bool) {
	if current, has := r.Context().Value(adminKey{}).(func() *Token); has {
		if t := current(); t != nil {
			return t.Name, t.ReadOnly, true
		}
	}
	return "", false, false
}
