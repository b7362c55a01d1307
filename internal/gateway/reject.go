package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/problem"
)

func badUpstream() *problem.Problem {
	return problem.New("upstream", http.StatusBadGateway, "Upstream unreachable", "See the gateway's log for details")
}

func slowUpstream(err error, timeout time.Duration) *problem.Problem {
	detail := fmt.Sprintf("The upstream did not respond within the route's timeout (%v)", timeout)
	if feedback.OutcomeOfError(err) == feedback.Unsent {
		detail = "See the gateway's log for details"
	}
	return problem.New("upstream-timeout", http.StatusGatewayTimeout, "Upstream timeout", detail)
}

func headerTooLarge(limit int64) *problem.Problem {
	return problem.New("header-too-large", http.StatusRequestHeaderFieldsTooLarge, "Request headers too large",
		fmt.Sprintf("The headers exceed %d bytes", limit))
}

func (x *exchange) rejectBody(w http.ResponseWriter, r *http.Request, err error) {
	if f := bodyProblem(err); f.Status == http.StatusRequestTimeout { // the server has canceled r
		x.RejectLate(w, r, f)
	} else {
		x.Reject(w, r, f)
	}
}

// bodyProblem explains a failure to read a request body.
func bodyProblem(err error) *problem.Problem {
	var (
		large   *http.MaxBytesError
		message *body.MessageTooLargeError
		wait    net.Error
	)
	switch {
	case errors.Is(err, body.ErrNoRoom):
		return plugin.NoRoom()
	case errors.As(err, &large):
		return plugin.BodyTooLarge(large.Limit)
	case errors.As(err, &message):
		f := plugin.BodyTooLarge(message.Limit)
		f.Detail = problem.Sentence(message.Error())
		return f
	case errors.As(err, &wait) && wait.Timeout():
		return problem.New("slow-request", http.StatusRequestTimeout, "Request timeout",
			"Timed out reading the request body. Send it without pauses beyond the route's read_timeout, at more than 100 bytes per second")
	}
	return problem.BadRequest("The request body is truncated or malformed")
}

// newDenial builds the rejection of a denied request, adding whether refunds are imminent and
// whether a smaller call would fit.
func (x *exchange) newDenial(r *http.Request) *problem.Problem {
	v := x.shared.Verdict()
	for i := range v.Applied {
		if d := &v.Applied[i].Decision; d.MayReturn(v.Limits[i].Request.Cost) {
			soon := x.retryAfterReserved(r)
			if v.Limits[i].Unit != verdict.Slots { // slots expire only if their gateway dies
				soon = min(soon, d.RetryAfter)
			}
			d.RetryAfter = soon
		}
	}
	f, by := v.Refusal()
	defer v.Record(f, by) // with the final detail
	// No limit denied it, or it could not wait in a queue or in the route's scheduler (Ticket).
	if by < 0 || v.IsQueueFull() || v.Ticket.IsRejected() {
		return f
	}
	a, l := &v.Applied[by], &v.Limits[by]
	x.shared.Log.DeniedBy, x.shared.Log.Needed, x.shared.Log.Remains = a.Name, f.Needed, f.Left
	// Degraded denials that are not Undecided mean a lost quorum.
	if a.Decision.Degraded && !a.Decision.Undecided && f.After != bucket.Never {
		x.shared.Log.Reason = "degraded"
	}
	hint := strings.TrimPrefix(f.Detail, f.Reason()) // appended again below
	f.Detail = f.Reason()
	if l.Unit != verdict.Slots && l.Unit != verdict.Money && l.Unit != verdict.Requests &&
		a.Decision.MayReturn(l.Request.Cost) && f.After <= time.Minute {
		f.Detail += ". In-flight requests have reserved the rest and will return unused tokens"
	}
	if x.isUnread && (l.Unit.IsUsage() || l.Unit == verdict.Bytes) {
		f.Detail = strings.Replace(f.Detail, ": requested ", ": requested at least ", 1)
	}
	x.call.Explain(r.Context(), f, by)
	f.Detail += hint
	if a.Decision.Shed {
		x.backend.shed.record(x.backend.route, l.Name, r, f)
	}
	if a.Limit.Window == bucket.DenyAll && f.Status == http.StatusTooManyRequests {
		f.Reword("forbidden", http.StatusForbidden, "Request blocked")
	}
	return f
}

// retryAfterReserved returns Retry-After for a rejection caused by other requests' reservations.
// SDK retries wait for the route's recent request duration, because most SDKs give up after three
// attempts.
func (x *exchange) retryAfterReserved(r *http.Request) time.Duration {
	longest := time.Duration(x.backend.maxDuration.Load())
	switch r.Header.Get("X-Stainless-Retry-Count") { // sent by OpenAI and Anthropic SDKs
	case "", "0":
		return time.Second
	case "1":
		return min(max(longest, 4*time.Second), 30*time.Second)
	}
	return min(max(2*longest, 15*time.Second), 55*time.Second) // SDKs ignore waits over a minute
}

// Reject implements plugin.Proxy.
func (x *exchange) Reject(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	if errors.Is(context.Cause(r.Context()), body.ErrNoRoom) {
		x.RejectLate(w, r, plugin.NoRoom())
		return
	}
	if r.Context().Err() != nil || f.Status == problem.ClientGone {
		w.WriteHeader(problem.ClientGone)
		return
	}
	x.RejectLate(w, r, f)
}

// RejectLate implements plugin.Proxy.
func (x *exchange) RejectLate(w http.ResponseWriter, r *http.Request, f *problem.Problem) {
	x.shared.Log.Reason = cmp.Or(x.shared.Log.Reason, f.Kind())
	if !f.IsRecorded && f.Status != http.StatusBadGateway && f.Status != http.StatusGatewayTimeout { // upstream failures are not rejections
		x.shared.Admission.Recorder(x.rules.Version, r).AddRejection(f)
	}
	x.upload = rejectUpload(w, r, x.upload)
	w = x.withCORSHeaders(w, r)
	h := w.Header()
	x.call.WriteHeaders(h, nil)
	if f.Challenge != "" {
		h.Set("WWW-Authenticate", f.Challenge)
	}
	if !problem.WriteRPC(w, r, f) && !admit.WriteCustomRejection(w, r, x.backend.route.Rejection, f) {
		x.call.WriteRejection(w, r, f)
	}
}
