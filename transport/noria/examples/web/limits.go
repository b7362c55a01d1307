// Package web rate-limits a chi, gin or echo service. All three use net/http middleware, and so
// send the responses that package middleware describes.
package web

import (
	"fmt"
	"net/http"
	"net/url"

	"github.com/noriahq/noria/transport/noria"
)

// A Middleware passes or rejects requests.
type Middleware = func(http.Handler) http.Handler

// Limits returns middleware for most routes, and for search routes with an extra limit.
func Limits(fleet *noria.Fleet) (all, searches Middleware, err error) {
	// This stops a client that invents API keys. Behind proxies, pass their networks to ByIP.
	perAddress := noria.Rule{Name: "address", Limit: "500/s", Key: noria.ByIP()}
	perCaller := noria.Rule{Name: "caller", Limit: "100/s burst 200", Key: caller}
	perShop := noria.Rule{Name: "shop", Limit: "30/m", Key: shop}
	general, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{perAddress, perCaller}})
	if err != nil {
		return nil, nil, err
	}
	search, err := fleet.NewMiddleware(noria.MiddlewareConfig{Rules: []noria.Rule{perAddress, perCaller, perShop}})
	if err != nil {
		return nil, nil, err
	}
	return general.HTTP, search.HTTP, nil
}

// shop returns the decoded parameter. chi and echo may leave it escaped, which would give "%37" and
// "7" separate buckets.
func shop(r *http.Request) (string, error) {
	name := r.PathValue("shop")
	if decoded, err := url.PathUnescape(name); err == nil {
		return decoded, nil
	}
	return name, nil
}

// caller returns the hash of the API key, because bucket keys reach peers, state files and the console.
func caller(r *http.Request) (string, error) {
	key := r.Header.Get("X-Api-Key")
	if key == "" {
		return "", fmt.Errorf("%w: X-Api-Key is missing", noria.ErrUnauthenticated) // 401
	}
	return noria.HashValue(key), nil
}
