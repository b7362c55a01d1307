package gateway

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/noriahq/noria/internal/admit/settle"
)

// Some limits count only certain response statuses, such as failed logins. An attempt is a request
// under such limits: its cost is reserved, and then kept or refunded by its status.

// An attempt is a settle.Attempt that knows whether its request may have reached an upstream.
type attempt struct {
	settle.Attempt
	hadConn *atomic.Bool // nil until the request is forwarded
}

// forward proxies r and records whether it got a connection. The WroteRequest hook is unsuitable:
// it may run after a canceled round trip returns. Metered (LLM) calls handle disconnects
// themselves.
func (a *attempt) forward(proxy http.Handler, w http.ResponseWriter, r *http.Request, isMetered bool) {
	if a.IsOpen() {
		ctx, hadConn := r.Context(), new(atomic.Bool)
		a.hadConn = hadConn
		if !isMetered && ctx.Err() == nil {
			var stop func()
			ctx, stop = a.Detach(ctx)
			defer stop()
		}
		r = r.WithContext(httptrace.WithClientTrace(ctx,
			&httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { hadConn.Store(true) }}))
	}
	proxy.ServeHTTP(w, r)
}

// endWithoutResponse settles the attempt. status is the gateway's own, and is ignored if the client
// is at fault.
func (a *attempt) endWithoutResponse(ctx context.Context, status int, byClient bool) {
	switch {
	case a.hadConn == nil || !a.hadConn.Load():
		a.Refund(ctx)
	case byClient:
		a.Abandon(ctx)
	default:
		a.Fail(ctx, status)
	}
}
