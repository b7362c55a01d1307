package body

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// An Upload counts an incoming body's bytes, and aborts it if it is too large or stalls. Total
// duration is unlimited. In a gRPC stream, these bounds apply to each message.
type Upload struct {
	io.ReadCloser
	raw         io.Reader // without the size limit
	maxDrain    int64     // in bytes
	control     *http.ResponseController
	readTimeout time.Duration // per chunk
	stream      bool          // HTTP/2, where deadlines fire even without a read
	read        atomic.Int64
	unitStart   int64         // the offset of the current gRPC message, or 0
	waited      time.Duration // total time of the reads since then
	err         atomic.Pointer[ReadError]
	waiting     atomic.Bool // a read is blocked, or the last one failed
	hasEnded    atomic.Bool
	duplex      atomic.Bool // the response began before the body was read

	frames   *grpcFrames // nil unless the body may be a gRPC stream
	maxUnit  int64       // bounds the bytes since unitStart if frames is set
	isStream atomic.Bool // the upstream has HTTP/2 too

	readMu sync.Mutex // held during each read of the ReadCloser

	mu        sync.Mutex
	deadline  time.Time // guarded by mu; for the next chunk, or zero
	isUntimed bool      // guarded by mu: no more deadlines are set
}

// minUploadRate, in bytes per second, applies once an upload outlasts read_timeout. Slower clients
// are assumed to be tying up connections deliberately.
const minUploadRate = 100

// NewUpload returns the body of r, limited by the route's max_body and read_timeout.
func NewUpload(w http.ResponseWriter, r *http.Request, route *policy.Route) *Upload {
	u := &Upload{
		ReadCloser: http.MaxBytesReader(w, r.Body, route.MaxBody), control: http.NewResponseController(w),
		raw: r.Body, maxDrain: max(route.MaxBody, minMaxDrain), readTimeout: route.ReadTimeout, stream: r.ProtoMajor >= 2,
	}
	if u.stream && r.ContentLength < 0 && route.Kind == policy.HTTP && problem.IsNativeGRPC(r) {
		u.frames, u.maxUnit = new(grpcFrames), route.MaxBody
		if route.MaxBodyPerMessage {
			u.ReadCloser = r.Body
		}
	}
	if !u.stream { // the server reads part of the body even after a rejection
		u.setDeadline(time.Now())
	}
	return u
}

// Restrict returns content, which reads the whole of u, with a lower bound in bytes.
func (u *Upload) Restrict(w http.ResponseWriter, content io.ReadCloser, most int64) io.ReadCloser {
	return restricted{http.MaxBytesReader(w, content, most), u}
}

type restricted struct {
	io.ReadCloser
	upload *Upload
}

// Read implements io.Reader.
func (r restricted) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if tooLarge, ok := err.(*http.MaxBytesError); ok { //nolint:errorlint // the Upload has recorded a wrapped one
		broken := &ReadError{tooLarge}
		r.upload.err.Store(broken)
		return n, broken
	}
	return n, err
}

// SetUpstreamHTTP2 reports the protocol of the connection to which the body will be sent.
func (u *Upload) SetUpstreamHTTP2(isHTTP2 bool) { u.isStream.Store(isHTTP2) }

// Err returns the error of a failed Read, or nil. u may be nil.
func (u *Upload) Err() *ReadError {
	if u == nil {
		return nil
	}
	return u.err.Load()
}

// BytesRead returns the bytes read so far. u may be nil.
func (u *Upload) BytesRead() int64 {
	if u == nil {
		return 0
	}
	return u.read.Load()
}

// Read implements io.Reader.
func (u *Upload) Read(p []byte) (int, error) {
	began, hasMessages := time.Now(), u.frames != nil && u.isStream.Load()
	isTimed := !hasMessages || !u.frames.isBetweenMessages()
	u.waiting.Store(true)
	if isTimed {
		u.setDeadline(began)
	}
	n, err := u.readFrom(u.ReadCloser, p)
	if isTimed {
		u.waited += time.Since(began)
	}
	u.read.Add(int64(n))
	if u.frames != nil {
		if tooLarge := u.checkUnit(p[:n], hasMessages); tooLarge != nil {
			n, err = 0, tooLarge
		}
	}
	u.waiting.Store(err != nil)
	switch {
	case errors.Is(err, io.EOF):
		u.hasEnded.Store(true)
		u.clearDeadline()
	case err != nil:
		broken := &ReadError{err}
		u.err.Store(broken)
		return n, broken
	case u.stream:
		u.clearDeadline()
	}
	return n, err
}

// readFrom serializes reads, because Drain may begin while the transport is still reading.
func (u *Upload) readFrom(r io.Reader, p []byte) (int, error) {
	u.readMu.Lock()
	defer u.readMu.Unlock()
	return r.Read(p)
}

