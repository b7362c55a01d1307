package gateway

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// usagePath is the path at which callers read their own usage.
const usagePath = "/.well-known/noria/usage"

var errNoCaller = errors.New("no credentials were sent; send your API key or token to read your usage")

// usageRoute returns the route whose size and per-IP limits apply to usage requests: the first with
// a per-IP limit, or else the first.
func usageRoute(p *policy.Policy) *policy.Route {
	byAddress := func(l *policy.Limit) bool {
		return l.Unit == policy.Requests && !l.Shadow && slices.Contains(l.KeyParts(), "client.ip")
	}
	return p.Routes[max(slices.IndexFunc(p.Routes, func(r *policy.Route) bool { return slices.ContainsFunc(r.Limits, byAddress) }), 0)]
}

func (x *exchange) serveUsage(w http.ResponseWriter, r *http.Request) {
	if !x.checkSize(w, r) {
		return
	}
	origin := r.Header.Get("Origin")
	isReadable := origin != "" &&
		slices.ContainsFunc(x.rules.Policy.Routes, func(on *policy.Route) bool { return x.gateway.addCORSHeaders(w.Header(), on, origin) })
	if isPreflight(r) {
		writePreflight(w, r) // without CORS headers, browsers treat it as a rejection
		return
	}
	if isReadable {
		w = exposingWriter{w}
	}
	if rejection := x.writeUsage(w, r); rejection != nil {
		x.shared.Log.Reason = rejection.Kind()
		rejection.Write(w, r)
	}
}

func (x *exchange) writeUsage(w http.ResponseWriter, r *http.Request) *problem.Problem {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		return problem.New("bad-method", http.StatusMethodNotAllowed, "Method not allowed", "Use GET")
	}
	c, rejection := x.identifyUsageCaller(w, r)
	if rejection != nil {
		return rejection
	}
	if rejection := x.gateway.usageLimiter.admit(time.Now(), c); rejection != nil {
		return rejection
	}
	usage, err := x.gateway.config.Callers.OwnUsage(r.Context(), c, x.shared.Admission.Attributes.ClientIP)
	if err != nil {
		rejection := problem.Of(err)
		rejection.Detail = "Usage data is temporarily unavailable. Retry shortly"
		return rejection
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(http.StatusOK)
	_ = json.NewEncoder(w).Encode(usage) // the client may be gone
	return nil
}

// identifyUsageCaller applies limits only to requests without valid credentials.
func (x *exchange) identifyUsageCaller(w http.ResponseWriter, r *http.Request) (*policy.Caller, *problem.Problem) {
	q, v := &x.shared.Admission, x.shared.Verdict()
	err := x.identify(r, r)
	if c := x.shared.Caller(); err == nil && !c.Anonymous {
		return c, nil
	}
	if err == nil { // an open route ignores invalid credentials
		_, err = x.rules.Callers.Caller(r)
	}
	q.ResolveUnknown(cmp.Or(err, errNoCaller))
	_, _ = v.Check(r.Context(), x.gateway.services.Limiter) // always denies unknown callers, without an error
	rejection, by := v.Refusal()
	v.Record(rejection, by)
	x.shared.Log.DeniedBy, x.shared.Log.Needed, x.shared.Log.Remains = rejection.DeniedBy, rejection.Needed, rejection.Left
	v.WriteHeaders(w.Header())
	return nil, rejection
}
