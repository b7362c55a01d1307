package body

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/bucket/policy"
)

// An Upload is the body of a request on its way from the client. It counts the bytes, and ends a body that is too large
// or that stalls. It does not limit the duration while the client keeps sending.
type Upload struct {
	io.ReadCloser
	control *http.ResponseController
	pause   time.Duration // the longest wait for the next piece
	stream  bool          // HTTP/2, where an expired deadline ends the stream even if nobody reads from it
	read    atomic.Int64
	waited  time.Duration // total time of all reads
	waiting atomic.Bool   // a read is blocked, or the last one failed
	duplex  atomic.Bool   // the answer began before the body was read

	mu        sync.Mutex
	due       time.Time // guarded by mu: deadline for the next piece, or zero
	isUntimed bool      // guarded by mu: no more deadlines are set
}

// minUpload is the minimum rate of an upload in bytes a second. It applies after the upload has taken longer than the
// route's read_timeout. No real link is that slow, so a slower client is assumed to be tying up connections on purpose.
const minUpload = 100

// NewUpload returns the body of r, limited by the route's max_body and read_timeout.
func NewUpload(w http.ResponseWriter, r *http.Request, route *policy.Route) *Upload {
	u := &Upload{
		ReadCloser: http.MaxBytesReader(w, r.Body, route.MaxBody), control: http.NewResponseController(w), pause: route.ReadTimeout, stream: r.ProtoMajor >= 2,
	}
	if !u.stream { // the server reads a part of the body even if the request is refused
		u.setDeadline(time.Now())
	}
	return u
}

// BytesRead returns the number of bytes that were read so far. u may be nil.
func (u *Upload) BytesRead() int64 {
	if u == nil {
		return 0
	}
	return u.read.Load()
}

// Read implements io.Reader.
func (u *Upload) Read(p []byte) (int, error) {
	began := time.Now()
	u.waiting.Store(true)
	u.setDeadline(began)
	n, err := u.ReadCloser.Read(p)
	u.waiting.Store(err != nil)
	u.waited += time.Since(began)
	u.read.Add(int64(n))
	switch {
	case errors.Is(err, io.EOF):
		u.clearDeadline()
	case err != nil:
		err = &ReadError{err}
	case u.stream:
		u.clearDeadline()
	}
	return n, err
}

// A ReadError is an error of reading a request's body from the client. It is not the upstream's fault.
type ReadError struct{ Err error }

// Error implements error.
func (e *ReadError) Error() string { return "read the request's body: " + e.Err.Error() }

// Unwrap returns the underlying error.
func (e *ReadError) Unwrap() error { return e.Err }

// Close implements io.Closer.
func (u *Upload) Close() error {
	u.clearDeadline()
	if u.duplex.Load() { // see Drain
		return nil
	}
	return u.ReadCloser.Close()
}

// setDeadline sets the deadline for the next piece. It adds 25 % to the wait, so that the deadline need not be changed for
// every piece.
func (u *Upload) setDeadline(now time.Time) {
	wait := u.pause
	if bought := time.Duration(u.read.Load()/minUpload) * time.Second; u.waited > bought {
		wait = max(0, wait+bought-u.waited)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.isUntimed && (u.due.Sub(now) < wait || wait == 0) {
		u.due = now.Add(wait + wait/4)
		_ = u.control.SetReadDeadline(u.due) // the servers of tests have no deadlines
	}
}

// clearDeadline removes the deadline, because the answer may take longer. If the deadline of an unused connection expired,
// the server would treat the client as disconnected.
func (u *Upload) clearDeadline() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.due.IsZero() {
		u.due = time.Time{}
		_ = u.control.SetReadDeadline(u.due)
	}
}

// AllowDuplex allows the client to keep sending while the upstream answers. Over HTTP/2 it removes all deadlines, because
// both sides may talk for hours, as in gRPC streams. It must be called before the answer's header is written, by the
// goroutine that writes it.
func (u *Upload) AllowDuplex() {
	if !u.stream {
		u.duplex.Store(u.control.EnableFullDuplex() == nil) // without this the server would consume the rest of the body
		return
	}
	u.mu.Lock()
	u.isUntimed = true
	u.mu.Unlock()
	u.clearDeadline()
}

// restMost is the maximum number of bytes that Drain discards.
const restMost = 4 << 20

// Drain discards the rest of the body after the answer is complete, for at most u.pause. After EnableFullDuplex, net/http
// cannot do that safely: if it reaches the end of a body after the handler has returned, it starts two concurrent reads of
// the next request and panics. If the client sends too much or too slowly, Drain makes the server close the connection.
func (u *Upload) Drain() {
	if !u.duplex.Load() {
		return
	}
	_ = u.control.SetReadDeadline(time.Now().Add(u.pause))
	if _, err := io.CopyN(io.Discard, u.ReadCloser, restMost); errors.Is(err, io.EOF) || errors.Is(err, http.ErrBodyReadAfterClose) {
		_ = u.control.SetReadDeadline(time.Time{})
		return
	}
	_ = u.control.SetReadDeadline(time.Unix(1, 0))
}

// MissedDeadline reports whether the client has missed the deadline for the next piece.
func (u *Upload) MissedDeadline(now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.waiting.Load() && !u.due.IsZero() && !now.Before(u.due)
}
