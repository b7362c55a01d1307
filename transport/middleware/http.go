package middleware

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"

	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
)

// HTTPLimits returns a request's limits, if any, as one Met each. They are charged atomically.
// ErrCaller yields 401, and a temporary error such as gRPC Unavailable yields 503. Other errors are
// logged and yield 500.
type HTTPLimits func(r *http.Request) ([]Met, error)

// HTTP returns middleware that applies limits and sets the rate limit headers. A denied
// request gets 429 with an RFC 9457 problem naming the limit, and one that could not be checked
// gets 503; see Config.Refuse. Errors wrap ErrConfig.
//
// Middleware may be nested. RateLimit then lists all layers, and X-RateLimit headers describe the
// tightest. Layers charge separately, so outer ones count requests that inner ones reject.
func HTTP(c Config, limits HTTPLimits) (func(http.Handler) http.Handler, error) {
	log := cmp.Or(c.Log, slog.Default())
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g := newServerGuard(c)
	g.isHTTP = true
	warnings := &statusWarnings{unknown: ratelog.New(c.Log), log: log}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var a admission
			defer a.slots.release(r.Context())
			switch {
			case !g.admit(w, r, limits, &a):
			case a.attempt.IsOpen():
				(&statusObserver{attempt: a.attempt, warnings: warnings}).serve(w, r, next)
			default:
				next.ServeHTTP(w, r)
			}
		})
	}, nil
}

// admit reports whether r may proceed. If not, it has responded.
func (g *guard) admit(w http.ResponseWriter, r *http.Request, limits HTTPLimits, a *admission) bool {
	rejection, err := g.checkRequest(w.Header(), r, limits, a)
	switch {
	case rejection == nil:
		return true
	case rejection.Status == problem.ClientGone:
		w.WriteHeader(rejection.Status)
	case g.Refuse == nil:
		if !problem.WriteRPC(w, r, rejection) {
			rejection.WriteUnsized(w, r)
		}
	default:
		w.Header().Set("Cache-Control", "no-store")
		rejection.SetHeaders(w.Header())
		g.Refuse(w, r, Refusal{
			Status: rejection.Status, Title: rejection.Title, Detail: rejection.Detail, DeniedBy: rejection.DeniedBy,
			Limit: rejection.Limit, Banned: rejection.Banned,
			Needed: *cmp.Or(rejection.Needed, new(int64)), Left: *cmp.Or(rejection.Left, new(int64)), RetryAfter: rejection.After, Err: err,
		})
	}
	return false
}

// checkRequest returns r's rejection and its cause, or nil. It writes rate limit headers to header.
func (g *guard) checkRequest(header http.Header, r *http.Request, limits HTTPLimits, a *admission) (*problem.Problem, error) {
	applied, limitsErr := limits(r)
	if limitsErr == nil && len(applied) == 0 {
		return nil, nil
	}
	v, limitsErr := g.verdictOf(r.Context(), applied, limitsErr)
	switch {
	case v != nil:
	case errors.Is(limitsErr, ErrCaller):
		return problem.Unauthorized(limitsErr.Error()), limitsErr
	default:
		g.log(r.Context(), limitsErr)
		return undecided(limitsErr), limitsErr
	}
	defer g.release(v)
	rejection, err := g.decideAndReserve(r.Context(), v, a)
	if !g.HideHeaders {
		writeHeaders(header, v)
	}
	if rejection != v.Unknown {
		limitsErr = nil
	}
	return rejection, cmp.Or(err, limitsErr)
}
