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

// end closes c. The peer reads the bytes in transit, then err.
func (c *conn) end(err error) {
	c.out.closeWrite(err)
	c.in.closeRead()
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
	mu           sync.Mutex
	changed      sync.Cond
	queue        []chunk   // guarded by mu, like all fields below
	size         int       // bytes in queue
	end          error     // returned once queue drains; nil while open
	endAt        time.Time // when end reaches the reader
	readerClosed bool
	stalled      bool // nothing reaches the reader
	hidesReset   bool // the writer does not see readerClosed
	latency      time.Duration
	readBy       deadline
	writeBy      deadline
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
	p.changed.L = &p.mu
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		here := func(at time.Time) bool { return !p.stalled && !time.Now().Before(at) }
		switch {
		case p.readerClosed:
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
		p.changed.Wait()
	}
}

// takeBytes requires p.mu.
func (p *pipe) takeBytes(b []byte) int {
	k := copy(b, p.queue[0].bytes)
	p.size -= k
	if p.queue[0].bytes = p.queue[0].bytes[k:]; len(p.queue[0].bytes) == 0 {
		p.queue = p.queue[1:]
	}
	p.changed.Broadcast()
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
		case p.readerClosed && !p.hidesReset:
			return done, syscall.ECONNRESET
		case done == len(b):
			return done, nil
		case room > 0:
			p.queue = append(p.queue, chunk{append([]byte(nil), b[done:done+room]...), p.arrival()})
			p.size += room
			done += room
		default:
			p.changed.Wait()
		}
	}
}

// arrival returns when bytes sent now arrive, and wakes the reader then. p.mu is held.
func (p *pipe) arrival() time.Time {
	at := time.Now().Add(p.latency)
	if p.latency > 0 {
		time.AfterFunc(time.Until(at), p.wake)
	}
	p.changed.Broadcast()
	return at
}

// wake takes the lock to avoid lost wakeups.
func (p *pipe) wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed.Broadcast()
}

func (p *pipe) closeWrite(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.end == nil {
		p.end, p.endAt = err, p.arrival()
	}
	p.writeBy.stop()
}

func (p *pipe) closeRead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readerClosed, p.queue, p.size = true, nil, 0
	p.readBy.stop()
	p.changed.Broadcast()
}

func (p *pipe) setRoute(stalled, mute bool, latency time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	isFaster := latency < p.latency
	p.stalled, p.hidesReset, p.latency = stalled, mute, latency
	if isFaster { // a process that is no longer busy reads its backlog immediately
		at := p.arrival()
		for i := range p.queue {
			if c := &p.queue[i]; c.at.After(at) {
				c.at = at
			}
		}
		if p.endAt.After(at) {
			p.endAt = at
		}
	}
	p.changed.Broadcast()
}

func (p *pipe) setDeadline(d *deadline, t time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	d.stop()
	d.at = t
	if !t.IsZero() {
		d.timer = time.AfterFunc(time.Until(t), p.wake)
	}
	p.changed.Broadcast()
	return nil
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}
