package middleware

import (
	"fmt"
	"log/slog"
	"net/http"

	"golang.org/x/net/http/httpguts"

	"github.com/noriahq/noria/bucket"
)

// A KeyFunc returns the key of a request, such as its user's ID. Requests with equal keys share a bucket, also if the key is
// empty. Errors are handled as those of HTTPLimits. It is called concurrently.
type KeyFunc func(r *http.Request) (string, error)

// Limit returns middleware that applies a limit such as "100/m" to each key; see bucket.ParseLimit. It responds as HTTP does, and
// logs to slog.Default(). It shares its buckets with all limits of the same name, such as a NamedLimiter of a Fleet, which can reset them.
//
// Limit panics if an argument is not valid, so it is meant for constants. For other settings, pass PerKey to HTTP.
func Limit(c Checker, name, limit string, key KeyFunc) func(http.Handler) http.Handler {
	l, err := bucket.ParseLimit(limit)
	switch {
	case err != nil:
		panic(fmt.Errorf("%w: limit %q: %w", ErrConfig, name, err))
	case name == "":
		panic(fmt.Errorf("%w: limit %q has an empty name; use a name such as %q", ErrConfig, limit, "login"))
	case l.Window == bucket.Concurrency:
		panic(fmt.Errorf("%w: %q is a concurrency limit, whose slots must be released: use Fleet.NamedSlots", ErrConfig, limit))
	case key == nil:
		panic(fmt.Errorf("%w: limit %q has no KeyFunc; use ByIP(), ByHeader(name) or your own", ErrConfig, name))
	}
	return must(HTTP(Config{Checker: c, Log: slog.Default()}, PerKey(name, l, key)))
}

// PerKey returns HTTPLimits that charge each request to its key, as One does.
func PerKey(name string, l bucket.Limit, key KeyFunc) HTTPLimits {
	return func(r *http.Request) ([]Met, error) {
		k, err := key(r)
		if err != nil {
			return nil, err
		}
		return []Met{One(name, l, k)}, nil
	}
}

// ByHeader returns a KeyFunc whose key is the first value of a header. Requests without one are limited as by ByIP().
// Clients can invent values, so authenticate the header first, or also limit by address. It panics if name is not a header name.
func ByHeader(name string) KeyFunc { return ByHeaderOr(name, ByIP()) }

// ByHeaderOr is ByHeader with another KeyFunc for requests without the header, such as ByIP with trusted proxies. Its keys get a
// leading newline, which no header can contain, so that a client cannot spend another's tokens by sending that one's address.
func ByHeaderOr(name string, fallback KeyFunc) KeyFunc {
	if !httpguts.ValidHeaderFieldName(name) || fallback == nil {
		panic(fmt.Errorf("%w: header %q: expected a name such as X-Api-Key, and a fallback that is not nil", ErrConfig, name))
	}
	canonical := http.CanonicalHeaderKey(name)
	return func(r *http.Request) (string, error) {
		value := r.Header.Get(canonical)
		if canonical == "Host" { // net/http removes it from the headers
			value = r.Host
		}
		if value != "" {
			return value, nil
		}
		key, err := fallback(r)
		return "\n" + key, err
	}
}

// must returns v, or panics with err.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
