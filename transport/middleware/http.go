package middleware

import (
	"cmp"
	"errors"
	"log/slog"
	"net/http"

	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/ratelog"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// HTTPLimits returns the limits of a request. All of them have to allow the request, or it is refused and nothing is
// taken. A request without limits passes. If the error wraps ErrCaller, the answer is 401. If it is temporary, such
// as one with the gRPC status Unavailable, the answer is 503. Any other error is logged, and the answer is 500.
type HTTPLimits func(r *http.Request) ([]Met, error)

// HTTP returns middleware that applies limits. All answers have the headers of api.WriteHeaders. A denied request
// gets 429 and an RFC 9457 problem that names the limit. A request that cannot be decided on gets 503. Config.Refuse
// can write other answers. An error wraps ErrConfig.
//
// Middleware may be nested. RateLimit then lists the limits of all layers, and the X-RateLimit headers describe the tightest.
// Layers charge separately: a request that an inner one rejects has counted in the outer ones.
func HTTP(c Config, limits HTTPLimits) (func(http.Handler) http.Handler, error) {
	log := cmp.Or(c.Log, slog.Default())
	c, err := c.withDefaults(limits == nil)
	if err != nil {
		return nil, err
	}
	g, warn := &guard{Config: c}, ratelog.New(c.Log)
	warnings := &statusWarnings{unknown: warn, log: log}
	if l, ok := c.Checker.(settle.Limiter); ok {
		g.settler = settle.NewOnDemand(l, warn)
	}
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var attempt settle.Attempt
			switch {
			case !g.admit(w, r, limits, &attempt):
			case attempt.IsOpen():
				(&statusObserver{attempt: attempt, warnings: warnings}).serve(w, r, next)
			default:
				next.ServeHTTP(w, r)
			}
		})
	}, nil
}

// admit reports whether r may proceed. If not, it has answered r.
func (g *guard) admit(w http.ResponseWriter, r *http.Request, limits HTTPLimits, attempt *settle.Attempt) bool {
	refusal, err := g.judge(w.Header(), r, limits, attempt)
	switch {
	case refusal == nil:
		return true
	case refusal.Status == problem.ClientGone:
		w.WriteHeader(refusal.Status)
	case g.Refuse == nil:
		refusal.WriteUnsized(w, r)
	default:
		w.Header().Set("Cache-Control", "no-store")
		refusal.SetHeaders(w.Header())
		g.Refuse(w, r, Refusal{
			Status: refusal.Status, Title: refusal.Title, Detail: refusal.Detail, DeniedBy: refusal.DeniedBy, Limit: refusal.Limit, Banned: refusal.Banned,
			Needed: *cmp.Or(refusal.Needed, new(int64)), Left: *cmp.Or(refusal.Left, new(int64)), RetryAfter: refusal.After, Err: err,
		})
	}
	return false
}

// judge returns the refusal of r with the error that caused it, or nil if r may proceed. It sets the headers about r's limits in answer.
func (g *guard) judge(answer http.Header, r *http.Request, limits HTTPLimits, attempt *settle.Attempt) (refusal *problem.Problem, err error) {
	met, unmet := limits(r)
	if unmet == nil && len(met) == 0 {
		return nil, nil
	}
	if unmet == nil {
		unmet = g.checkCounting(met)
	}
	var v *verdict.Verdict
	switch unknown, isUnknown := errors.AsType[*verdict.UnknownCaller](unmet); {
	case unmet == nil:
		v = g.newVerdict(met)
		defer g.release(v)
	case isUnknown:
		if v = &unknown.Verdict; v.Unknown.Status >= http.StatusInternalServerError {
			g.log(r.Context(), unmet)
		}
	case errors.Is(unmet, ErrCaller):
		return problem.Unauthorized(unmet.Error()), unmet
	default:
		g.log(r.Context(), unmet)
		return undecided(unmet), unmet
	}
	if v.CountsByStatus() {
		refusal, err = g.decideAttempt(r.Context(), v, attempt)
	} else {
		refusal, err = g.decide(r.Context(), v)
	}
	if !g.HideHeaders {
		writeHeaders(answer, v)
	}
	if refusal != v.Unknown {
		unmet = nil
	}
	return refusal, cmp.Or(err, unmet)
}
