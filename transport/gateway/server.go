package gateway

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/transport/api"
)

// maxHeader is the maximum size of a header on any route, in bytes.
const maxHeader = 256 << 10

// NewServer returns an HTTP server for h, a handler that New returned. It supports HTTP/1.1, and HTTP/2 with and
// without TLS. A client must send its header in time and must keep reading the answer. Apart from that, an answer may
// take any time, because it may be a stream. The server logs connection errors to logger as warnings. The caller may
// change the returned server. For example, IdleTimeout has to be longer than that of a load balancer in front.
func NewServer(h http.Handler, logger *slog.Logger) *http.Server {
	var speaks http.Protocols
	speaks.SetHTTP1(true)
	speaks.SetHTTP2(true)
	speaks.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           boundRest(h),
		ConnContext:       withConn,
		Protocols:         &speaks,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          api.ErrorLog(logger),
	}
}

// boundRest sets a write deadline for the tail of an HTTP/2 answer. The tail is up to 4 KB that the server flushes after h
// has returned. For HTTP/1.1 the listener has to do that, as shed.Listener does.
func boundRest(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r)
		if r.ProtoMajor >= 2 {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(mostPatience)) // fails only if w is not from a server
		}
	})
}
