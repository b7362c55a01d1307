// Package clustertest runs a cluster in memory, with Kill, Cut and Heal. It is for the tests of this project, and for tests of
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
	pipeBytes   = 64 << 10          // capacity of a connection in each direction; a full one blocks Write
	backlog     = 128               // connections that wait for Accept; more are refused
	packetQueue = 1024              // packets that wait for a reader; more are dropped
	flyingMost  = 1 << 16           // packets in transit because of the latency; more are dropped
	dialMost    = 127 * time.Second // a Dial without a deadline gives up after this time, as on Linux
)

// A Net is an in-memory network that simulates failures of hosts and links. Each host has an IP address, and can send packets and
// open connections. A Net can be used in a testing/synctest bubble if it was created there, and also without a bubble.
//
// Arguments that name a host may also be "host:port". All methods are safe for concurrent use, and only Dial blocks.
type Net struct {
	mu      sync.Mutex
	rng     *rand.Rand             // guarded by mu, like all fields below
	sockets map[string]*socket     // by host:port
	conns   map[*conn]struct{}     // both ends of each connection
	cuts    map[[2]string]struct{} // pairs of hosts: nothing passes from the first to the second
	rules   map[rule]Verdict       // of firewalls
	frozen  map[string]struct{}    // hosts
	dead    map[string]struct{}    // hosts that were killed and have not been used since
	changed chan struct{}          // closed and replaced when cuts, frozen or dead change
	latency time.Duration
	loss    float64
	host    int // the last one assigned
	port    int // the last one assigned
	flying  int
	stats   NetStats
}

// NetStats counts the traffic of a Net.
type NetStats struct {
	Packets int // sent
	Dropped int // packets that did not arrive: they were lost, cut off, or sent to a closed address or a full queue
	Dials   int
}

// NewNet returns a network without hosts, latency or loss. seed determines which packets get lost.
func NewNet(seed uint64) *Net {
	return &Net{
		rng: rand.New(rand.NewPCG(seed, 0)), sockets: map[string]*socket{}, conns: map[*conn]struct{}{},
		cuts: map[[2]string]struct{}{}, frozen: map[string]struct{}{}, dead: map[string]struct{}{},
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

// SetLatency sets the one-way delay of packets and of bytes. The default is none.
func (n *Net) SetLatency(oneWay time.Duration) { n.update(func() { n.latency = oneWay }) }

// SetLoss sets the share of packets that get lost, 0 to 1. Connections lose nothing.
func (n *Net) SetLoss(share float64) { n.update(func() { n.loss = share }) }

// Cut blocks all traffic between the hosts in a and those in b: packets get lost, bytes wait in their connections, and
// dials get no answer. Hosts within a, and within b, still reach each other.
func (n *Net) Cut(a, b []string) {
	n.CutOneWay(a, b)
	n.CutOneWay(b, a)
}

// CutOneWay blocks all traffic from the hosts in the first list to those in the second. The other direction is not affected.
func (n *Net) CutOneWay(from, to []string) {
	n.update(func() {
		for _, f := range from {
			for _, t := range to {
				n.cuts[[2]string{hostOf(f), hostOf(t)}] = struct{}{}
			}
		}
	})
}

// Heal removes all cuts and firewall rules. Bytes that waited in connections arrive.
func (n *Net) Heal() {
	n.update(func() {
		clear(n.cuts)
		clear(n.rules)
	})
}

// Freeze makes a host unresponsive, like a process under SIGSTOP: others can connect to it, but get no answer. The
// host's code still runs, but receives nothing. Up to 1,024 packets for the host are queued, and packets that it sends get lost.
func (n *Net) Freeze(host string) { n.update(func() { n.frozen[hostOf(host)] = struct{}{} }) }

// Thaw ends the effect of Freeze. Queued packets and bytes arrive.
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

// Kill ends everything on a host as kill -9 would: it refuses connections, and open ones break. With "host:port" it
// does this for one address only. The caller still has to close what ran there, to end its goroutines. Until the host
// is used again, by Listen or Transport, it cannot dial. To make a host vanish without connection errors, call Cut
// first.
func (n *Net) Kill(at string) {
	sockets, conns := n.markDead(at)
	for _, s := range sockets {
		_ = s.Close() // the killed code gets no error
	}
	for _, c := range conns {
		c.end(syscall.ECONNRESET)
	}
}

// markDead returns the sockets and connections of a host or of a single address. If it is given a whole host, it also marks that
// host as dead.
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

// update applies f, and then updates all connections and waiting dials.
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

// updateRoute sets whether bytes pass through the pipes of c. n.mu is held.
func (n *Net) updateRoute(c *conn) {
	in, out := n.isBlocked(c.remote.IP.String(), c.local.IP.String()), n.isBlocked(c.local.IP.String(), c.remote.IP.String())
	if n.connVerdict(c) == Drop {
		in, out = true, true
	}
	c.in.setRoute(in, out, n.latency)
	c.out.setRoute(out, in, n.latency)
}

// isBlocked reports whether no bytes pass from one host to another. n.mu is held.
func (n *Net) isBlocked(from, to string) bool {
	_, f := n.frozen[from]
	_, t := n.frozen[to]
	return f || t || n.isCut(from, to)
}

// losesPackets reports whether packets from one host never reach another. n.mu is held.
func (n *Net) losesPackets(from, to string) bool {
	_, frozen := n.frozen[from]
	return frozen || n.isCut(from, to) || n.verdict(from, to) != 0
}

func (n *Net) isCut(from, to string) bool {
	_, ok := n.cuts[[2]string{from, to}]
	return ok && from != to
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

// Dial connects from a host to addr, "host:port". If nothing listens there, the error is syscall.ECONNREFUSED. If there
// is no answer, Dial waits until ctx ends, at most two minutes.
func (n *Net) Dial(ctx context.Context, from, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialMost)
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

// waitRoundTrip waits for one round trip.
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

// connect makes a connection. If the dial would get no answer, connect instead returns a channel that is closed when the caller
// should try again.
func (n *Net) connect(from string, to *net.TCPAddr) (*conn, <-chan struct{}, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	host := to.IP.String()
	if _, ok := n.dead[from]; ok {
		return nil, nil, net.ErrClosed
	}
	verdict := n.verdict(from, to.String())
	if _, ok := n.frozen[from]; ok || verdict == Drop || n.isCut(from, host) || n.isCut(host, from) {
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
	s.queue <- server // does not block: only this function sends, under n.mu, and it has checked for room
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

// Close releases the address. Connections that were not accepted yet break; others stay open.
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

// sendPacket delivers a packet, or drops it.
func (n *Net) sendPacket(from *socket, addr string, b []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stats.Packets++
	to := n.sockets[addr]
	if to == nil || n.sockets[from.addr.String()] != from || n.losesPackets(from.addr.IP.String(), to.addr.IP.String()) ||
		n.loss > 0 && n.rng.Float64() < n.loss || n.flying >= flyingMost {
		n.stats.Dropped++
		return
	}
	p := &memberlist.Packet{Buf: append([]byte(nil), b...), From: &net.UDPAddr{IP: from.addr.IP, Port: from.addr.Port}}
	if n.latency == 0 {
		n.deliverPacket(to, p)
		return
	}
	n.flying++
	time.AfterFunc(n.latency, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.flying--
		n.deliverPacket(to, p)
	})
}

// deliverPacket passes a packet to its reader, or queues it if the host is frozen. n.mu is held.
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
