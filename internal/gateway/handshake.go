package gateway

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// This file keeps HTTP and a tunnel from using the client's connection concurrently: the request
// body ends before the proxy hijacks the connection, and no error response follows.

// A handshakeTransport returns a 101 response only after it has finished with the request body.
//
// An http.Transport may read the body after RoundTrip returns. Even if the upstream has received
// every byte, one more read checks for EOF. Such a read competes with the tunnel, and can clear the
// deadline with which Hijack interrupts the server's background read, so that Hijack hangs.
type handshakeTransport struct {
	next    *http.Transport
	timeout time.Duration
}

// RoundTrip implements http.RoundTripper.
func (t handshakeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body == nil || r.Body == http.NoBody || r.Header.Get("Upgrade") == "" {
		return t.next.RoundTrip(r)
	}
	out, body := *r, newHandshakeBody(r.Body)
	out.Body = body
	if r.GetBody != nil {
		out.GetBody = func() (io.ReadCloser, error) { // RoundTrip calls it to resend on a new connection
			again, err := r.GetBody()
			body = newHandshakeBody(again)
			return body, err
		}
	}
	res, err := t.next.RoundTrip(&out)
	if err != nil || res.StatusCode != http.StatusSwitchingProtocols {
		return res, err
	}
	if err := body.wait(r.Context(), t.timeout); err != nil {
		_ = res.Body.Close() // also ends a blocked write
		return nil, fmt.Errorf("send the request body before switching protocols: %w", err)
	}
	return res, nil
}

// A handshakeBody is the body of an upgrade request. An HTTP/1.1 transport closes it after the last read.
type handshakeBody struct {
	io.ReadCloser
	err    error // of the last read
	once   sync.Once
	closed chan struct{}
}

func newHandshakeBody(body io.ReadCloser) *handshakeBody {
	return &handshakeBody{ReadCloser: body, closed: make(chan struct{})}
}

// Read implements io.Reader.
func (b *handshakeBody) Read(p []byte) (n int, err error) {
	n, b.err = b.ReadCloser.Read(p)
	return n, b.err
}

// Close implements io.Closer.
func (b *handshakeBody) Close() error {
	defer b.once.Do(func() { close(b.closed) })
	return b.ReadCloser.Close()
}

// wait blocks until b is closed. It returns nil only if b was read to its end, because the rest
// would become tunnel data.
func (b *handshakeBody) wait(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-b.closed:
	}
	if errors.Is(b.err, io.EOF) {
		return nil
	}
	return cmp.Or(b.err, io.ErrShortWrite)
}

// A hijackRecorder is the response writer of an upgrade request.
type hijackRecorder struct {
	http.ResponseWriter
	isHijacked bool
}

// Hijack implements http.Hijacker.
func (w *hijackRecorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, rw, err := http.NewResponseController(w.ResponseWriter).Hijack()
	w.isHijacked = !errors.Is(err, http.ErrNotSupported) // net/http gives up the connection even if Hijack fails
	return c, rw, err
}

// Unwrap supports http.ResponseController.
func (w *hijackRecorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// recordHijack returns the writer with which to proxy r.
func recordHijack(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if len(r.Header["Upgrade"]) == 0 {
		return w
	}
	return &hijackRecorder{ResponseWriter: w}
}

// isHijacked reports whether w, a result of recordHijack, can no longer send a response.
func isHijacked(w http.ResponseWriter) bool {
	recorder, ok := w.(*hijackRecorder)
	return ok && recorder.isHijacked
}
