package clustertest

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A conn is one end of a connection.
type conn struct {
	net           *Net
	local, remote *net.TCPAddr
	in, out       *pipe
	discards      atomic.Bool // Close drops the bytes in transit
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) Read(b []byte) (int, error) {
	k, err := c.in.read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = opError("read", c.remote, err)
	}
	return k, err
}

func (c *conn) Write(b []byte) (int, error) {
	k, err := c.out.write(b)
	if err != nil {
		err = opError("write", c.remote, err)
	}
	return k, err
}

// SetLinger is that of net.TCPConn, but only distinguishes 0 from other values.
func (c *conn) SetLinger(seconds int) error {
	c.discards.Store(seconds == 0)
	return nil
}

func (c *conn) Close() error {
	if c.discards.Load() {
		c.out.mu.Lock()
		c.out.queue, c.out.size = nil, 0
		c.out.mu.Unlock()
	}
	c.end(io.EOF)
	return nil
}

// end closes this end. The other end reads the bytes in transit, then gets err.
func (c *conn) end(err error) {
	c.out.finish(err)
	c.in.abandon()
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.in.setDeadline(&c.in.readBy, t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.out.setDeadline(&c.out.writeBy, t) }
func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// A pipe is one direction of a connection: a bounded queue of bytes.
type pipe struct {
	mu      sync.Mutex
	moved   sync.Cond // something below changed
	queue   []chunk   // guarded by mu, like all fields below
	size    int       // bytes in queue
	end     error     // returned to the reader once queue is empty; nil while the writer may write
	endAt   time.Time // when end reaches the reader
	gone    bool      // the reader has closed its end
	stalled bool      // nothing reaches the reader
	mute    bool      // the writer does not learn that the reader is gone
	latency time.Duration
	readBy  deadline
	writeBy deadline
}

type chunk struct {
	bytes []byte
	at    time.Time // when it reaches the reader
}

type deadline struct {
	at    time.Time // zero for none
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func newPipe() *pipe {
	p := &pipe{}
	p.moved.L = &p.mu
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		here := func(at time.Time) bool { return !p.stalled && !time.Now().Before(at) }
		switch {
		case p.gone:
			return 0, net.ErrClosed
		case p.readBy.passed():
			return 0, os.ErrDeadlineExceeded
		case len(b) == 0:
			return 0, nil
		case len(p.queue) > 0 && here(p.queue[0].at):
			return p.takeBytes(b), nil
		case len(p.queue) == 0 && p.end != nil && here(p.endAt):
			return 0, p.end
		}
		p.moved.Wait()
	}
}

// takeBytes copies bytes of the first chunk to b. p.mu is held.
func (p *pipe) takeBytes(b []byte) int {
	k := copy(b, p.queue[0].bytes)
	p.size -= k
	if p.queue[0].bytes = p.queue[0].bytes[k:]; len(p.queue[0].bytes) == 0 {
		p.queue = p.queue[1:]
	}
	p.moved.Broadcast()
	return k
}

func (p *pipe) write(b []byte) (done int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		room := min(pipeBytes-p.size, len(b)-done)
		switch {
		case p.end != nil:
			return done, net.ErrClosed
		case p.writeBy.passed():
			return done, os.ErrDeadlineExceeded
		case p.gone && !p.mute:
			return done, syscall.ECONNRESET
		case done == len(b):
			return done, nil
		case room > 0:
			p.queue = append(p.queue, chunk{append([]byte(nil), b[done:done+room]...), p.arrival()})
			p.size += room
			done += room
		default:
			p.moved.Wait()
		}
	}
}

// arrival returns the time at which bytes that are sent at this moment arrive, and wakes the reader at that time. p.mu is held.
func (p *pipe) arrival() time.Time {
	at := time.Now().Add(p.latency)
	if p.latency > 0 {
		time.AfterFunc(time.Until(at), p.wake)
	}
	p.moved.Broadcast()
	return at
}

// wake wakes all waiting readers and writers. It takes the lock, so that no reader or writer misses the signal after it has
// checked the pipe and before it waits.
func (p *pipe) wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved.Broadcast()
}

func (p *pipe) finish(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.end == nil {
		p.end, p.endAt = err, p.arrival()
	}
	p.writeBy.stop()
}

func (p *pipe) abandon() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.gone, p.queue, p.size = true, nil, 0
	p.readBy.stop()
	p.moved.Broadcast()
}

func (p *pipe) setRoute(stalled, mute bool, latency time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalled, p.mute, p.latency = stalled, mute, latency
	p.moved.Broadcast()
}

func (p *pipe) setDeadline(d *deadline, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	d.stop()
	d.at = t
	if !t.IsZero() {
		d.timer = time.AfterFunc(time.Until(t), p.wake)
	}
	p.moved.Broadcast()
	return nil
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}

// parseAddr parses IP:port. Addresses in this network are IP addresses, because it has no host names.
