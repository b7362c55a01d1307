// Package web limits the requests to a service that is written with chi, gin or echo. All three frameworks take the middleware of
// net/http, and so give the same answers as net/http. Package middleware describes the answer to a denied caller.
package web

import (
	"fmt"
	"net/http"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/middleware"
)

// A Middleware lets requests pass to a handler, or answers them.
type Middleware = func(http.Handler) http.Handler

// Limits returns the middleware of a service. The first result is for most routes. The second is for search routes, which have
// an additional limit. checker is the *noria.Fleet that the service has started.
func Limits(checker middleware.Checker) (all, searches Middleware, err error) {
	perCaller, perShop := bucket.MustParseLimit("100/s burst 200"), bucket.MustParseLimit("30/m")
	config := middleware.Config{Checker: checker}
	all, err = middleware.HTTP(config, func(r *http.Request) ([]middleware.Met, error) {
		name, err := caller(r)
		return []middleware.Met{middleware.One("caller", perCaller, name)}, err
	})
	if err != nil {
		return nil, nil, err
	}
	searches, err = middleware.HTTP(config, func(r *http.Request) ([]middleware.Met, error) {
		name, err := caller(r)
		return []middleware.Met{
			middleware.One("caller", perCaller, name),
			middleware.One("shop", perShop, r.PathValue("shop")),
		}, err
	})
	return all, searches, err
}

// caller returns the name of the caller that a limit is for. The key has to be verified first. Otherwise a client could
// escape the limit by inventing keys.
func caller(r *http.Request) (string, error) {
	key := r.Header.Get("X-Api-Key")
	if key == "" {
		return "", fmt.Errorf("%w: X-Api-Key is missing", middleware.ErrCaller) // answered with 401
	}
	return key, nil
}