// checkUnit bounds the size of the current message, or else of the whole body. chunk was just read.
func (u *Upload) checkUnit(chunk []byte, hasMessages bool) error {
	read, limit := u.read.Load(), u.maxUnit
	boundary, err := u.frames.advance(chunk, limit)
	if hasMessages && err != nil {
		return err
	}
	if hasMessages && boundary >= 0 {
		u.unitStart, u.waited = read-int64(len(chunk)-boundary), 0
	}
	if (!hasMessages || u.frames.isInvalid) && read-u.unitStart > limit {
		return &http.MaxBytesError{Limit: limit}
	}
	return nil
}

// A ReadError is a failure to read the client's body, not an upstream fault.
type ReadError struct{ Err error }

// Error implements error.
func (e *ReadError) Error() string { return "read the request's body: " + e.Err.Error() }

// Unwrap returns the underlying error.
func (e *ReadError) Unwrap() error { return e.Err }

// Close implements io.Closer.
func (u *Upload) Close() error {
	u.clearDeadline()
	return u.ReadCloser.Close()
}

// setDeadline adds 25% slack to avoid an update per chunk.
func (u *Upload) setDeadline(now time.Time) {
	wait := u.readTimeout
	if credit := time.Duration((u.read.Load()-u.unitStart)/minUploadRate) * time.Second; u.waited > credit {
		wait = max(0, wait+credit-u.waited)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.isUntimed && (u.deadline.Sub(now) < wait || wait == 0) {
		u.deadline = now.Add(wait + wait/4)
		_ = u.control.SetReadDeadline(u.deadline) // test servers have no deadlines
	}
}

// clearDeadline keeps a slow response from making the server treat the client as disconnected.
func (u *Upload) clearDeadline() {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.deadline.IsZero() {
		u.deadline = time.Time{}
		_ = u.control.SetReadDeadline(u.deadline)
	}
}

// AllowDuplex lets the client keep sending during the response. Over HTTP/2 it removes all
// deadlines, because gRPC streams may last hours. The goroutine that writes the response header
// must call it first.
func (u *Upload) AllowDuplex() {
	if !u.stream {
		u.duplex.Store(u.control.EnableFullDuplex() == nil) // otherwise the server consumes the body
		return
	}
	u.mu.Lock()
	u.isUntimed = true
	u.mu.Unlock()
	u.clearDeadline()
}

// PrepareRejection lets Drain consume the rest of r's body after a rejection, if the server would close
// the connection instead. Some clients read only after they have sent everything, and would see only a reset.
// The goroutine that writes the response header must call it first.
func (u *Upload) PrepareRejection(r *http.Request) {
	awaitsContinue := r.Header.Get("Expect") != "" && u.BytesRead() == 0
	isIntact := u.Err() == nil || errors.As(u.Err(), new(*http.MaxBytesError))
	if !u.stream && !awaitsContinue && isIntact && MayNeedDrain(r) && r.ContentLength <= u.maxDrain {
		u.AllowDuplex()
	}
}

// MayNeedDrain reports whether r's body can be more than an HTTP/1 server discards by itself.
func MayNeedDrain(r *http.Request) bool { return r.ContentLength < 0 || r.ContentLength > maxDiscard }

const (
	// maxDiscard is in bytes. net/http discards up to twice that.
	maxDiscard = 128 << 10

	// Drain reads up to the route's max_body, but at least minMaxDrain bytes.
	minMaxDrain = 64 << 20

	// drainPause is the read timeout of Drain while the response's end is waiting for it.
	drainPause = 250 * time.Millisecond
)

// Drain sends the response, and then discards the rest of the body. With EnableFullDuplex, net/http would
// panic on two concurrent reads of the next request if it reached EOF after the handler returned.
// Beyond u.maxDrain or the read timeout, Drain makes the server close the connection.
//
// A response without a length ends only when the handler returns, and its client may have stopped
// sending to wait for that. Drain then gives up at the first pause.
//
// The handler must call Drain before it returns. The transport may read or close u even later, when
// a change of deadline would affect the connection's next request, or panic in HTTP/2.
func (u *Upload) Drain(responseHasLength bool) {
	u.mu.Lock()
	u.deadline, u.isUntimed = time.Time{}, true
	u.mu.Unlock()
	if !u.duplex.Load() || u.hasEnded.Load() {
		return
	}
	_ = u.control.Flush() // the client may be gone
	end, pause := time.Now().Add(u.readTimeout), drainPause
	if responseHasLength {
		pause = u.readTimeout
	}
	for drained, buf := int64(0), make([]byte, 32<<10); drained < u.maxDrain && time.Now().Before(end); {
		_ = u.control.SetReadDeadline(time.Now().Add(min(pause, time.Until(end))))
		n, err := u.readFrom(u.raw, buf)
		if errors.Is(err, io.EOF) || errors.Is(err, http.ErrBodyReadAfterClose) {
			_ = u.control.SetReadDeadline(time.Time{})
			return
		} else if err != nil {
			break
		}
		drained += int64(n)
	}
	_ = u.control.SetReadDeadline(time.Unix(1, 0))
}

// MissedDeadline reports whether the next chunk is overdue.
func (u *Upload) MissedDeadline(now time.Time) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.waiting.Load() && !u.deadline.IsZero() && !now.Before(u.deadline)
}
