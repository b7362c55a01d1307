package shed

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/noriahq/noria/transport/socket"
)

// Conns configures the bounds of a Listener.
type Conns struct {
	// Max is the maximum number of connections. Default: 16,384. Each costs a file descriptor and some 20 KB. Further
	// connections are closed at once, so that the clients of existing ones still get answers.
	Max int

	// PerClient is the maximum number of connections from one address, or from one /64 with IPv6. Default: 4,096. A
	// lower value keeps one client from using up all connections. A higher one is needed if all clients come through
	// one load balancer.
	PerClient int

	// Stall is how long a client may read nothing while there is something to write. After that Run closes the
	// connection. Default: 5m. A client that reads slowly may take any time.
	Stall time.Duration

	// Log receives a line about closed connections, at most once in ten seconds. Default: none are logged.
	Log *slog.Logger

	// Name is the name of the port in the log.
	Name string
}

// A Listener accepts a bounded number of connections and closes further ones at once. If clients had to wait for room
// instead, as with netutil.LimitListener, they could not distinguish that from a dead node. Its methods are safe for
// concurrent use.
type Listener struct {
	net.Listener
	config Conns

	mu   sync.Mutex
	in   int
	from map[netip.Addr]int       // number of connections by client; guarded by mu
	all  map[*clientConn]struct{} // guarded by mu

	full, crowded, stalled atomic.Uint64
	lastLogged             atomic.Int64 // time of the last log line, in Unix seconds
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
	return &Listener{Listener: l, config: c, from: map[netip.Addr]int{}, all: map[*clientConn]struct{}{}}
}

// ConnStats has the counts of a Listener.
type ConnStats struct {
	Open    int    // number of open connections
	Full    uint64 // refused because Conns.Max connections were open
	Crowded uint64 // refused because their client had Conns.PerClient connections open
	Stalled uint64 // closed because their client read nothing for Conns.Stall
}

// Stats returns the counts of l.
func (l *Listener) Stats() ConnStats {
	l.mu.Lock()
	open := l.in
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
		if why := l.enter(client); why != "" {
			l.logRefused(why)
			_ = c.Close() // nothing has used the connection
			continue
		}
		g := &clientConn{Conn: c}
		g.leave = sync.OnceFunc(func() { l.leave(client, g) })
		l.mu.Lock()
		l.all[g] = struct{}{}
		l.mu.Unlock()
		return g, nil
	}
}

// enter makes room for a connection of client. If there is none, it returns the reason.
func (l *Listener) enter(client netip.Addr) (why string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.in >= l.config.Max:
		l.full.Add(1)
		return "connection limit reached"
	case client.IsValid() && l.from[client] >= l.config.PerClient:
		l.crowded.Add(1)
		return "per-client connection limit reached"
	}
	l.in++
	if client.IsValid() {
		l.from[client]++
	}
	return ""
}

// leave frees the room of g, a connection of client.
func (l *Listener) leave(client netip.Addr, g *clientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.all, g)
	l.in--
	l.from[client]--
	if l.from[client] <= 0 {
		delete(l.from, client)
	}
}

// logRefused logs that a connection was refused.
func (l *Listener) logRefused(why string) {
	now := time.Now().Unix()
	if last := l.lastLogged.Load(); now-last >= 10 && l.lastLogged.CompareAndSwap(last, now) {
		l.config.Log.Warn("connections rejected", "port", l.config.Name, "err", why)
	}
}

// clientOf returns the address that identifies the client of c. It is invalid if c has none.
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

// A clientConn is a connection that the Listener has accepted.
type clientConn struct {
	net.Conn
	leave  func()
	writes atomic.Int64 // odd while a write is under way; one goroutine writes at a time, as in servers
	stall  socket.Stall // only used by Listener.Run
}

// Write implements net.Conn.
func (g *clientConn) Write(b []byte) (int, error) {
	g.writes.Add(1)
	n, err := g.Conn.Write(b)
	g.writes.Add(1)
	return n, err
}

// Close closes the connection and makes room for another one.
func (g *clientConn) Close() error {
	g.leave()
	return g.Conn.Close()
}

// Packages http and socket detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
} = (*clientConn)(nil)

// CloseWrite closes the sending side, if the connection supports that. A client that is refused in the middle of a
// request can then read the answer.
func (g *clientConn) CloseWrite() error {
	if c, ok := g.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return nil
}

// NetConn returns the underlying connection.
func (g *clientConn) NetConn() net.Conn { return g.Conn }

// checksPerStall is how many times connections and streams are checked per stall timeout.
const checksPerStall = 4

// Run closes connections whose clients read nothing for Conns.Stall, until ctx ends. It returns nil. If Run is not
// called they stay open.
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

// closeStalled closes the connections whose clients have read nothing for too long at the time now.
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
		g.leave()
		socket.Reset(g.Conn)
	}
	if n := len(stalled); n > 0 {
		l.stalled.Add(uint64(n))
		l.config.Log.Warn("connections closed: their clients stopped reading", "port", l.config.Name, "closed", n, "waited", l.config.Stall)
	}
}
