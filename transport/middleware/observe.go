package middleware

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/felixge/httpsnoop"

	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// statusWarnings report mistakes in the use of one middleware that counts by status.
type statusWarnings struct {
	unknown     *ratelog.Warner
	log         *slog.Logger
	pageCleared atomic.Bool // was logged
}

// A statusObserver settles an attempt (a request's reservations under limits that count by response
// status) before the handler's final status is sent.
type statusObserver struct {
	attempt  settle.Attempt
	warnings *statusWarnings

	request    *http.Request       // as the handler gets it
	writer     http.ResponseWriter // likewise; it has the same optional interfaces as the original
	isStandard bool                // the original is the server's own writer, where no status means 200
}

// observerKey is the context key of the innermost statusObserver.
type observerKey struct{}

// serve calls next, and settles the attempt however that ends.
func (o *statusObserver) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	ctx, stop := o.attempt.Detach(r.Context())
	defer stop()
	o.isStandard, o.writer = isStandardWriter(ctx, w), httpsnoop.Wrap(w, o.hooks()) //nolint:contextcheck // they use o.request
	o.request = r.WithContext(context.WithValue(ctx, observerKey{}, o))
	defer keepEffects(r, o.request)
	defer func() { // the attempt is still open after a panic, or if the client has left
		if o.hasClientLeft() {
			o.attempt.Abandon(ctx)
		}
		o.attempt.Fail(ctx, http.StatusInternalServerError)
	}()
	next.ServeHTTP(o.writer, o.request)
	switch {
	case !o.attempt.IsOpen(), o.hasClientLeft():
	case o.isStandard:
		o.onStatus(http.StatusOK) //nolint:contextcheck // it uses o.request
	default:
		o.warnings.unknown.Log("request counted because its response status is unknown",
			"the handler wrote nothing to the middleware's ResponseWriter",
			"help", "call WriteHeader in the handler, or apply the middleware to an http.Handler and adapt that to the router")
		o.attempt.Abandon(ctx)
	}
}

// isStandardWriter reports whether w is the server's own writer. A framework may write the status
// past the middleware, or after it has returned. Taking that for 200 would let failed logins clear
// the count.
func isStandardWriter(ctx context.Context, w http.ResponseWriter) bool {
	if outer, ok := ctx.Value(observerKey{}).(*statusObserver); ok && outer.writer == w {
		return outer.isStandard
	}
	switch w.(type) {
	case interface{ Unwrap() http.ResponseWriter }:
		return false
	case interface{ SetWriteDeadline(time.Time) error }: // wrappers leave this to Unwrap
		return ctx.Value(http.ServerContextKey) != nil
	}
	return false
}

func (o *statusObserver) hasClientLeft() bool {
	return errors.Is(o.request.Context().Err(), context.Canceled)
}

func (o *statusObserver) onStatus(status int) {
	switch r := o.request; {
	case !o.attempt.IsOpen():
	case status < http.StatusOK && status != http.StatusSwitchingProtocols: // the final status follows
	case status >= problem.ClientGone && o.hasClientLeft(): // it reports the cancellation, not the result
		o.attempt.Abandon(r.Context())
	default:
		isPage := (r.Method == http.MethodGet || r.Method == http.MethodHead) && len(r.Header["Authorization"]) == 0
		if isPage && o.attempt.Clears(status) && !o.warnings.pageCleared.Swap(true) {
			o.warnings.log.WarnContext(r.Context(),
				"a page view cleared a failure count, so guesses are unlimited: apply the limit only to the request that checks the password",
				"method", r.Method, "path", r.URL.Path)
		}
		o.attempt.Respond(r.Context(), status)
	}
}

// hooks report the status that each method of a ResponseWriter sends. httpsnoop derives those of
// WriteString and FlushError.
func (o *statusObserver) hooks() httpsnoop.Hooks {
	return httpsnoop.Hooks{
		WriteHeader: func(next httpsnoop.WriteHeaderFunc) httpsnoop.WriteHeaderFunc {
			return func(status int) {
				o.onStatus(status)
				next(status)
			}
		},
		Write: func(next httpsnoop.WriteFunc) httpsnoop.WriteFunc {
			return func(p []byte) (int, error) {
				o.onStatus(http.StatusOK)
				return next(p)
			}
		},
		Flush: func(next httpsnoop.FlushFunc) httpsnoop.FlushFunc {
			return func() {
				o.onStatus(http.StatusOK)
				next()
			}
		},
		ReadFrom: func(next httpsnoop.ReadFromFunc) httpsnoop.ReadFromFunc {
			return func(source io.Reader) (int64, error) {
				if o.attempt.IsOpen() { // an empty source sends no status
					return io.Copy(struct{ io.Writer }{o.writer}, source)
				}
				return next(source)
			}
		},
		Hijack: func(next httpsnoop.HijackFunc) httpsnoop.HijackFunc {
			return func() (net.Conn, *bufio.ReadWriter, error) {
				conn, buffer, err := next()
				switch {
				case err != nil:
				case o.request.Header.Get("Upgrade") != "":
					o.onStatus(http.StatusSwitchingProtocols)
				default:
					o.attempt.Abandon(o.request.Context())
				}
				return conn, buffer, err
			}
		},
	}
}

// wildcard matches a wildcard in a route pattern.
var wildcard = regexp.MustCompile(`\{(\w+)`)

// keepEffects applies to r what a handler has done to served, its copy of r. Outer handlers read
// the pattern and the form, and the server removes the temporary files of MultipartForm. It does
// not copy the whole struct, which other goroutines may read.
func keepEffects(r, served *http.Request) {
	if served.Pattern != r.Pattern {
		r.Pattern = served.Pattern
		for _, name := range wildcard.FindAllStringSubmatch(served.Pattern, -1) {
			r.SetPathValue(name[1], served.PathValue(name[1]))
		}
	}
	if r.Form == nil && served.Form != nil {
		r.Form = served.Form
	}
	if r.PostForm == nil && served.PostForm != nil {
		r.PostForm = served.PostForm
	}
	r.Body = served.Body // not every reader is comparable
	keep(&r.MultipartForm, served.MultipartForm)
	keep(&r.Method, served.Method)
	keep(&r.URL, served.URL)
	keep(&r.Host, served.Host)
	keep(&r.RemoteAddr, served.RemoteAddr)
	keep(&r.ContentLength, served.ContentLength)
	keep(&r.Close, served.Close)
}

func keep[T comparable](to *T, value T) {
	if *to != value {
		*to = value
	}
}
