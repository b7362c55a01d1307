//go:build !purego

package stream

import (
	"bufio"
	"bytes"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// Conn is a gRPC stream that has a connection to itself. One goroutine may call Send while another calls Receive. Any
// goroutine may call Abort.
type Conn struct {
	config Config
	conn   net.Conn
	serves bool   // this end was returned by Accept
	method string // the method that the client called

	frames *http2.Framer // reads from conn; this field and those up to the next empty line belong to the caller of Receive
	rest   []byte        // the part of the last data frame that Receive has not returned
	long   []byte        // a message that came in several frames
	taken  uint32        // bytes received since the peer's windows were last extended
	over   error         // what Receive returns once rest is empty; nil while more may come

	heard atomic.Bool // something was received since the last check of watch
	watch watch

	sending turn
	out     bytes.Buffer // collects the bytes of one write; belongs to the goroutine that holds sending
	room    room

	pending controlFrames
	gone    chan struct{} // closed by Abort

	mu    sync.Mutex
	cause error // the argument of the first Abort; guarded by mu
}

const (
	streamID = 1        // the client's first stream, which is the only one
	portion  = 64 << 10 // the largest frame, in bytes
	ahead    = 16 << 10 // the size of the read buffer, in bytes; longer reads bypass it

	maxHeaders = 8 << 10 // the largest list of headers, in bytes
)

// newConn returns a Conn that reads from r, which reads from conn.
func newConn(conn net.Conn, r *bufio.Reader, config Config) *Conn {
	c := &Conn{config: config, conn: conn, sending: make(turn, 1), gone: make(chan struct{})}
	c.room.init()
	c.frames = http2.NewFramer(nil, r)
	c.frames.SetReuseFrames()
	c.frames.SetMaxReadFrameSize(portion)
	c.frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	c.frames.MaxHeaderListSize = maxHeaders
	return c
}

// The constant alone is an HTTP/2 setting with which a client announces that its connection carries one stream, and
// that it opens the stream without waiting for the server's settings. HTTP/2 requires servers to ignore settings that
// they do not know.
const alone http2.SettingID = 0xf0a1

// Open calls method of the gRPC server at the other end of conn and returns the stream, which then owns conn. authority is
// the server's name. Open does not block.
func Open(conn net.Conn, authority, method string, config Config) *Conn {
	c := newConn(conn, bufio.NewReaderSize(conn, ahead), config)
	c.pending.buf.WriteString(http2.ClientPreface)
	c.pending.add(func(f *http2.Framer) error {
		_ = f.WriteSettings(settings(http2.Setting{ID: http2.SettingEnablePush}, http2.Setting{ID: alone, Val: 1})...)
		_ = f.WriteWindowUpdate(0, largestWindow-firstWindow)
		return writeHeaders(f, false, ":method", "POST", ":scheme", "http", ":path", method, ":authority", authority,
			"content-type", "application/grpc", "te", "trailers", "user-agent", "noria")
	})
	c.startWatch()
	go c.writePending()
	return c
}

// settings returns the settings that a Conn sends first.
func settings(more ...http2.Setting) []http2.Setting {
	return append(more,
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: largestWindow},
		http2.Setting{ID: http2.SettingMaxFrameSize, Val: portion},
		http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: maxHeaders},
	)
}

// Method returns the full name of the called method, such as /noria.peer.v1.Peer/Talk. It is set only at the end that Accept
// returned.
func (c *Conn) Method() string { return c.method }

// Abort closes the connection. Receive then returns err, unless the stream has already ended. Abort does not wait for calls
// of Send or Receive.
func (c *Conn) Abort(err error) {
	c.mu.Lock()
	again := c.cause != nil
	if !again {
		c.cause = err
		close(c.gone)
	}
	c.mu.Unlock()
	if !again {
		c.watch.stop()
		c.conn.Close()
	}
}

// abortCause returns the argument of the first Abort, or err if Abort was not called.
func (c *Conn) abortCause(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cause != nil {
		return c.cause
	}
	return err
}
