package gateway

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/noriahq/noria/transport/socket"
)

// These constants limit the time for which a client may read nothing of its answer. Normally the timeout is mostPatience.
// While the node is crowded (see Config.Crowded), it is the route's idle_timeout, clamped to these bounds.
//
// The lower bound is needed because radio links pause for some seconds, and because a slow reader frees its buffers in steps.
// The gateway sees no progress until a sixteenth of the buffers is free, which may be 400 KB. The upper bound is needed
// because idle_timeout is meant for upstreams and may be hours.
const (
	leastPatience = 10 * time.Second
	mostPatience  = 5 * time.Minute
)

// smallPiece is the size in bytes of the pieces that are written to an HTTP/2 client whose timeout (client.patience) is under
// a minute. The window of a stream grows in steps of this size, as the client reads. A larger piece would have to wait for
// several steps, which looks like one long wait.
const smallPiece = 4 << 10

// A client is the client of one answer. It is cut off if it reads nothing while the gateway has something to write.
type client struct {
	patience time.Duration // the timeout that applies while the node is crowded
	stream   bool          // the answer is an HTTP/2 stream
	conn     net.Conn      // nil if unknown
	stall    socket.Stall  // used by stalls.checkAll only

	mu     sync.Mutex
	writer http.ResponseWriter // guarded by mu; nil after the answer has ended
	cut    bool                // guarded by mu
}

// waitFor sets the timeouts in p, which tracks the answer to r. The answer ends if the upstream is silent for longer than the
// argument idle, or if the client reads nothing. If idle is 0, the upstream has no timeout.
func (x *exchange) waitFor(p *pauses, r *http.Request, upstream io.Closer, idle time.Duration) {
	p.route, p.upstream, p.idle = x.site.route.Name, upstream, idle
	c := &p.client
	c.patience = min(max(x.site.route.IdleTimeout, leastPatience), mostPatience)
	c.writer, c.stream = x.writer, r.ProtoMajor >= 2
	c.stall.Stream = c.stream
	c.conn, _ = r.Context().Value(connKey{}).(net.Conn)
	if c.stream && c.patience < time.Minute {
		p.maxPiece = smallPiece
	}
	x.progress = p
	x.gateway.stalls.add(p)
}

// cutOff ends the answer if c has read nothing for too long. It returns the duration of that wait, or 0 if it did not end the
// answer. The argument piece identifies the piece that is being written.
func (c *client) cutOff(piece int64, now time.Time, crowded bool) time.Duration {
	waited, most := c.stall.Look(c.conn, piece, now), mostPatience
	if crowded {
		most = c.patience
	}
	if waited < most {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writer == nil || c.cut {
		return 0
	}
	c.cut = true
	if c.conn != nil && !c.stream {
		socket.Reset(c.conn)
		return waited
	}
	_ = http.NewResponseController(c.writer).SetWriteDeadline(time.Unix(1, 0)) // a writer without deadlines does not block
	return waited
}

// releaseWriter makes sure that c's ResponseWriter is not used any more.
func (c *client) releaseWriter() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writer = nil
}

// isCut reports whether c was cut off.
func (c *client) isCut() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cut
}

// connKey is the key of the client's net.Conn in the contexts of its requests.
type connKey struct{}

// withConn returns ctx with c, the connection of its requests.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}
