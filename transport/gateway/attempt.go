package gateway

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/noriahq/noria/transport/internal/settle"
)

// An attempt is a settle.Attempt that knows whether its request may have reached an upstream.
type attempt struct {
	settle.Attempt
	hadConn *atomic.Bool // nil until the request is forwarded
}

// trace returns r, which is about to be forwarded, with a hook that notices its connection. A hook for the written request would
// come too late: it may run after a canceled round trip has returned.
func (a *attempt) trace(r *http.Request) *http.Request {
	if !a.IsOpen() {
		return r
	}
	hadConn := new(atomic.Bool)
	a.hadConn = hadConn
	return r.WithContext(httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hadConn.Store(true) }}))
}

// endUnanswered settles a request without a response. status is the gateway's own, and counts only if the client is not to blame.
func (a *attempt) endUnanswered(ctx context.Context, status int, byClient bool) {
	switch {
	case a.hadConn == nil || !a.hadConn.Load():
		a.Refund(ctx)
	case byClient:
		a.Abandon(ctx)
	default:
		a.Fail(ctx, status)
	}
}
