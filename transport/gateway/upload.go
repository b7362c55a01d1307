package gateway

import (
	"errors"
	"io"
	"math"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// An upload is the body of a request on its way from the client. It counts the bytes, and ends a body that is too large
// or that stalls. It does not limit the duration while the client keeps sending.
type upload struct {
	io.ReadCloser
	control *http.ResponseController
	pause   time.Duration // the longest wait for the next piece
	stream  bool          // HTTP/2, where an expired deadline ends the stream even if nobody reads from it
	read    atomic.Int64
	waited  time.Duration // total time of all reads
	waiting atomic.Bool   // a read is blocked, or the last one failed
	duplex  atomic.Bool   // the answer began before the body was read

	mu   sync.Mutex
	due  time.Time // guarded by mu: deadline for the next piece, or zero
	free bool      // guarded by mu: no more deadlines are set
}

// minUpload is the minimum rate of an upload in bytes a second. It applies after the upload has taken longer than the
// route's read_timeout. No real link is that slow, so a slower client is assumed to be tying up connections on purpose.
const minUpload = 100

// checkSize applies the route's limits to the size of r's header and body. It reports whether r may go on. If not, it has
// answered r.
func (x *exchange) checkSize(w http.ResponseWriter, r *http.Request) bool {
	route := x.site.route
	if n := headerSize(r); n > route.MaxHeader {
		x.refuse(w, r, headerTooLarge(route.MaxHeader))
		return false
	}
	if r.ContentLength > route.MaxBody {
		x.refuse(w, r, bodyTooLarge(route.MaxBody))
		return false
	}
	if r.Body == nil || r.Body == http.NoBody {
		return true
	}
	u := &upload{
		ReadCloser: http.MaxBytesReader(w, r.Body, route.MaxBody), control: http.NewResponseController(w), pause: route.ReadTimeout, stream: r.ProtoMajor >= 2,
	}
	if !u.stream { // the server reads a part of the body even if the request is refused
		u.setDeadline(time.Now())
	}
	x.body, r.Body = u, u
	return true
}

// Read implements io.Reader.
func (u *upload) Read(p []byte) (int, error) {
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
		err = &uploadError{err}
	case u.stream:
		u.clearDeadline()
	}
	return n, err
}

// An uploadError is an error of reading a request's body from the client. It is not the upstream's fault.
type uploadError struct{ err error }

// Error implements error.
func (e *uploadError) Error() string { return "read the request's body: " + e.err.Error() }

// Unwrap returns the underlying error.
func (e *uploadError) Unwrap() error { return e.err }

// Close implements io.Closer.
func (u *upload) Close() error {
	u.clearDeadline()
	if u.duplex.Load() { // see drainBody
		return nil
	}
	return u.ReadCloser.Close()
}

// setDeadline sets the deadline for the next piece. It adds 25 % to the wait, so that the deadline need not be changed for
// every piece.
func (u *upload) setDeadline(now time.Time) {
	wait := u.pause
	if bought := time.Duration(u.read.Load()/minUpload) * time.Second; u.waited > bought {
		wait = max(0, wait+bought-u.waited)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.free && (u.due.Sub(now) < wait || wait == 0) {
		u.due = now.Add(wait + wait/4)
		_ = u.control.SetReadDeadline(u.due) // the servers of tests have no deadlines
	}
}

// clearDeadline removes the deadline, because the answer may take longer. If the deadline of an unused connection expired,
// the server would treat the client as disconnected.
func (u *upload) clearDeadline() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.due.IsZero() {
		u.due = time.Time{}
		_ = u.control.SetReadDeadline(u.due)
	}
}

// allowDuplex allows the client to keep sending while the upstream answers. Over HTTP/2 it removes all deadlines, because
// both sides may talk for hours, as in gRPC streams. It must be called before the answer's header is written, by the
// goroutine that writes it.
func (u *upload) allowDuplex() {
	if !u.stream {
		u.duplex.Store(u.control.EnableFullDuplex() == nil) // without this the server would consume the rest of the body
		return
	}
	u.mu.Lock()
	u.free = true
	u.mu.Unlock()
	u.clearDeadline()
}

// refuseUnread answers r with f while the client may still be sending the body. Some clients read the answer only after
// they have sent everything, so drainBody reads the rest of the body. If the gateway closed the connection, these clients
// would see a network error and send the body again.
func (x *exchange) refuseUnread(w http.ResponseWriter, r *http.Request, f refusal) {
	asks := r.Header.Get("Expect") != "" && x.body.read.Load() == 0 // a client that waits for 100 Continue sends nothing
	if x.body.stream || asks {
		x.refuse(w, r, f)
		return
	}
	x.body.allowDuplex()
	x.refuse(w, r, f)
	_ = x.body.control.Flush() // the client may be gone
}

// restMost is the maximum number of bytes that drainBody discards.
const restMost = 4 << 20

// drainBody discards the rest of the body after the answer is complete, for at most u.pause. After EnableFullDuplex, net/http
// cannot do that safely: if it reaches the end of a body after the handler has returned, it starts two concurrent reads of
// the next request and panics. If the client sends too much or too slowly, drainBody makes the server close the connection.
func (u *upload) drainBody() {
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

// missedDeadline reports whether the client has missed the deadline for the next piece.
func (u *upload) missedDeadline(now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.waiting.Load() && !u.due.IsZero() && !now.Before(u.due)
}

// headerSize returns the approximate size of r's header on the wire, in bytes.
func headerSize(r *http.Request) int64 {
	n := len(r.Method) + len(r.RequestURI) + len(r.Host)
	for name, values := range r.Header {
		for _, v := range values {
			n += len(name) + len(v) + len(": \r\n")
		}
	}
	return int64(n)
}

// readBody reads the whole body of r, which checkSize has limited, into x.payload. It reports whether r may go on. If
// not, it has answered r.
func (x *exchange) readBody(w http.ResponseWriter, r *http.Request) bool {
	x.payload = x.newPayload()
	if x.body == nil {
		return true
	}
	ended, err := false, error(nil)
	if r.ContentLength <= readFirst && r.Header.Get("Expect") == "" { // any refusal should come before 100 Continue
		ended, err = x.payload.fill(r.Body, r.ContentLength, readFirst+1)
	}
	if !ended && err == nil {
		if x.refuseEarly(w, r) {
			return false
		}
		_, err = x.payload.fill(r.Body, r.ContentLength, math.MaxInt64)
	}
	if err == nil {
		err = r.Body.Close()
	}
	if errors.Is(err, errNoRoom) {
		x.refuseUnread(w, r, noRoom())
		return false
	}
	if err != nil {
		x.refuse(w, r, badBody(err))
		return false
	}
	return true
}
