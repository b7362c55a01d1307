// Package admintoken protects the admin handlers that a service mounts on its own mux.
package admintoken

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/port/bearer"
	"github.com/noriahq/noria/internal/problem"
)

// Parse returns text without surrounding white space, and an error if that is not a valid token.
// The error's text follows the name of the setting.
func Parse(text string) (string, error) {
	token := strings.TrimSpace(text)
	if parsed, err := bearer.Parse([]byte("admin " + token)); err != nil || parsed[0].Secret != token {
		return token, fmt.Errorf(`is not valid; expected %d to %d letters, digits and -._~+/= characters, as from "openssl rand -hex 32"`,
			bearer.MinToken, bearer.MaxToken)
	}
	return token, nil
}

// Require passes only requests with token, which Parse has accepted, to next. It also rejects
// cross-origin changes, because browsers add a Basic password to other sites' requests.
func Require(token string, next http.Handler) http.HandlerFunc {
	expected := sha256.Sum256([]byte(token))
	next = http.NewCrossOriginProtection().Handler(next)
	return func(w http.ResponseWriter, r *http.Request) {
		if sent := sha256.Sum256([]byte(tokenOf(r))); subtle.ConstantTimeCompare(sent[:], expected[:]) != 1 {
			w.Header().Add("WWW-Authenticate", `Bearer realm="noria"`)
			w.Header().Add("WWW-Authenticate", `Basic realm="noria", charset="UTF-8"`)
			problem.Of(fmt.Errorf("%w: the token is missing or wrong", failure.ErrUnauthenticated)).Write(w, r)
			return
		}
		next.ServeHTTP(w, r)
	}
}

// tokenOf returns the token that r presents, or "".
func tokenOf(r *http.Request) string {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		_, token, _ = r.BasicAuth()
	}
	return cmp.Or(r.Header.Get(bearer.Header), strings.TrimSpace(token))
}

// Rooted restores the leading slash that http.StripPrefix removes if its prefix ends with one.
func Rooted(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		inner := r.Clone(r.Context())
		inner.URL.Path, inner.URL.RawPath = "/"+strings.TrimPrefix(r.URL.Path, "/"), ""
		next.ServeHTTP(w, inner)
	}
}
