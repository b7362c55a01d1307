package gateway

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/gateway/body"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/ratelog"
)

// defaultHeaderBound is the server's header bound in bytes, unless a route asks for more. The server
// buffers headers before it knows the route, so a higher bound lets every client use more memory.
const defaultHeaderBound = 256 << 10

// MaxHeaderBytes returns the http.Server.MaxHeaderBytes that g needs: 256 KiB, or the largest
// max_header of its first policy if that is more. It never changes, because a running server's
// cannot, so Use rejects a policy that needs more.
func (g *Gateway) MaxHeaderBytes() int { return int(g.rules.Load().headerBound) }

// headerBoundFor returns the server's header bound once p replaces r, which is nil at the start.
func (r *rules) headerBoundFor(p *policy.Policy) int64 {
	if r != nil {
		return r.headerBound
	}
	bound := int64(defaultHeaderBound)
	for _, route := range p.Routes {
		bound = max(bound, route.MaxHeader)
	}
	return bound
}

// NewServer returns a server for h, a handler from New. It supports HTTP/1.1 and HTTP/2, with or
// without TLS. Clients must send headers promptly and keep reading, but responses may stream
// indefinitely. Connection errors are logged as warnings. The caller may adjust the server: for
// example, IdleTimeout must exceed the load balancer's. If h wraps a Gateway, set MaxHeaderBytes
// to Gateway.MaxHeaderBytes.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	maxHeader := defaultHeaderBound
	if g, ok := h.(*Gateway); ok {
		maxHeader = g.MaxHeaderBytes()
	}
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           withFlushDeadline(h),
		ConnContext:       withConn,
		Protocols:         &protocols,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          ratelog.ErrorLog(logger),

		// One unread upload must not fill its connection's window. The gateway bounds all of them together.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: body.StreamWindow, MaxReceiveBufferPerConnection: 1 << 30},
	}
}

// withFlushDeadline sets a deadline for the up to 4 KB that an HTTP/2 server flushes after h
// returns. For HTTP/1.1 the listener must do so, as shed.Listener does.
func withFlushDeadline(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r)
		if r.ProtoMajor >= 2 {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(maxClientTimeout)) // fails only if w is not from a server
		}
	})
}
