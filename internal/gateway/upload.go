package gateway

import (
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// checkSize enforces the header and body size limits of r's routes. It returns false if it rejected r.
func (x *exchange) checkSize(w http.ResponseWriter, r *http.Request) bool {
	route := target.Strictest(x.routing)
	if n := headerSize(r); n > route.MaxHeader {
		x.Reject(w, r, headerTooLarge(route.MaxHeader))
		return false
	}
	if r.ContentLength > route.MaxBody {
		_ = x.identify(r, r) // only to record who was rejected
		x.Reject(w, r, plugin.BodyTooLarge(route.MaxBody))
		return false
	}
	if r.Body == nil || r.Body == http.NoBody || x.upload != nil { // a readmitted request has its upload
		return true
	}
	u := body.NewUpload(w, r, route)
	x.upload, r.Body = u, u
	return true
}

// addFormGuards returns r's target once the method override in its form, if any, has added its guards
// to those of first. It replaces r.Body, and begins *upload unless r was readmitted.
func addFormGuards(
	w http.ResponseWriter, p *policy.Policy, r *http.Request, first target.Target, upload **body.Upload,
) (target.Target, *problem.Problem) {
	bounds := target.Strictest(first.Routing)
	if r.ContentLength > bounds.MaxBody {
		return first, nil // checkSize rejects it unread
	}
	if *upload == nil {
		*upload = body.NewUpload(w, r, bounds)
		r.Body = *upload
	}
	methods := target.ReadForm(r)
	if len(methods) == 0 {
		return first, nil
	}
	to, rejection := validate(p, r, methods)
	if rejection != nil {
		return to, rejection
	}
	if most := target.Strictest(to.Routing).MaxBody; most < bounds.MaxBody {
		r.Body = (*upload).Restrict(w, r.Body, most)
	}
	return to, nil
}

// headerSize approximates the wire size in bytes.
func headerSize(r *http.Request) int64 {
	n := len(r.Method) + len(r.RequestURI) + len(r.Host)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v) + len(": \r\n")
		}
	}
	return int64(n)
}

// ReadBody implements plugin.Proxy. checkSize has already limited the body.
func (x *exchange) ReadBody(w http.ResponseWriter, r *http.Request, early plugin.EarlyCheck) bool {
	if x.shared.Body != nil { // the request is readmitted
		return true
	}
	x.shared.Body = x.gateway.bodies.NewBuffer(&x.shared.Admission.Attributes)
	if x.upload == nil {
		return true
	}
	ended, err := false, error(nil)
	if r.ContentLength <= earlyCheckThreshold && r.Header.Get("Expect") == "" { // reject before 100 Continue
		ended, err = x.shared.Body.Fill(r.Body, r.ContentLength, earlyCheckThreshold+1)
	}
	if !ended && err == nil {
		if early != nil && x.rejectEarly(w, r, early) {
			return false
		}
		_, err = x.shared.Body.Fill(r.Body, r.ContentLength, math.MaxInt64)
	}
	if err == nil {
		err = r.Body.Close()
	}
	if errors.Is(err, body.ErrNoRoom) {
		x.Reject(w, r, plugin.NoRoom())
		return false
	}
	if err != nil {
		x.rejectBody(w, r, err)
		return false
	}
	return true
}

// rejectUpload prepares for the rejection of r, and returns the upload to drain afterward. u is r's upload
// so far. Both may be nil.
func rejectUpload(w http.ResponseWriter, r *http.Request, u *body.Upload) *body.Upload {
	if u == nil && body.MayNeedDrain(r) {
		u = body.NewUpload(w, r, &policy.Route{ReadTimeout: time.Minute})
	}
	if u != nil {
		u.PrepareRejection(r)
	}
	return u
}

// drain discards the rest of u, which may be nil, once the response is complete.
func drain(w http.ResponseWriter, u *body.Upload) {
	if u != nil {
		u.Drain(len(w.Header()["Content-Length"]) > 0)
	}
}

// streamBody lets several attempts read the body of r, unless it is buffered or empty.
func (x *exchange) streamBody(r *http.Request) {
	if x.upload == nil || r.ContentLength == 0 || r.GetBody != nil {
		return
	}
	var quota *body.Buffer
	if x.backend.route.Retries > 0 {
		quota = x.gateway.bodies.NewBuffer(&x.shared.Admission.Attributes)
	}
	x.replay = body.NewReplay(r, quota)
}

// earlyCheckThreshold is the body size in bytes up to which the early check is skipped.
const earlyCheckThreshold = 128 << 10

// rejectEarly avoids reading a large body if a body-independent limit is exhausted. It reports
// whether it rejected r. It charges nothing: decide checks all limits again later.
func (x *exchange) rejectEarly(w http.ResponseWriter, r *http.Request, early plugin.EarlyCheck) bool {
	v := x.shared.Verdict()
	if x.shared.Admission.ResolveEarly() != nil {
		x.Reject(w, r, x.decide(r))
		return true
	}
	v.Limits = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return !x.canRejectEarly(r, &l, early) })
	x.shared.Reservations.Plan() // checks of unknown cost become reservations
	if x.deniedEarly(r.Context(), early) {
		x.isUnread = true
		x.Reject(w, r, x.newDenial(r))
		return true
	}
	v.Reset()
	x.shared.Reservations.All, x.shared.Reservations.ID = x.shared.Reservations.All[:0], ""
	return false
}

// canRejectEarly reports whether l yields a correct Retry-After knowing only that r costs at least
// 1. Quotas do, because they refill in one step.
func (x *exchange) canRejectEarly(r *http.Request, l *verdict.Limit, early plugin.EarlyCheck) bool {
	b := l.Request.Limit
	costIndependent := plugin.IsQuota(b) || b.Window == bucket.DenyAll
	switch {
	case l.Shadow, l.Scheduled, l.CountsByStatus(), b.Queue > 0, l.Unit == verdict.Money: // the body may name a free model
		return false
	case l.Unit == verdict.Tokens:
		return costIndependent && early.CostsTokens(r, x.shared.Admission.LimitNamed(l.Name))
	case l.Unit == verdict.Bytes:
		return costIndependent
	}
	return true
}

// deniedEarly peeks at the limits, and confirms a denial with a real check.
func (x *exchange) deniedEarly(ctx context.Context, early plugin.EarlyCheck) bool {
	if !x.anyExhausted(ctx) {
		return false
	}
	v := x.shared.Verdict()
	if allowed, err := v.Check(ctx, x.gateway.services.Limiter); !allowed {
		return err == nil && !early.MayWait() // decide will handle the same error, or wait
	}
	// The limit only looked exhausted: tokens have been refunded, or are leased to this node.
	x.shared.Reservations.KeepAlive()
	x.shared.Reservations.ReleaseUnused(ctx, func(*verdict.Limit) int64 { return 0 })
	v.GiveBack(ctx, x.gateway.services.Limiter)
	return false
}

func (x *exchange) anyExhausted(ctx context.Context) bool {
	v := x.shared.Verdict()
	ds, err := verdict.Peek(ctx, x.gateway.services.Limiter, v.Limits)
	if err != nil {
		return false
	}
	for i := range ds {
		if d := &ds[i]; !d.Degraded && (!d.Allowed || d.Remaining < v.Limits[i].Request.Cost) {
			return true
		}
	}
	return false
}
