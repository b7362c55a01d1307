package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/admit/feedback"
	"github.com/noriahq/noria/internal/port/socket"
)

// errResponseTimeout is a net.Error whose Timeout is true.
var errResponseTimeout = fmt.Errorf("timeout awaiting response headers, or room for the request body: %w", context.DeadlineExceeded)

// errUnprocessed ends a round trip that net/http would start over. Over HTTP/2 it does that without a bound.
var errUnprocessed = errors.New("the HTTP/2 connection has not processed the request")

// A roundTrip sends one request to a host. It times out the upstream, but not the client: the route's
// timeout runs from the connection, or from the last part of the body that the client has supplied.
type roundTrip struct {
	generation *generation
	request    *http.Request
	cancel     context.CancelCauseFunc
	hooks      httptrace.ClientTrace

	restart error // errUnprocessed or nil; net/http calls the hooks that set it on the goroutine of run

	isDialing, isHTTP2, hasWrittenHeaders atomic.Bool

	mu           sync.Mutex
	lane         *lane         // guarded by mu once the request is sent
	isReserved   bool          // guarded by mu; see generation.reserve
	timer        *time.Timer   // guarded by mu; nil before the first connection
	conn         net.Conn      // guarded by mu; nil before the first connection
	stall        *socket.Stall // guarded by mu; nil before conn is sampled
	progressAt   time.Time     // guarded by mu
	awaitsClient bool          // guarded by mu
	sent         int64         // guarded by mu; bytes of the body
	isTimedOut   bool          // guarded by mu
	hasReturned  bool          // guarded by mu
	isOver       bool          // guarded by mu
}

func newRoundTrip(g *generation, r *http.Request) *roundTrip {
	t := &roundTrip{generation: g, request: r, lane: g.shared.Load()}
	t.hooks.GetConn, t.hooks.GotConn, t.hooks.WroteHeaders = t.onGetConn, t.onGotConn, t.onWroteHeaders
	switch {
	case r.URL.Scheme == "http":
	case r.Header.Get("Upgrade") != "":
		t.lane = g.upgradeLane()
	case r.ContentLength > largeBody && !g.host.isHTTP1.Load():
		t.lane, t.isReserved = g.reserve(nil), true
	}
	return t
}

func (t *roundTrip) run() (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(t.request.Context())
	t.cancel = cancel
	transport := handshakeTransport{t.lane.Transport, t.generation.host.timeout}
	res, err := transport.RoundTrip(t.outgoing(httptrace.WithClientTrace(ctx, &t.hooks)))
	if t.stopTimer() {
		if err == nil {
			_ = res.Body.Close() // it has arrived too late
		}
		err = errResponseTimeout
	}
	if err != nil {
		err = cmp.Or(t.restart, err)
		t.end(err)
		return nil, t.classify(err)
	}
	res.Request = t.request
	if res.StatusCode == http.StatusSwitchingProtocols {
		t.end(nil) // the body is the connection, which net/http has given up
	} else {
		res.Body = abortableBody{res.Body, t}
	}
	return res, nil
}

// outgoing returns the request for net/http.
func (t *roundTrip) outgoing(ctx context.Context) *http.Request {
	out := t.request.WithContext(ctx)
	if out.URL.Scheme == "h2c" {
		out.URL = new(*out.URL)
		out.URL.Scheme = "http"
	}
	for _, name := range [...]string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values := out.Header[name]; len(values) > 0 && values[0] == "" { // net/http would take it for a key
			out.Header = out.Header.Clone()
			delete(out.Header, name)
			out.Header[strings.ToLower(name)] = values
		}
	}
	if out.Body == nil || out.Body == http.NoBody {
		return out
	}
	out.Body, out.GetBody = watchedBody{out.Body, t}, nil
	// Without GetBody, the error of an HTTP/2 stream says more than a restart would.
	if getBody := t.request.GetBody; getBody != nil && t.generation.host.isHTTP1.Load() {
		out.GetBody = func() (io.ReadCloser, error) {
			again, err := getBody()
			return watchedBody{again, t}, err
		}
	}
	return out
}

// classify wraps the error of a request that provably did not run. net/http exports none of these errors.
func (t *roundTrip) classify(err error) error {
	switch text := err.Error(); {
	case t.isDialing.Load():
		return &feedback.UnsentError{Err: err, IsUnreachable: true}
	case strings.Contains(text, `malformed HTTP response "\x00\x00`): // an HTTP/2 frame
		return fmt.Errorf("%w: the upstream supports only HTTP/2; use h2c:// instead of http://, and no upgrade", err)
	case errors.Is(err, errResponseTimeout): // the headers may still be on their way
	case errors.Is(err, errUnprocessed), !t.hasWrittenHeaders.Load(), text == "http: server closed idle connection",
		strings.Contains(text, "received Server's graceful shutdown GOAWAY"), strings.Contains(text, "; REFUSED_STREAM; received from peer"):
		return &feedback.UnsentError{Err: err}
	}
	return err
}

