// Package web limits the requests to a service that is written with chi, gin or echo. All three frameworks take the middleware of
// net/http, and so give the same answers as net/http. Package middleware describes the answer to a denied caller.
package web

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/transport/noria"
)

// A Middleware lets requests pass to a handler, or answers them.
type Middleware = func(http.Handler) http.Handler

// Limits returns the middleware of a service. The first result is for most routes. The second is for search routes, which have
// an additional limit.
func Limits(fleet *noria.Fleet) (all, searches Middleware, err error) {
	shop := func(r *http.Request) (string, error) { return r.PathValue("shop"), nil }
	perCaller := noria.Rule{Name: "caller", Limit: "100/s burst 200", Key: caller}
	perShop := noria.Rule{Name: "shop", Limit: "30/m", Key: shop}
	general, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{perCaller}})
	if err != nil {
		return nil, nil, err
	}
	search, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{perCaller, perShop}})
	if err != nil {
		return nil, nil, err
	}
	return general.HTTP, search.HTTP, nil
}

// caller returns the name of the caller that a limit is for. The key has to be verified first. Otherwise a client could
// escape the limit by inventing keys.
func caller(r *http.Request) (string, error) {
	key := r.Header.Get("X-Api-Key")
	if key == "" {
		return "", fmt.Errorf("%w: X-Api-Key is missing", noria.ErrUnauthenticated) // answered with 401
	}
	return key, nil
}
