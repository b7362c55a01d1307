package gateway

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/plugin"
)

// A route's scheduler queues requests for the upstream's own rate limits. A ticket is a request's
// handle in it, with one demand per limit. Learn names the upstream limit whose headers adjust that
// limit. They count only if all callers share one provider account.

// A scheduledCall implements upstream.Turn.
type scheduledCall struct {
	*verdict.Ticket
	request *plugin.Request
}

// Learns implements upstream.Turn.
func (c scheduledCall) Learns() (names []string) {
	for i := range c.Call.Demands {
		names = append(names, c.request.Admission.LimitNamed(c.Call.Demands[i].Name).Learn)
	}
	return names
}

// Requeue implements upstream.Turn.
func (c scheduledCall) Requeue(ctx context.Context) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	//nolint:contextcheck // a metered call outlives its client, but its wait must not
	defer context.AfterFunc(cmp.Or(c.request.Forwarding.Client, ctx), cancel)()
	return c.request.Reservations.Rejoin(ctx)
}

// maxWaitingBody is the largest body that a plain route buffers before queuing.
const maxWaitingBody = 1 << 20

// readBeforeWait buffers the body of a request that may be queued, if there is room: HTTP/1 servers
// detect disconnects only after the body, and retries need it. It returns false if it rejected r.
func (x *exchange) readBeforeWait(w http.ResponseWriter, r *http.Request) bool {
	v := x.shared.Verdict()
	if x.upload == nil || x.shared.Body != nil || r.ContentLength <= 0 || r.ContentLength > maxWaitingBody || v.Unknown != nil {
		return true
	}
	mayWait := func(l verdict.Limit) bool {
		return l.Scheduled || (l.Request.Limit.Queue > 0 || l.CountsByStatus()) && !l.Shadow
	}
	if !slices.ContainsFunc(v.Limits, mayWait) || r.Header.Get("Expect") != "" {
		return true
	}
	buffer := x.gateway.bodies.NewBuffer(&x.shared.Admission.Attributes)
	if !buffer.Resize(r.ContentLength + 1) { // one more byte to detect EOF
		buffer.Free()
		return true
	}
	x.shared.Body = buffer
	if _, err := buffer.Fill(r.Body, r.ContentLength, math.MaxInt64); err != nil {
		x.rejectBody(w, r, err)
		return false
	}
	buffer.SetBody(r, true)
	return true
}
