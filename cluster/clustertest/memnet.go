// Package clustertest runs an in-memory cluster with fault injection, for testing Noria and
// programs that embed a node.
package clustertest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	pipeBytes   = 64 << 10          // buffer per direction; Write blocks when full
	backlog     = 128               // pending connections; more are refused
	packetQueue = 1024              // unread packets; more are dropped
	maxInFlight = 1 << 16           // packets in transit; more are dropped
	dialTimeout = 127 * time.Second // as on Linux
)

// A Net is an in-memory IP network that simulates host and link failures. It works without a
// testing/synctest bubble, or in the one that created it.
//
// Host arguments may also be "host:port". Methods are safe for concurrent use, and only Dial blocks.
type Net struct {
	mu          sync.Mutex
	rng         *rand.Rand               // guarded by mu, like all fields below
	sockets     map[string]*socket       // by host:port
	conns       map[*conn]struct{}       // both ends of each connection
	partitioned map[[2]string]struct{}   // by source and destination host
	rules       map[rule]Verdict         // of firewalls
	frozen      map[string]struct{}      // hosts
	dead        map[string]struct{}      // killed and not reused
	vanished    map[string]bool          // hosts
	delays      map[string]time.Duration // by host
	changed     chan struct{}            // closed and replaced on each fault change
	latency     time.Duration
	loss        float64
	host        int // the last one assigned
	port        int // the last one assigned
	inFlight    int
	stats       NetStats
}

// NetStats counts the traffic of a Net.
type NetStats struct {
	Packets int // sent
	Dropped int // lost, blocked, or sent to a closed address or full queue
	Dials   int
}

// NewNet returns an empty network without latency or loss. seed drives packet loss.
func NewNet(seed uint64) *Net {
	return &Net{
		rng: rand.New(rand.NewPCG(seed, 0)), sockets: map[string]*socket{}, conns: map[*conn]struct{}{},
		partitioned: map[[2]string]struct{}{}, frozen: map[string]struct{}{}, dead: map[string]struct{}{},
		vanished: map[string]bool{}, delays: map[string]time.Duration{},
		rules: map[rule]Verdict{}, changed: make(chan struct{}), port: 49151,
	}
}

// Host adds a host and returns its address: 10.0.0.1, 10.0.0.2, and so on.
func (n *Net) Host() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.host++
	return net.IPv4(10, byte(n.host>>16), byte(n.host>>8), byte(n.host)).String()
}

// SetLatency sets the one-way delay.
func (n *Net) SetLatency(oneWay time.Duration) { n.update(func() { n.latency = oneWay }) }

// SetDelay delays all packets and bytes to and from a host by d, in addition to the latency, as the
// run queue of a busy process does. Dials are not delayed, because the kernel accepts them.
func (n *Net) SetDelay(host string, d time.Duration) { n.update(func() { n.delays[hostOf(host)] = d }) }

// transitTime requires n.mu.
func (n *Net) transitTime(from, to string) time.Duration {
	return n.latency + n.delays[from] + n.delays[to]
}

// SetLoss sets the packet loss rate, 0 to 1. Connections lose nothing.
func (n *Net) SetLoss(share float64) { n.update(func() { n.loss = share }) }

