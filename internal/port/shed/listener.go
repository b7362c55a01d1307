package shed

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/internal/port/socket"
)

// Conns configures the bounds of a Listener.
type Conns struct {
	// Max limits connections, which each take a file descriptor and about 20 KB. Further ones are
	// closed immediately. Default: 16,384.
	Max int

	// PerClient limits connections per IPv4 address or IPv6 /64, so that one client cannot take
	// all. Raise it behind a load balancer. Default: 4,096.
	PerClient int

	// Stall is how long a write may make no progress before Run closes the connection. Slow readers
	// are unaffected. Default: 5m.
	Stall time.Duration

	// Log, if not nil, reports closed connections at most every ten seconds.
	Log *slog.Logger

	// Name identifies the port in logs.
	Name string
}

// A Listener closes excess connections immediately. Blocking like netutil.LimitListener would look
// like a dead node. It is safe for concurrent use.
type Listener struct {
	net.Listener
	config Conns

	mu        sync.Mutex
	open      int
	perClient map[netip.Addr]int       // guarded by mu
	all       map[*clientConn]struct{} // guarded by mu

	full, crowded, stalled atomic.Uint64
	lastLogged             atomic.Int64 // Unix seconds
}

// NewListener returns a Listener that accepts from l.
func NewListener(l net.Listener, c Conns) *Listener {
	if c.Max <= 0 {
		c.Max = 16_384
	}
	if c.PerClient <= 0 {
		c.PerClient = 4096
	}
	if c.Stall <= 0 {
		c.Stall = 5 * time.Minute
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return &Listener{Listener: l, config: c, perClient: map[netip.Addr]int{}, all: map[*clientConn]struct{}{}}
}

// ConnStats has the counts of a Listener.
type ConnStats struct {
	Open    int
	Full    uint64 // rejected by Conns.Max
	Crowded uint64 // rejected by Conns.PerClient
	Stalled uint64 // closed after Conns.Stall
}

// Stats returns the counts of l.
func (l *Listener) Stats() ConnStats {
	l.mu.Lock()
	open := l.open
	l.mu.Unlock()
	return ConnStats{Open: open, Full: l.full.Load(), Crowded: l.crowded.Load(), Stalled: l.stalled.Load()}
}

// Accept returns the next connection within the bounds.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		client := clientOf(c)
		if why := l.acquire(client); why != "" {
			l.logRejected(why)
			_ = c.Close() // nothing has used the connection
			continue
		}
		g := &clientConn{Conn: c}
		g.release = sync.OnceFunc(func() { l.release(client, g) })
		l.mu.Lock()
		l.all[g] = struct{}{}
		l.mu.Unlock()
		return g, nil
	}
}

// acquire counts a connection, or returns why it is rejected.
func (l *Listener) acquire(client netip.Addr) (why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.open >= l.config.Max:
		l.full.Add(1)
		return "connection limit reached"
	case client.IsValid() && l.perClient[client] >= l.config.PerClient:
		l.crowded.Add(1)
		return "per-client connection limit reached"
	}
	l.open++
	if client.IsValid() {
		l.perClient[client]++
	}
	return ""
}

func (l *Listener) release(client netip.Addr, g *clientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.all, g)
	l.open--
	l.perClient[client]--
	if l.perClient[client] <= 0 {
		delete(l.perClient, client)
	}
}

func (l *Listener) logRejected(why string) {
	now := time.Now().Unix()
	if last := l.lastLogged.Load(); now-last >= 10 && l.lastLogged.CompareAndSwap(last, now) {
		l.config.Log.Warn("connections rejected", "port", l.config.Name, "err", why)
	}
}

// clientOf returns c's client key, which is invalid without an IP address.
func clientOf(c net.Conn) netip.Addr {
	at, is := c.RemoteAddr().(*net.TCPAddr)
	if !is {
		return netip.Addr{}
	}
	addr := at.AddrPort().Addr().Unmap().WithZone("")
	if addr.Is4() {
		return addr
	}
	network, err := addr.Prefix(64)
	if err != nil {
		return addr
	}
	return network.Addr()
}

type clientConn struct {
	net.Conn
	release func()
	writes  atomic.Int64 // odd during a write; assumes one writer
	stall   socket.Stall // only used by Listener.Run
}

// Write implements net.Conn.
func (g *clientConn) Write(b []byte) (int, error) {
	g.writes.Add(1)
	n, err := g.Conn.Write(b)
	g.writes.Add(1)
	return n, err
}

// Close closes the connection and frees its slot.
func (g *clientConn) Close() error {
	g.release()
	return g.Conn.Close()
}

// Packages http and socket detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
} = (*clientConn)(nil)

// CloseWrite half-closes if supported, so that a client rejected mid-request can read the response.
func (g *clientConn) CloseWrite() error {
	if c, ok := g.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// NetConn returns the underlying connection.
func (g *clientConn) NetConn() net.Conn { return g.Conn }

const checksPerStall = 4

// Run closes stalled connections until ctx ends, and returns nil. Without it they stay open.
func (l *Listener) Run(ctx context.Context) error {
	ticker := time.NewTicker(l.config.Stall / checksPerStall)
	defer ticker.Stop()
	for {
		select {
		case now := <-ticker.C:
			l.closeStalled(now)
		case <-ctx.Done():
			return nil
		}
	}
}

// Writing reports whether a write to the connection of client is blocked.
func (l *Listener) Writing(client net.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for g := range l.all {
		if g.writes.Load()%2 != 0 && g.RemoteAddr().String() == client.String() {
			return true
		}
	}
	return false
}

func (l *Listener) closeStalled(now time.Time) {
	var writing, stalled []*clientConn
	l.mu.Lock()
	for g := range l.all {
		if g.writes.Load()%2 != 0 {
			writing = append(writing, g)
		}
	}
	l.mu.Unlock()
	for _, g := range writing {
		if n := g.writes.Load(); n%2 != 0 && g.stall.Look(g.Conn, n, now) >= l.config.Stall {
			stalled = append(stalled, g)
		}
	}
	for _, g := range stalled {
		g.release()
		socket.Reset(g.Conn)
	}
	if n := len(stalled); n > 0 {
		l.stalled.Add(uint64(n))
		l.config.Log.Warn("connections closed: their clients stopped reading", "port", l.config.Name, "closed", n, "waited", l.config.Stall)
	}
}
