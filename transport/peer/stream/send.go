//go:build !purego

package stream

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/status"
)

// Lengths in bytes.
const (
	header = 9 // the header of a frame
	prefix = 5 // what gRPC writes before a message: a compression flag and the length
)

var errNoRoom = errors.New("the client's window is full")

// Send sends a message. It does not keep message. At the end that Open returned, Send blocks while the peer's window is
// full. Another goroutine has to call Receive meanwhile, because Receive reads the updates of the window. At the end that
// Accept returned, a full window is an error.
//
// If Send fails, Receive may return a better reason, because a peer that ends a stream sends one.
func (c *Conn) Send(message []byte) error {
	var before [prefix]byte
	binary.BigEndian.PutUint32(before[1:], uint32(len(message)))
	for head, left := before[:], message; len(head)+len(left) > 0; {
		n := c.room.claim(min(len(head)+len(left), portion-header))
		if n == 0 {
			if err := c.waitForRoom(); err != nil {
				return c.abortCause(err)
			}
			continue
		}
		k := min(n, len(head))
		c.sending.take()
		err := c.flush(head[:k], left[:n-k])
		c.sending.pass()
		if err != nil {
			return c.abortCause(err)
		}
		c.writePending()
		head, left = head[k:], left[n-k:]
	}
	return nil
}

// maxText limits the message that End sends, in bytes, so that the client accepts it as a header.
const maxText = 1 << 10

// End sends err's gRPC status to the client as the end of the stream. It closes the connection when the client has closed
// it, or after Config.Wait. Only the end that Accept returned may call it, after the last Send. Messages that arrive
// meanwhile are lost.
func (c *Conn) End(err error) {
	timer := time.AfterFunc(c.config.Wait, func() { c.Abort(errGone) })
	defer timer.Stop()
	st := status.Convert(err)
	text := st.Message()
	text = text[:min(len(text), maxText)]
	c.pending.add(func(w *http2.Framer) error {
		return writeHeaders(w, true, "grpc-status", strconv.Itoa(int(st.Code())), "grpc-message", escape(text))
	})
	c.sending.take()
	err = c.flush(nil, nil)
	c.sending.pass()
	if err == nil {
		// If the connection were closed with unread data, the client might never receive the status.
		_, _ = io.Copy(io.Discard, c.conn)
	}
	c.Abort(errGone)
}

// waitForRoom waits until the peer's window may have room. The end that Accept returned must not wait, because its one
// goroutine also reads the updates of the window.
func (c *Conn) waitForRoom() error {
	if c.serves {
		return errNoRoom
	}
	select {
	case <-c.room.more:
		return nil
	case <-c.gone:
		return errGone
	}
}

// flush writes the pending control frames, and then a data frame that joins the two given slices, unless both are empty. The
// caller holds c.sending.
func (c *Conn) flush(head, rest []byte) error {
	defer c.out.Reset()
	c.pending.move(&c.out)
	if n := len(head) + len(rest); n > 0 {
		c.out.Write([]byte{byte(n >> 16), byte(n >> 8), byte(n), byte(http2.FrameData), 0, 0, 0, 0, streamID})
		c.out.Write(head)
		c.out.Write(rest)
	}
	if c.out.Len() == 0 {
		return nil
	}
	_, err := c.conn.Write(c.out.Bytes())
	return err
}

// Windows of HTTP/2, in bytes.
const (
	largestWindow = 1<<31 - 1
	firstWindow   = 1<<16 - 1 // applies until the peer sets another
	firstFrame    = 1 << 14   // the largest frame, until the peer sets another
)

// room is the space in the peer's windows. The stream and its connection have one window each.
type room struct {
	more chan struct{} // has a value when the windows may have grown since a Send found them full

	mu      sync.Mutex
	stream  int64 // may be negative; guarded by mu
	conn    int64 // guarded by mu
	initial int64 // the peer's initial window of a stream; guarded by mu
	frame   int64 // the largest frame that the peer accepts; guarded by mu
}

func (r *room) init() {
	r.more = make(chan struct{}, 1)
	r.stream, r.conn, r.initial, r.frame = firstWindow, firstWindow, firstWindow, firstFrame
}

// claim reserves room for one frame of up to the given number of bytes. It returns the size of the frame, 0 if a window
// is full.
func (r *room) claim(most int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := max(0, min(int64(most), r.stream, r.conn, r.frame))
	r.stream -= n
	r.conn -= n
	return int(n)
}

// grow applies a window update.
func (r *room) grow(f *http2.WindowUpdateFrame) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if f.StreamID == 0 {
		r.conn = min(r.conn+int64(f.Increment), largestWindow)
	} else {
		r.stream = min(r.stream+int64(f.Increment), largestWindow)
	}
	r.signalMore()
}

// set applies the peer's settings. It returns an error if one of them is invalid.
func (r *room) set(f *http2.SettingsFrame) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.signalMore()
	return f.ForeachSetting(func(s http2.Setting) error {
		switch s.ID {
		case http2.SettingInitialWindowSize:
			r.stream += int64(s.Val) - r.initial
			r.initial = int64(s.Val)
		case http2.SettingMaxFrameSize:
			r.frame = int64(s.Val)
		default: // the other settings concern features that a Conn does not use
		}
		return s.Valid()
	})
}

// signalMore wakes a Send that waits for room. The caller holds mu.
func (r *room) signalMore() {
	select {
	case r.more <- struct{}{}:
	default:
	}
}

// controlFrames wait to be written, such as answers to pings. They go out with the next message, or at once if no Send is
// writing. So the caller of Receive never waits for a write, and two ends that both wait for the other to read cannot block
// each other.
type controlFrames struct {
	some atomic.Bool

	mu  sync.Mutex
	buf bytes.Buffer // guarded by mu
}

// add appends the frames that f writes, and returns how many bytes are pending.
func (d *controlFrames) add(f func(*http2.Framer) error) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = f(http2.NewFramer(&d.buf, nil)) // a buffer returns no error, and this package writes only valid frames
	d.some.Store(true)
	return d.buf.Len()
}

// move moves the pending frames to out.
func (d *controlFrames) move(out *bytes.Buffer) {
	if !d.some.Load() {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	out.Write(d.buf.Bytes())
	d.buf.Reset()
	d.some.Store(false)
}

// maxPending limits the pending control frames, in bytes. It is enough to answer some hundred pings.
const maxPending = 4 << 10

var errDeaf = errors.New("the peer sends requests but does not read responses")

// reply queues the frames that f writes and returns without waiting for the write.
func (c *Conn) reply(f func(*http2.Framer) error) error {
	if c.pending.add(f) > maxPending {
		return errDeaf
	}
	go c.writePending()
	return nil
}

// writePending writes the pending control frames. If another goroutine is writing, that one does it.
func (c *Conn) writePending() {
	for c.pending.some.Load() && c.sending.try() {
		err := c.flush(nil, nil)
		c.sending.pass()
		if err != nil {
			return // Receive returns the reason
		}
	}
}

// turn is a lock for writes to a connection. A mutex would save 20 ns a message. But a goroutine that waits for a mutex
// stops the clock of a testing/synctest bubble, so in such tests a peer that reads nothing would never time out.
type turn chan struct{}

// take waits for the lock and takes it.
func (t turn) take() { t <- struct{}{} }

// try takes the lock if it is free, and reports whether it did.
func (t turn) try() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

// pass releases the lock.
func (t turn) pass() { <-t }
