package gateway

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/port/socket"
)

// A client that stops reading is disconnected after maxClientTimeout or, near capacity
// (Config.Crowded), after the route's idle_timeout clamped to these bounds.
//
// The minimum allows for pausing radio links and slow readers, whose progress is invisible until a
// sixteenth of the buffers (up to 400 KB) is free. The maximum exists because idle_timeout is meant
// for upstreams and may be hours.
const (
	minClientTimeout = 10 * time.Second
	maxClientTimeout = 5 * time.Minute
)

// smallChunkSize is the write size in bytes for HTTP/2 clients whose busyTimeout is under a minute.
// Stream windows grow in steps of this size, so a larger write would look like one long stall.
const smallChunkSize = 4 << 10

// A client is the receiver of one response. It is disconnected if it stops reading.
type client struct {
	busyTimeout time.Duration // applies near capacity
	stream      bool          // an HTTP/2 stream
	conn        net.Conn      // nil if unknown
	stall       socket.Stall  // used by stallMonitor.checkAll only

	mu           sync.Mutex
	writer       http.ResponseWriter // guarded by mu; nil after the response
	disconnected bool                // guarded by mu
}

// watchForStalls aborts the response if the client stops reading or the upstream is silent for
// longer than idle (0 for no timeout).
func (x *exchange) watchForStalls(p *progress, r *http.Request, upstream io.Closer, idle time.Duration) {
	p.route, p.upstream, p.idle = x.backend.route.Name, upstream, idle
	c := &p.client
	c.busyTimeout = min(max(x.backend.route.IdleTimeout, minClientTimeout), maxClientTimeout)
	c.writer, c.stream = x.writer, r.ProtoMajor >= 2
	c.stall.Stream = c.stream
	c.conn, _ = r.Context().Value(connKey{}).(net.Conn)
	if c.stream && c.busyTimeout < time.Minute {
		p.maxChunk = smallChunkSize
	}
	x.progress = p
	x.gateway.stalls.add(p)
}

// disconnectIfStalled returns the length of the stall if it disconnected c, and otherwise 0. chunk
// identifies the pending write.
func (c *client) disconnectIfStalled(chunk int64, now time.Time, crowded bool) time.Duration {
	waited, timeout := c.stall.Look(c.conn, chunk, now), maxClientTimeout
	if crowded {
		timeout = c.busyTimeout
	}
	if waited < timeout {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writer == nil || c.disconnected {
		return 0
	}
	c.disconnected = true
	if c.conn != nil && !c.stream {
		socket.Reset(c.conn)
		return waited
	}
	_ = http.NewResponseController(c.writer).SetWriteDeadline(time.Unix(1, 0)) // a writer without deadlines does not block
	return waited
}

func (c *client) releaseWriter() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writer = nil
}

func (c *client) isDisconnected() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.disconnected
}

// connKey is the context key of the client's net.Conn.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}