// Cut creates a network partition between a and b: packets are lost, bytes stay queued, and dials hang.
func (n *Net) Cut(a, b []string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay is Cut in one direction.
func (n *Net) CutOneWay(from, to []string) {
	n.update(func() {
		for _, f := range from {
			for _, t := range to {
				n.partitioned[[2]string{hostOf(f), hostOf(t)}] = struct{}{}
			}
		}
	})
}

// Vanish cuts a host off from all others, including later ones, like a deleted pod's address. Heal
// does not undo it.
func (n *Net) Vanish(host string) { n.update(func() { n.vanished[hostOf(host)] = true }) }

// Heal removes all network partitions and firewall rules, and delivers queued bytes.
func (n *Net) Heal() {
	n.update(func() {
		clear(n.partitioned)
		clear(n.rules)
	})
}

// Freeze makes a host unresponsive like SIGSTOP, although its code still runs. Dials to it succeed.
// Up to 1,024 inbound packets are queued, and outbound ones are lost.
func (n *Net) Freeze(host string) { n.update(func() { n.frozen[hostOf(host)] = struct{}{} }) }

// Thaw undoes Freeze, and delivers queued traffic.
func (n *Net) Thaw(host string) {
	n.update(func() {
		host = hostOf(host)
		delete(n.frozen, host)
		for _, s := range n.sockets {
			if s.addr.IP.String() != host {
				continue
			}
			for _, p := range s.held {
				n.deliverPacket(s, p)
			}
			s.held = nil
		}
	})
}

// Kill resets and refuses the connections of a host or "host:port", like kill -9. The caller must
// still stop its goroutines. A killed host cannot dial until its next Listen or Transport. For a
// silent failure, call Cut first.
func (n *Net) Kill(at string) {
	sockets, conns := n.markDead(at)
	for _, s := range sockets {
		_ = s.Close() // the killed code gets no error
	}
	for _, c := range conns {
		c.end(syscall.ECONNRESET)
	}
}

// markDead returns the matching sockets and connections. Only whole hosts are marked.
func (n *Net) markDead(at string) (sockets []*socket, conns []*conn) {
	whole := hostOf(at) == at
	match := func(a *net.TCPAddr) bool { return a.String() == at || whole && a.IP.String() == at }
	n.mu.Lock()
	defer n.mu.Unlock()
	if whole {
		n.dead[at] = struct{}{}
		n.wake()
	}
	for _, s := range n.sockets {
		if match(s.addr) {
			sockets = append(sockets, s)
		}
	}
	for c := range n.conns {
		if match(c.local) {
			conns = append(conns, c)
		}
	}
	return sockets, conns
}

// Stats returns the counts since NewNet.
func (n *Net) Stats() NetStats {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stats
}

// update applies f and refreshes connections and waiting dials.
func (n *Net) update(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	for c := range n.conns {
		n.updateRoute(c)
	}
	n.wake()
}

// wake lets waiting dials try again. n.mu is held.
func (n *Net) wake() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// updateRoute requires n.mu.
func (n *Net) updateRoute(c *conn) {
	local, remote := c.local.IP.String(), c.remote.IP.String()
	in, out := n.isBlocked(remote, local), n.isBlocked(local, remote)
	if n.connVerdict(c) == Drop {
		in, out = true, true
	}
	c.in.setRoute(in, out, n.transitTime(remote, local))
	c.out.setRoute(out, in, n.transitTime(local, remote))
}

// isBlocked requires n.mu.
func (n *Net) isBlocked(from, to string) bool {
	_, f := n.frozen[from]
	_, t := n.frozen[to]
	return f || t || n.isPartitioned(from, to)
}

// losesPackets requires n.mu.
func (n *Net) losesPackets(from, to string) bool {
	_, frozen := n.frozen[from]
	return frozen || n.isPartitioned(from, to) || n.verdict(from, to) != 0
}

func (n *Net) isPartitioned(from, to string) bool {
	_, ok := n.partitioned[[2]string{from, to}]
	return (ok || n.vanished[from] || n.vanished[to]) && from != to
}

// Listen listens for connections at addr, "host:port"; port 0 picks a free one.
func (n *Net) Listen(addr string) (net.Listener, error) {
	s, err := n.openSocket(addr, nil)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// Transport opens addr, "host:port", for memberlist; port 0 picks a free one. The result also has a method DialContext.
func (n *Net) Transport(addr string) (memberlist.NodeAwareTransport, error) {
	s, err := n.openSocket(addr, make(chan *memberlist.Packet, packetQueue))
	if err != nil {
		return nil, err
	}
	return transport{s}, nil
}

func (n *Net) openSocket(addr string, packets chan *memberlist.Packet) (*socket, error) {
	at, err := parseAddr(addr)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if at.Port == 0 {
		n.port++
		at.Port = n.port
	}
	if n.sockets[at.String()] != nil {
		return nil, opError("listen", at, syscall.EADDRINUSE)
	}
	s := &socket{net: n, addr: at, packets: packets, queue: make(chan net.Conn, backlog), done: make(chan struct{})}
	n.sockets[at.String()] = s
	delete(n.dead, at.IP.String())
	return s, nil
}

// Dial connects from a host to "host:port". Without a listener, it returns syscall.ECONNREFUSED. If
// blocked, it waits until ctx ends, at most about two minutes.
func (n *Net) Dial(ctx context.Context, from, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	to, err := parseAddr(addr)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(hostOf(from)) == nil {
		return nil, fmt.Errorf("dial from %q: want the IP of a host", from)
	}
	if err := n.waitRoundTrip(ctx); err != nil {
		return nil, opError("dial", to, err)
	}
	for {
		c, changed, err := n.connect(hostOf(from), to)
		if err != nil {
			return nil, opError("dial", to, err)
		}
		if c != nil {
			return c, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, opError("dial", to, ctx.Err())
		}
	}
}

func (n *Net) waitRoundTrip(ctx context.Context) error {
	n.mu.Lock()
	n.stats.Dials++
	latency := n.latency
	n.mu.Unlock()
	if latency == 0 {
		return ctx.Err()
	}
	select {
	case <-time.After(2 * latency):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// connect returns a connection or, if blocked, a channel that signals when to retry.
func (n *Net) connect(from string, to *net.TCPAddr) (*conn, <-chan struct{}, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	host := to.IP.String()
	if _, ok := n.dead[from]; ok {
		return nil, nil, net.ErrClosed
	}
	verdict := n.verdict(from, to.String())
	if _, ok := n.frozen[from]; ok || verdict == Drop || n.isPartitioned(from, host) || n.isPartitioned(host, from) {
		return nil, n.changed, nil
	}
	s := n.sockets[to.String()]
	if s == nil || verdict == Reject || len(s.queue) == cap(s.queue) {
		return nil, nil, syscall.ECONNREFUSED
	}
	n.port++
	a, b := newPipe(), newPipe()
	near := &net.TCPAddr{IP: net.ParseIP(from), Port: n.port}
	client := &conn{net: n, local: near, remote: to, in: a, out: b}
	server := &conn{net: n, local: to, remote: near, in: b, out: a}
	n.conns[client], n.conns[server] = struct{}{}, struct{}{}
	n.updateRoute(client)
	s.queue <- server // cannot block: room was checked under n.mu
	return client, nil, nil
}

// A socket is an open address.
type socket struct {
	net     *Net
	addr    *net.TCPAddr
	queue   chan net.Conn
	packets chan *memberlist.Packet // nil if the socket accepts connections only
	held    []*memberlist.Packet    // packets for a frozen host; guarded by net.mu
	once    sync.Once
	done    chan struct{}
}

func (s *socket) Addr() net.Addr { return s.addr }

func (s *socket) Accept() (net.Conn, error) {
	select {
	case <-s.done:
	case c := <-s.queue:
		return c, nil
	}
	return nil, opError("accept", s.addr, net.ErrClosed)
}

// Close releases the address and resets unaccepted connections.
func (s *socket) Close() error {
	s.once.Do(func() {
		s.net.mu.Lock()
		delete(s.net.sockets, s.addr.String()) // from here on nothing is added to queue
		s.net.mu.Unlock()
		close(s.done)
		for len(s.queue) > 0 {
			select {
			case c := <-s.queue:
				c.(*conn).end(syscall.ECONNRESET)
			default:
			}
		}
	})
	return nil
}

// A transport adapts a socket to memberlist.
type transport struct{ *socket }

func (t transport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return t.addr.IP, t.addr.Port, nil
}
func (t transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t transport) StreamCh() <-chan net.Conn           { return t.queue }
func (t transport) Shutdown() error                     { return t.Close() }

func (t transport) WriteTo(b []byte, addr string) (time.Time, error) {
	t.net.sendPacket(t.socket, addr, b)
	return time.Now(), nil
}

func (t transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

func (t transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.DialContext(ctx, "tcp", addr)
}

func (t transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// DialContext is like the method of net.Dialer.
func (t transport) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	select {
	case <-t.done:
		return nil, opError("dial", t.addr, net.ErrClosed)
	default:
		return t.net.Dial(ctx, t.addr.String(), addr)
	}
}

func (n *Net) sendPacket(from *socket, addr string, b []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stats.Packets++
	to := n.sockets[addr]
	if to == nil || n.sockets[from.addr.String()] != from || n.losesPackets(from.addr.IP.String(), to.addr.IP.String()) ||
		n.loss > 0 && n.rng.Float64() < n.loss || n.inFlight >= maxInFlight {
		n.stats.Dropped++
		return
	}
	p := &memberlist.Packet{Buf: append([]byte(nil), b...), From: &net.UDPAddr{IP: from.addr.IP, Port: from.addr.Port}}
	transit := n.transitTime(from.addr.IP.String(), to.addr.IP.String())
	if transit == 0 {
		n.deliverPacket(to, p)
		return
	}
	n.inFlight++
	time.AfterFunc(transit, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.inFlight--
		n.deliverPacket(to, p)
	})
}

// deliverPacket requires n.mu.
func (n *Net) deliverPacket(to *socket, p *memberlist.Packet) {
	if _, frozen := n.frozen[to.addr.IP.String()]; frozen {
		if len(to.held) < packetQueue {
			to.held = append(to.held, p)
		} else {
			n.stats.Dropped++
		}
		return
	}
	p.Timestamp = time.Now()
	select {
	case to.packets <- p:
	default: // the queue is full, or the socket accepts connections only
		n.stats.Dropped++
	}
}

func parseAddr(addr string) (*net.TCPAddr, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("address %q: want IP:port", addr)
	}
	return net.TCPAddrFromAddrPort(at), nil
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

func opError(op string, addr net.Addr, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: addr, Err: err}
}
