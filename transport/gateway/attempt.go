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

// forward passes r to the proxy, with a hook that notices its connection. A hook for the written request would come too late: it
// may run after a canceled round trip has returned. isMetered is true for an LLM call, which has its own rules for disconnects.
func (a *attempt) forward(proxy http.Handler, w http.ResponseWriter, r *http.Request, isMetered bool) {
	if a.IsOpen() {
		ctx, hadConn := r.Context(), new(atomic.Bool)
		a.hadConn = hadConn
		if !isMetered && ctx.Err() == nil {
			var stop func()
			ctx, stop = a.Detach(ctx)
			defer stop()
		}
		r = r.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hadConn.Store(true) }}))
	}
	proxy.ServeHTTP(w, r)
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
