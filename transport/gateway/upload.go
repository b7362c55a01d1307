package gateway

import (
	"context"
	"errors"
	"math"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/internal/body"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// checkSize applies the route's limits to the size of r's header and body. It reports whether r may go on. If not, it has
// answered r.
func (x *exchange) checkSize(w http.ResponseWriter, r *http.Request) bool {
	route := x.site.route
	if n := headerSize(r); n > route.MaxHeader {
		x.Refuse(w, r, headerTooLarge(route.MaxHeader))
		return false
	}
	if r.ContentLength > route.MaxBody {
		_ = x.shared.Admission.Identify(x.rules.Version, route, x.rules.AttributesOf(route, r), r) // only to record who was rejected
		x.Refuse(w, r, plugin.BodyTooLarge(route.MaxBody))
		return false
	}
	if r.Body == nil || r.Body == http.NoBody {
		return true
	}
	u := body.NewUpload(w, r, route)
	x.upload, r.Body = u, u
	return true
}

// headerSize returns the approximate size of r's header on the wire, in bytes.
func headerSize(r *http.Request) int64 {
	n := len(r.Method) + len(r.RequestURI) + len(r.Host)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v) + len(": \r\n")
		}
	}
	return int64(n)
}

// ReadBody reads the whole body of r, which checkSize has limited, into x.shared.Body. It reports whether r may go on. If
// not, it has answered r.
func (x *exchange) ReadBody(w http.ResponseWriter, r *http.Request, early plugin.EarlyCheck) bool {
	x.shared.Body = x.gateway.bodies.NewBuffer(&x.shared.Admission.Attributes)
	if x.upload == nil {
		return true
	}
	ended, err := false, error(nil)
	if r.ContentLength <= readFirst && r.Header.Get("Expect") == "" { // any refusal should come before 100 Continue
		ended, err = x.shared.Body.Fill(r.Body, r.ContentLength, readFirst+1)
	}
	if !ended && err == nil {
		if early != nil && x.refuseEarly(w, r, early) {
			return false
		}
		_, err = x.shared.Body.Fill(r.Body, r.ContentLength, math.MaxInt64)
	}
	if err == nil {
		err = r.Body.Close()
	}
	if errors.Is(err, body.ErrNoRoom) {
		x.refuseUnread(w, r, plugin.NoRoom())
		return false
	}
	if err != nil {
		x.refuseBody(w, r, err)
		return false
	}
	return true
}

// refuseUnread answers r with f while the client may still be sending the body. Some clients read the answer only after
// they have sent everything, so Drain reads the rest of the body. If the gateway closed the connection, these clients
// would see a network error and send the body again.
func (x *exchange) refuseUnread(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	asks := r.Header.Get("Expect") != "" && x.upload.BytesRead() == 0 // a client that waits for 100 Continue sends nothing
	if r.ProtoMajor >= 2 || asks {
		x.Refuse(w, r, f)
		return
	}
	x.upload.AllowDuplex()
	x.Refuse(w, r, f)
	_ = http.NewResponseController(w).Flush() // the client may be gone
}

// readFirst is the number of bytes of a body that the gateway reads before the caller's limits are checked. A smaller body is
// read whole, which saves a check.
const readFirst = 128 << 10

// refuseEarly refuses r if a limit that does not depend on the body has nothing left for the caller. This saves reading a
// large body. It reports whether it refused r.
//
// It leaves nothing charged. After the body was read, decide asks all limits together, as for other requests. By then
// other requests may have used up a limit.
func (x *exchange) refuseEarly(w http.ResponseWriter, r *http.Request, early plugin.EarlyCheck) bool {
	if _, ok := x.gateway.config.Limiter.(verdict.Returner); !ok {
		return false
	}
	v := x.shared.Verdict()
	if x.shared.Admission.ResolveEarly() != nil {
		x.refuseUnread(w, r, x.decide(r))
		return true
	}
	v.Limits = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return !x.isEarly(r, &l, early) })
	x.shared.Reservations.Plan()
	if x.deniedEarly(r.Context(), early) {
		x.isUnread = true
		x.refuseUnread(w, r, x.newDenial(r))
		return true
	}
	v.Reset()
	x.shared.Reservations.All, x.shared.Reservations.ID = x.shared.Reservations.All[:0], ""
	return false
}

// isEarly reports whether l can refuse r before its body is read, with a correct Retry-After. Without the body, the gateway knows
// only that r costs at least one token or byte. That is enough for a quota, because a quota is refilled all at once.
func (x *exchange) isEarly(r *http.Request, l *verdict.Limit, early plugin.EarlyCheck) bool {
	b := l.Request.Limit
	whole := plugin.IsQuota(b) || b.Window == bucket.DenyAll
	switch {
	case l.Shadow, l.Scheduled, l.CountsByStatus(), b.Queue > 0, l.Unit == verdict.Money: // the body may name a model whose price is 0
		return false
	case l.Unit == verdict.Tokens:
		return whole && early.CostsTokens(r, x.shared.Admission.LimitNamed(l.Name))
	case l.Unit == verdict.Bytes:
		return whole
	}
	return true
}

// deniedEarly reports whether a limit of the verdict denies the request. It first checks, without taking tokens, whether any of
// the limits is used up.
func (x *exchange) deniedEarly(ctx context.Context, early plugin.EarlyCheck) bool {
	if !x.hasSpent(ctx) {
		return false
	}
	v := x.shared.Verdict()
	if allowed, err := v.Check(ctx, x.gateway.config.Limiter); !allowed {
		return err == nil && !early.MayWait() // decide will handle the same error, or wait
	}
	// A limit seemed to have nothing left, but it allows the request: tokens were returned in the meantime, or lent to this node.
	x.shared.Reservations.KeepAlive()
	x.shared.Reservations.ReleaseUnused(ctx, func(*verdict.Limit) int64 { return 0 })
	v.GiveBack(ctx, x.gateway.config.Limiter)
	return false
}

// hasSpent reports whether a limit of the verdict has less left than its request needs.
func (x *exchange) hasSpent(ctx context.Context) bool {
	v := x.shared.Verdict()
	ds, err := verdict.Peek(ctx, x.gateway.config.Limiter, v.Limits)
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
