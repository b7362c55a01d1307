package middleware

import (
	"context"
	"errors"
	"net/http"

	"github.com/noriahq/noria/transport/api"
)

// HTTPLimits returns the limits of a request. All of them have to allow the request, or it is refused and nothing is
// taken. A request without limits passes. If the error wraps ErrCaller, the answer is 401. If it is temporary, such
// as one with the gRPC status Unavailable, the answer is 503. Any other error is logged, and the answer is 500.
type HTTPLimits func(r *http.Request) ([]Met, error)

// HTTP returns middleware that applies limits. All answers have the headers of api.WriteHeaders. A denied request
// gets 429 and an RFC 9457 problem that names the limit. A request that cannot be decided on gets 503. Config.Refuse
// can write other answers. An error wraps ErrConfig.
func HTTP(c Config, limits HTTPLimits) (func(http.Handler) http.Handler, error) {
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g := &guard{Config: c}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if g.admit(w, r, limits) {
				next.ServeHTTP(w, r)
			}
		})
	}, nil
}

// admit reports whether r may proceed. If not, it has answered r.
func (g *guard) admit(w http.ResponseWriter, r *http.Request, limits HTTPLimits) bool {
	met, err := limits(r)
	if err != nil {
		return g.refuse(w, r, g.unmet(r.Context(), err))
	}
	if len(met) == 0 {
		return true
	}
	v, err := g.decide(r.Context(), met)
	switch {
	case err == nil:
	case r.Context().Err() != nil:
		return g.refuse(w, r, problem{Status: statusClientGone})
	default:
		g.log(r.Context(), err)
		return g.FailOpen || g.refuse(w, r, undecidedProblem(err))
	}
	if v.denied >= 0 {
		p := denialProblem(&v)
		api.WriteHeaders(w.Header(), v.applied)
		return g.refuse(w, r, p)
	}
	err = g.awaitTurn(r.Context(), v.delay)
	switch {
	case errors.Is(err, ErrQueue):
		return g.refuse(w, r, tooLateProblem(v.delay))
	case err != nil:
		return g.refuse(w, r, problem{Status: statusClientGone})
	}
	api.WriteHeaders(w.Header(), v.applied)
	return true
}

// unmet returns the problem of a request for which the HTTPLimits function returned err.
func (g *guard) unmet(ctx context.Context, err error) problem {
	if errors.Is(err, ErrCaller) {
		return problem{Type: problemPrefix + "unauthorized", Title: "The credentials are not valid", Status: http.StatusUnauthorized, Detail: err.Error(), err: err}
	}
	g.log(ctx, err)
	return undecidedProblem(err)
}

// refuse answers r with p, and returns false.
func (g *guard) refuse(w http.ResponseWriter, r *http.Request, p problem) bool {
	if p.Status == statusClientGone {
		w.WriteHeader(p.Status)
		return false
	}
	p.setHeaders(w.Header())
	if g.Refuse != nil {
		g.Refuse(w, r, p.refusal())
		return false
	}
	p.write(w, r)
	return false
}
