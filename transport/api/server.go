package api

import (
	"io"
	"log/slog"
	"net/http"
	"time"
)

// Bounds of an HTTP server. They protect it from clients that are slow on purpose.
const (
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 15 * time.Second // for a whole request
	idleTimeout       = 2 * time.Minute
	maxHeader         = 32 << 10 // bytes; as at the gateway, because a sub-request carries its client's token
	writeMargin       = 15 * time.Second
)

// NewServer returns an HTTP server for h, with timeouts that keep slow clients from holding connections. The argument longest
// is the maximum time that h may take for one answer: Config.MaxHold for NewHTTP, the duration of a profile for NewAdmin.
// Connection errors are logged as warnings.
func NewServer(h http.Handler, longest time.Duration, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      readTimeout + max(0, longest) + writeMargin,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          ErrorLog(log),
	}
}

// BoundBodies makes s.ReadTimeout count from the end of a request's header, rather than from the opening of the connection.
// That suits listeners whose connections may wait for their first request. Call it before Serve and after all other handlers
// are in place, so that the timeout also covers the unread bodies of refused requests. It returns s.
func BoundBodies(s *http.Server) *http.Server {
	h, within := s.Handler, s.ReadTimeout
	if within <= 0 {
		return s
	}
	s.ReadTimeout = 0
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength != 0 {
			b := &body{r.Body, http.NewResponseController(w)}
			_ = b.control.SetReadDeadline(time.Now().Add(within)) // fails only if w does not belong to a server's connection
			if r.Header.Get("Expect") != "" {
				r = r.WithContext(r.Context()) // a copy, because the server checks whether the body of its own request was read
			}
			r.Body = b
		}
		h.ServeHTTP(w, r)
	})
	return s
}

// BoundAnswers applies s.WriteTimeout to HTTP/2 only. It is for listeners that close the connections of clients that
// stop reading, as shed.Listener does. Over HTTP/1.1 an answer may then take any time while its client keeps reading. It returns s.
func BoundAnswers(s *http.Server) *http.Server {
	h, within := s.Handler, s.WriteTimeout
	if within <= 0 {
		return s
	}
	s.WriteTimeout = 0
	s.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor >= 2 { // the client may read from the connection, but not from this stream
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(within)) // fails only if w does not belong to a server's connection
		}
		h.ServeHTTP(w, r)
	})
	return s
}

// A body is a request's body that has to arrive before a deadline. The answer may take longer.
type body struct {
	io.ReadCloser
	control *http.ResponseController
}

// Read implements io.Reader.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF { // after other errors the server reads on, until the deadline
		_ = b.control.SetReadDeadline(time.Time{})
	}
	return n, err
}
