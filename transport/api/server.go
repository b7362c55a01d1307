package api

import (
	"io"
	"log/slog"
	"net/http"
	"time"

	"github.com/noriahq/noria/internal/ratelog"
)

// Limits that protect the HTTP server from slow clients.
const (
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 15 * time.Second // for a whole request
	idleTimeout       = 2 * time.Minute
	maxHeader         = 32 << 10 // bytes; as at the gateway, because a sub-request carries its client's token
	writeMargin       = 15 * time.Second
)

// NewServer returns an HTTP server for h with timeouts against slow clients. longest is h's maximum
// response time: Config.MaxHold for NewHTTP, a profile's duration for NewAdmin. Connection errors
// are logged as warnings.
func NewServer(h http.Handler, longest time.Duration, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      readTimeout + max(0, longest) + writeMargin,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          ratelog.ErrorLog(log),
	}
}

// BoundBodies starts s.ReadTimeout after a request's header instead of at accept, so connections
// may idle before their first request. Call it last before Serve, so that it also covers unread
// bodies of rejected requests. It returns s.
func BoundBodies(s *http.Server) *http.Server {
	h, within := s.Handler, s.ReadTimeout
	if within <= 0 {
		return s
	}
	s.ReadTimeout = 0
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			b := &deadlineBody{r.Body, http.NewResponseController(w)}
			_ = b.control.SetReadDeadline(time.Now().Add(within)) // always supported by a server's w
			if r.Header.Get("Expect") != "" {
				r = r.WithContext(r.Context()) // a copy, because the server checks whether the body of its own request was read
			}
			r.Body = b
		}
		h.ServeHTTP(w, r)
	})
	return s
}

// BoundAnswers applies s.WriteTimeout to HTTP/2 responses only, and returns s. Use it with a
// listener that disconnects stalled readers, such as shed.Listener. An HTTP/1.1 response may then
// last as long as its client keeps reading.
func BoundAnswers(s *http.Server) *http.Server {
	h, within := s.Handler, s.WriteTimeout
	if within <= 0 {
		return s
	}
	s.WriteTimeout = 0
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor >= 2 { // the client may read from the connection, but not from this stream
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(within)) // always supported by a server's w
		}
		h.ServeHTTP(w, r)
	})
	return s
}

// A deadlineBody clears the read deadline at EOF, since the response may take longer.
type deadlineBody struct {
	io.ReadCloser
	control *http.ResponseController
}

// Read implements io.Reader.
func (b *deadlineBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF { // after other errors the server reads on, until the deadline
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
