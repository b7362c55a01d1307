package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// Transport forwards requests to peers over gRPC, and serves theirs. It implements
// protocol.Transport and is safe for concurrent use.
type Transport struct {
	cfg          Config
	losses       lossLog
	base         time.Time
	alarm        *alarm
	count        counters
	peerErrorLog peerErrorLog
	lanes        protocol.LanePicker
	me           atomic.Pointer[identity]
	identitySet  chan struct{}           // closed when me is set
	done         chan struct{}           // closed by Close
	links        atomic.Pointer[[]*link] // replaced under mu

	deferredChecks atomic.Int64 // see maxDeferredChecks

	hasRealSockets bool // cfg.Dialer is the default

	mu       sync.Mutex
	running  sync.WaitGroup // Add under mu, and not after closed is set
	started  bool           // guarded by mu; the alarm is running
	closed   bool           // guarded by mu
	listener net.Listener   // guarded by mu
	server   *grpc.Server   // guarded by mu
}

type identity struct {
	self    protocol.Hello
	handler protocol.Handler
}

var _ protocol.Transport = (*Transport)(nil)

// New returns a Transport with the settings of c. It starts and opens nothing.
func New(c Config) (*Transport, error) {
	hasRealSockets := c.Dialer == nil
	c = c.withDefaults()
	if err := c.check(); err != nil {
		return nil, fmt.Errorf("peer.Config: %w", err)
	}
	t := &Transport{
		cfg:         c,
		base:        time.Now(),
		identitySet: make(chan struct{}),
		done:        make(chan struct{}),

		hasRealSockets: hasRealSockets,
	}
	t.alarm = newAlarm(func() instant { return time.Since(t.base) })
	t.links.Store(new([]*link))
	return t, nil
}

func (t *Transport) now() instant { return t.alarm.clock() }

// Listen implements protocol.Transport.
func (t *Transport) Listen() (addr string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return "", protocol.ErrPeerShutdown
	}
	if t.listener != nil {
		return "", errors.New("already listening for peers")
	}
	if t.cfg.Mount != nil {
		return t.cfg.advertised(t.cfg.Listen)
	}
	listener := t.cfg.Listener
	if listener == nil {
		if listener, err = net.Listen("tcp", t.cfg.Listen); err != nil {
			return "", listenError(t.cfg.Listen, err)
		}
	}
	if addr, err = t.cfg.advertised(listener.Addr().String()); err != nil {
		listener.Close()
		return "", err
	}
	t.listener = newLimitListener(listener, t)
	return addr, nil
}

func listenError(addr string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("listen for peers: %s is in use by another process: "+
			"set Listen (--peer) to another address, or to port 0 for any: %w", addr, err)
	}
	return fmt.Errorf("listen for peers on %s, which Listen (--peer) sets: %w", addr, err)
}

// Serve implements protocol.Transport. It returns the error of the listener, or nil after ctx or
// Close has ended it. A Transport serves once.
func (t *Transport) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	if t.cfg.Mount != nil {
		me, err := t.setIdentity(self, h)
		if err != nil || me == nil {
			return err
		}
		return t.cfg.Mount.serve(ctx, t, me)
	}
	server, listener, err := t.startServer(self, h) //nolint:contextcheck // each stream has its own
	if err != nil || server == nil {
		return err
	}
	stop := context.AfterFunc(ctx, server.Stop)
	defer stop()
	if err := server.Serve(listener); err != nil && !errors.Is(err, grpc.ErrServerStopped) && ctx.Err() == nil {
		return fmt.Errorf("serve peers: %w", err)
	}
	return nil
}

// startServer returns the server to run and its listener, or nil after Close.
func (t *Transport) startServer(self protocol.Hello, h protocol.Handler) (*grpc.Server, net.Listener, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return nil, nil, nil
	case t.listener == nil:
		return nil, nil, errors.New("serve peers: Listen was not called")
	case t.server != nil:
		return nil, nil, errors.New("serve peers: already served")
	}
	me := &identity{self: self, handler: h}
	t.server = grpc.NewServer(t.serverOptions()...)
	peerpb.RegisterPeerServer(t.server, &service{t: t, me: me})
	t.me.Store(me)
	close(t.identitySet)
	return t.server, t.listener, nil
}

// setIdentity sets this node's identity, for a Mount. It returns nil after Close.
func (t *Transport) setIdentity(self protocol.Hello, h protocol.Handler) (*identity, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.closed:
		return nil, nil //nolint:nilnil // closed before it served, which is no error
	case t.me.Load() != nil:
		return nil, errors.New("serve peers: already served")
	}
	me := &identity{self: self, handler: h}
	t.me.Store(me)
	close(t.identitySet)
	return me, nil
}

// identity blocks until Serve is called.
func (t *Transport) identity(ctx context.Context) (*identity, error) {
	select {
	case <-t.identitySet:
		return t.me.Load(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Peer implements protocol.Transport. Each call gets its own streams. Requests wait until Serve
// provides this node's identity.
//
// If nothing listens at addr, request errors wrap protocol.ErrPeerLost and syscall.ECONNREFUSED. A
// locally invalid request fails unsent with protocol.ErrInvalidRequest. One that the peer rejects has
// no error, but the response status Invalid.
func (t *Transport) Peer(id ring.Member, addr string) protocol.Peer {
	p := newLaneSet(t, id, addr)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		for _, l := range p.links {
			l.state, l.err = closed, protocol.ErrPeerShutdown
		}
		return p
	}
	links := slices.Concat(*t.links.Load(), p.links[:])
	t.links.Store(&links)
	return p
}

// forget unregisters p's links.
func (t *Transport) forget(p *laneSet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	links := slices.DeleteFunc(slices.Clone(*t.links.Load()), func(l *link) bool { return l == p.links[l.lane] })
	t.links.Store(&links)
}

// start runs f in a goroutine that Close waits for, and starts the alarm at its first call. It
// returns false after Close.
func (t *Transport) start(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	if !t.started {
		t.started = true
		timer := clock.NewTimer(t.hasRealSockets)
		t.alarm.open(timer)
		t.running.Go(func() {
			for timer.Wait() {
				t.alarm.check(func() []*link { return *t.links.Load() })
			}
		})
	}
	t.running.Go(f)
	return true
}

// Handshake implements protocol.Transport.
func (t *Transport) Handshake(ctx context.Context, addr string) (protocol.Hello, error) {
	var hello protocol.Hello
	err := t.withConn(ctx, addr, func(ctx context.Context, c peerpb.PeerClient) error {
		var p peer.Peer
		resp, err := c.Greet(ctx, &peerpb.GreetRequest{}, grpc.Peer(&p))
		if err != nil {
			return err
		}
		hello = fromProto(resp.GetHello())
		return t.identify(p.AuthInfo, hello.ID)
	})
	if err != nil {
		return protocol.Hello{}, fmt.Errorf("greet %s: %w", addr, err)
	}
	return hello, nil
}

// Close implements protocol.Transport. It blocks until all goroutines of t have ended.
func (t *Transport) Close() error {
	t.mu.Lock()
	again := t.closed
	t.closed = true
	listener, server := t.listener, t.server
	t.mu.Unlock()
	if !again {
		close(t.done)
		t.alarm.close()
	}
	for _, l := range *t.links.Load() {
		l.shutdown(protocol.ErrPeerShutdown)
	}
	if server != nil {
		server.Stop()
	}
	t.running.Wait()
	if listener == nil || server != nil || again {
		return nil
	}
	return listener.Close()
}