// preventRestart reports whether net/http is looking for another connection after one with HTTP/2, and then cancels that.
func (t *roundTrip) preventRestart() bool {
	if t.isHTTP2.Load() && t.restart == nil {
		t.restart = errUnprocessed
		t.cancel(t.restart)
	}
	return t.restart != nil
}

// onGetConn may be called again, because net/http starts over if an HTTP/1 connection has gone stale.
func (t *roundTrip) onGetConn(string) { t.isDialing.Store(!t.preventRestart()) }

func (t *roundTrip) onWroteHeaders() { t.hasWrittenHeaders.Store(true) }

func (t *roundTrip) onGotConn(info httptrace.GotConnInfo) {
	if t.preventRestart() {
		return
	}
	r := t.request
	secure, isTLS := info.Conn.(*tls.Conn)
	isUpgrade := r.Header.Get("Upgrade") != ""
	isHTTP2 := !isUpgrade && (r.URL.Scheme == "h2c" || isTLS && secure.ConnectionState().NegotiatedProtocol == "h2")
	t.isDialing.Store(false)
	t.isHTTP2.Store(isHTTP2)
	if host := t.generation.host; !isUpgrade && host.isHTTP1.Load() == isHTTP2 {
		host.isHTTP1.Store(!isHTTP2)
	}
	if x := exchangeOf(r); x != nil && x.upload != nil { // a health check has no exchange
		x.upload.SetUpstreamHTTP2(isHTTP2)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.conn, t.stall, t.progressAt = info.Conn, nil, time.Now()
	if t.timer == nil {
		t.timer = time.AfterFunc(t.generation.host.timeout/samplesPerTimeout, t.onTimer)
	}
}

// samplesPerTimeout is how often the timer looks for progress that a socket's buffer hides.
const samplesPerTimeout = 8

// hasSocketProgress reports whether the upstream has taken part of a large HTTP/1 body since the last call.
// The system buffers megabytes, so the body's reads do not show that. The caller holds t.mu.
func (t *roundTrip) hasSocketProgress(now time.Time) bool {
	if t.sent <= largeBody || t.isHTTP2.Load() || t.hasReturned {
		return false
	}
	if t.stall == nil {
		t.stall = new(socket.Stall)
		t.stall.Look(t.conn, 0, now) // begins the write
		t.stall.Look(t.conn, 0, now) // takes the first sample
		return false
	}
	return t.stall.Look(t.conn, 0, now) == 0
}

func (t *roundTrip) onTimer() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, timeout := time.Now(), t.generation.host.timeout
	if t.hasSocketProgress(now) || t.awaitsClient {
		t.progressAt = now
	}
	left := timeout - now.Sub(t.progressAt)
	switch {
	case t.hasReturned:
	case left > 0:
		t.timer.Reset(min(left, timeout/samplesPerTimeout))
	default:
		t.isTimedOut = true
		t.cancel(errResponseTimeout)
	}
}

// stopTimer reports whether the round trip has timed out.
func (t *roundTrip) stopTimer() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hasReturned = true
	if t.timer != nil {
		t.timer.Stop()
	}
	return t.isTimedOut
}

// end cancels what remains of the round trip, and releases its lane.
func (t *roundTrip) end(cause error) {
	t.cancel(cause)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isReserved && !t.isOver {
		t.generation.release(t.lane)
	}
	t.isOver = true
}

// A watchedBody is the body of a roundTrip's request.
type watchedBody struct {
	io.ReadCloser
	trip *roundTrip
}

// Read implements io.Reader.
func (b watchedBody) Read(p []byte) (int, error) {
	t := b.trip
	t.mu.Lock()
	t.awaitsClient = true
	t.mu.Unlock()
	n, err := b.ReadCloser.Read(p)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.awaitsClient, t.progressAt, t.sent = false, time.Now(), t.sent+int64(n)
	if t.sent > largeBody && !t.isReserved && !t.isOver && t.isHTTP2.Load() {
		t.isReserved = true
		t.generation.reserve(t.lane)
	}
	return n, err
}

// An abortableBody is a response body whose Close interrupts a pending Read, and disconnects from an
// upstream that is still sending. Idle timeouts depend on that.
//
// Since Go 1.27, closing an HTTP/1 body alone is not enough: net/http first drains it in the
// background. That competes with a concurrent Read, which may then report EOF for a truncated body.
type abortableBody struct {
	io.ReadCloser
	trip *roundTrip
}

// Close implements io.Closer. A connection whose response was read to the end stays reusable.
func (b abortableBody) Close() error {
	b.trip.end(net.ErrClosed)
	return b.ReadCloser.Close()
}
