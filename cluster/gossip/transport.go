package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

// A joinTransport wraps Config.Transport or sockets, and adds the advertised address. It dials
// joins itself, because memberlist's dialing takes no context and flattens errors to text.
type joinTransport struct {
	memberlist.NodeAwareTransport
	ip      net.IP // advertised
	port    int
	streams chan net.Conn // for memberlist; routeStreams sends to it

	openStreams atomic.Int64 // incoming ones

	mu       sync.Mutex
	closed   bool                    // guarded by mu
	attempts map[string]*joinAttempt // by token; guarded by mu
	tokens   int                     // tokens issued; guarded by mu
	dial     func(context.Context, string) (net.Conn, error)
}

type joinAttempt struct {
	addr         string
	responseWait time.Duration
	dial         func(timeout time.Duration) (net.Conn, error)
	cancel       context.CancelFunc
	mu           sync.Mutex
	err          error // first network error; guarded by mu

	// Only the joining goroutine uses these.
	isAccepted bool
	prefix     string // the first bytes of the response
}

// bindTries applies to port 0, because the chosen TCP port may be taken for UDP.
const bindTries = 10

func (c Config) newTransport() (*joinTransport, error) {
	inner := c.Transport
	if inner == nil {
		at, err := parseIPPort(c.Bind)
		if err != nil {
			return nil, err
		}
		if inner, err = listen(at, c.newInputGuard()); err != nil {
			return nil, fmt.Errorf("gossip at %s: %w", c.Bind, err)
		}
	}
	w := &joinTransport{
		NodeAwareTransport: inner, streams: make(chan net.Conn), attempts: map[string]*joinAttempt{},
		dial: dialerOf(inner),
	}
	if err := w.setAdvertised(c); err != nil {
		return nil, errors.Join(fmt.Errorf("advertised gossip address: %w", err), w.Shutdown())
	}
	return w, nil
}

func listen(at netip.AddrPort, guard *inputGuard) (*sockets, error) {
	for try := 1; ; try++ {
		inner, err := openSockets(at, guard)
		used := errors.Is(err, syscall.EADDRINUSE)
		if used && at.Port() == 0 && try < bindTries {
			continue
		}
		if used {
			err = syscall.EADDRINUSE // without the address, which the caller adds
		}
		return inner, err
	}
}

type contextDialer interface {
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
}

var _ contextDialer = (*sockets)(nil)

func dialerOf(inner memberlist.NodeAwareTransport) func(context.Context, string) (net.Conn, error) {
	d, ok := inner.(contextDialer)
	if !ok {
		return func(ctx context.Context, addr string) (net.Conn, error) {
			by, _ := ctx.Deadline() // every ctx here has a deadline
			return inner.DialTimeout(addr, time.Until(by))
		}
	}
	return func(ctx context.Context, addr string) (net.Conn, error) { return d.DialContext(ctx, "tcp", addr) }
}

// FinalAdvertiseAddr returns the advertised address.
func (w *joinTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return w.ip, w.port, nil
}

func (w *joinTransport) addr() string { return net.JoinHostPort(w.ip.String(), strconv.Itoa(w.port)) }

// startAttempt registers a join, which ctx or Shutdown cancels. Pass the token to memberlist as the
// node name, so that its dial finds the attempt.
func (w *joinTransport) startAttempt(ctx context.Context, addr string, responseWait time.Duration) (token string, a *joinAttempt, err error) {
	ctx, cancel := context.WithCancel(ctx)
	a = &joinAttempt{addr: addr, responseWait: responseWait, cancel: cancel}
	a.dial = func(timeout time.Duration) (net.Conn, error) {
		dialing, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		c, err := w.dial(dialing, addr)
		if err != nil {
			return nil, a.recordErr(err)
		}
		a.isAccepted = true
		return &joinConn{Conn: c, attempt: a, stop: context.AfterFunc(ctx, func() { c.Close() })}, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed {
		cancel()
		return "", nil, ErrClosed
	}
	w.tokens++
	token = "join-" + strconv.Itoa(w.tokens)
	w.attempts[token] = a
	return token, a, nil
}

func (w *joinTransport) endAttempt(token string) {
	w.mu.Lock()
	a := w.attempts[token]
	delete(w.attempts, token)
	w.mu.Unlock()
	a.cancel()
}

func (w *joinTransport) isJoining(addr string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, a := range w.attempts {
		if a.addr == addr {
			return true
		}
	}
	return false
}

func (w *joinTransport) joiningAddrs() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	addrs := make([]string, 0, len(w.attempts))
	for _, a := range w.attempts {
		addrs = append(addrs, a.addr)
	}
	return addrs
}

// DialAddressTimeout dials through the attempt with token a.Name, if any, or else directly.
func (w *joinTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	w.mu.Lock()
	try := w.attempts[a.Name]
	w.mu.Unlock()
	if try != nil {
		return try.dial(timeout)
	}
	return w.NodeAwareTransport.DialAddressTimeout(a, timeout)
}

// Shutdown ends all attempts and shuts the transport down.
func (w *joinTransport) Shutdown() error {
	w.mu.Lock()
	first := !w.closed
	w.closed = true
	for _, a := range w.attempts {
		a.cancel()
	}
	w.mu.Unlock()
	if !first {
		return nil
	}
	ended := make(chan struct{})
	var dropping sync.WaitGroup
	dropping.Go(func() { w.drop(ended) })
	err := w.NodeAwareTransport.Shutdown()
	close(ended)
	dropping.Wait()
	return err
}

// drop drains packets and streams, which could otherwise block shutdown.
func (w *joinTransport) drop(ended <-chan struct{}) {
	for {
		select {
		case <-w.PacketCh():
		case conn := <-w.NodeAwareTransport.StreamCh():
			conn.Close()
		case <-ended:
			return
		}
	}
}

// recordErr stores err if it is the first, and returns it.
func (a *joinAttempt) recordErr(err error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil && a.err == nil {
		a.err = err
	}
	return err
}

func (a *joinAttempt) firstErr() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// A joinConn records the errors of a connection in its attempt.
type joinConn struct {
	net.Conn
	attempt *joinAttempt
	stop    func() bool
}

func (c *joinConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.attempt.prefix += string(b[:min(n, prefixLength-len(c.attempt.prefix))])
	return n, c.attempt.recordErr(err)
}

func (c *joinConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.attempt.recordErr(err)
}

// SetDeadline replaces memberlist's timeout, which is the same for connecting and for all streams.
func (c *joinConn) SetDeadline(time.Time) error {
	return c.Conn.SetDeadline(time.Now().Add(c.attempt.responseWait))
}

func (c *joinConn) Close() error {
	c.stop()
	return c.Conn.Close()
}
