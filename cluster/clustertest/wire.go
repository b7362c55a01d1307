package clustertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"
	"unsafe"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Wires are in-memory transports that pass requests directly to the peer's Handler,
// subject to a Net's faults. Without a listener, errors wrap syscall.ECONNREFUSED; a frozen or
// partitioned host is silent. A blocked Handler delays later requests from the same peer and
// protocol.Lane.
type Wires struct {
	// Unordered handles each request concurrently, so a Handler can reorder them as reconnects do.
	// Set it before the first request.
	Unordered bool

	// ReportsDisconnects tells a node immediately when a directly reachable peer closes its
	// transport, as package transport/peer does. Otherwise only its next request finds out, which
	// may be a heartbeat. Set it before the first request.
	ReportsDisconnects bool

	net *Net

	mu sync.Mutex
	at map[string]*memTransport // by address; guarded by mu
}

// NewWires returns an empty set of transports on net.
func NewWires(n *Net) *Wires { return &Wires{net: n, at: make(map[string]*memTransport)} }

// Transport returns a transport for a node on host.
func (ws *Wires) Transport(host string) protocol.Transport {
	return &memTransport{wires: ws, host: host, peers: map[*wirePeer]path{}, done: make(chan struct{})}
}

func (ws *Wires) find(addr string) *memTransport {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.at[addr]
}

func (ws *Wires) forget(addr string, w *memTransport) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.at[addr] == w {
		delete(ws.at, addr)
	}
}

// reportDisconnect calls the OnDisconnect functions of the peers that addr's reset reaches.
func (ws *Wires) reportDisconnect(addr string) {
	ws.mu.Lock()
	all := slices.Collect(maps.Values(ws.at))
	ws.mu.Unlock()
	for _, w := range all {
		if !ws.net.getsReset(w.host, addr) {
			continue
		}
		for _, onDisconnect := range w.disconnectFuncs(addr) {
			onDisconnect()
		}
	}
}

type memTransport struct {
	wires *Wires
	host  string
	lanes protocol.LanePicker
	once  sync.Once
	done  chan struct{} // closed by Close

	mu       sync.Mutex
	listener net.Listener     // guarded by mu
	self     protocol.Hello   // guarded by mu
	handler  protocol.Handler // nil before Serve; guarded by mu

	peers map[*wirePeer]path // the open peers and their routes; guarded by mu
}

// Listen implements protocol.Transport.
func (w *memTransport) Listen() (string, error) {
	l, err := w.wires.net.Listen(net.JoinHostPort(w.host, "7947"))
	if err != nil {
		return "", err
	}
	w.mu.Lock()
	w.listener = l
	w.mu.Unlock()
	w.wires.mu.Lock()
	defer w.wires.mu.Unlock()
	w.wires.at[l.Addr().String()] = w
	return l.Addr().String(), nil
}

// Serve implements protocol.Transport.
func (w *memTransport) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	w.mu.Lock()
	w.self, w.handler = self, h
	w.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-w.done:
	}
	return w.Close()
}

// serving returns a nil handler unless w is serving.
func (w *memTransport) serving() (protocol.Hello, protocol.Handler) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.done:
		return w.self, nil
	default:
		return w.self, w.handler
	}
}

// Peer implements protocol.Transport.
func (w *memTransport) Peer(id ring.Member, addr string) protocol.Peer {
	e := &wirePeer{wire: w, to: id, addr: addr, done: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.peers[e] = path{from: w, to: protocol.Endpoint{ID: id, Addr: addr}, replaced: make(chan struct{})}
	return e
}

// Handshake implements protocol.Transport.
func (w *memTransport) Handshake(ctx context.Context, addr string) (protocol.Hello, error) {
	c, err := w.wires.net.Dial(ctx, w.host, addr)
	if err != nil {
		return protocol.Hello{}, err
	}
	defer c.Close()
	to := w.wires.find(addr)
	if to == nil {
		return protocol.Hello{}, protocol.ErrPeerLost
	}
	hello, h := to.serving()
	if h == nil {
		return protocol.Hello{}, protocol.ErrPeerLost
	}
	return hello, nil
}

// Close implements protocol.Transport.
func (w *memTransport) Close() error {
	w.once.Do(func() {
		close(w.done)
		w.mu.Lock()
		l := w.listener
		w.handler = nil // a Net outlives its nodes
		w.mu.Unlock()
		if l != nil {
			l.Close()
			w.wires.forget(l.Addr().String(), w)
		}
		if l != nil && w.wires.ReportsDisconnects {
			w.wires.reportDisconnect(l.Addr().String())
		}
	})
	return nil
}

func (w *memTransport) disconnectFuncs(addr string) (all []func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for e := range w.peers {
		if e.addr == addr && e.onDisconnect != nil {
			all = append(all, e.onDisconnect)
		}
	}
	return all
}

// A wirePeer is one node's connection to another node. It has one queue per lane (traffic class),
// of which LaneMoves is the last.
type wirePeer struct {
	wire *memTransport
	to   ring.Member
	addr string
	once sync.Once
	done chan struct{} // closed by Close

	onDisconnect func() // may be nil; guarded by wire.mu

	lanes [protocol.LaneMoves + 1]wireLane
}

// OnDisconnect registers f: see Wires.ReportsDisconnects.
func (e *wirePeer) OnDisconnect(f func()) {
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	e.onDisconnect = f
}

// Send implements protocol.Peer.
func (e *wirePeer) Send(req *protocol.Request) { go e.exchange(req) }

// ResetBackoff implements protocol.Peer. It would skip the reconnect backoff, but a wirePeer has none.
func (e *wirePeer) ResetBackoff() {}

// Close implements protocol.Peer.
func (e *wirePeer) Close() {
	e.once.Do(func() { close(e.done) })
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	delete(e.wire.peers, e)
}

// exchange performs the request and calls req.Done.
func (e *wirePeer) exchange(req *protocol.Request) {
	if err := checkBody(req); err != nil {
		req.Done(err)
		return
	}
	path, isOpen := e.path()
	if !isOpen {
		req.Done(protocol.ErrPeerLost)
		return
	}
	responses := make(chan *protocol.Request, 1)
	lost := make(chan error, 1)
	var waits chan struct{}
	if req.Timeout > 0 || req.Durable { // an evacuation is sent once, and has its whole time in Wait
		waits = make(chan struct{})
		defer close(waits)
	}
	go e.deliver(path, copyRequest(req, e.wire.lanes.Pick(e.to, req)), responses, lost, waits)
	req.Done(e.await(path, req, responses, lost))
}

// await stores the response in req, or returns an error. It waits req.Wait for an unresponsive host and
// req.MaxWait for a slow one, then calls req.Late and waits until the overall timeout, req.Timeout.
func (e *wirePeer) await(path path, req *protocol.Request, responses <-chan *protocol.Request, lost <-chan error) error {
	last, end := time.Now().Add(req.MaxWait), time.Now().Add(req.Timeout)
	late := time.NewTimer(req.Wait)
	defer late.Stop()
	for {
		select {
		case b := <-responses:
			req.Response = b.Response
			for i := range b.Checks {
				req.Checks[i].Decision, req.Checks[i].Settled = b.Checks[i].Decision, b.Checks[i].Settled
			}
			return nil
		case err := <-lost:
			return err
		case <-late.C:
			switch left := time.Until(last); {
			case left > 0 && path.responds():
				late.Reset(min(left, req.Wait))
			case req.Timeout > max(req.Wait, req.MaxWait) && time.Until(end) > 0:
				req.Late()
				late.Reset(time.Until(end))
			default:
				return protocol.ErrPeerSilent
			}
		case <-path.replaced:
			path.replaced = nil
			if !path.responds() {
				return protocol.ErrPeerLost
			}
		case <-e.done:
			return protocol.ErrPeerLost
		case <-e.wire.done:
			return protocol.ErrPeerShutdown
		}
	}
}

// checkBody validates the body against the operation.
func checkBody(req *protocol.Request) error {
	n, needsBody := len(req.Body), req.Op.HasBody()
	if n > protocol.MaxBody || (n > 0) != needsBody || needsBody && len(req.Checks) > 0 {
		return fmt.Errorf("%w: %d bytes of body and %d checks: want 1 to %d bytes and no checks to tell, no bytes to ask",
			protocol.ErrInvalidRequest, n, len(req.Checks), protocol.MaxBody)
	}
	return nil
}

// deliver runs the remote handler and returns its response. See Net.travel for waits.
func (e *wirePeer) deliver(path path, l *requestCopy, responses chan<- *protocol.Request, lost chan<- error, waits <-chan struct{}) {
	to, err := path.travel(waits)
	if err != nil {
		if !errors.Is(err, errBlocked) {
			lost <- err
		}
		return
	}
	hello, h := to.serving()
	if h == nil || hello.ID != e.to {
		lost <- protocol.ErrPeerLost
		return
	}
	mine, _ := e.wire.serving()
	lane := &e.lanes[l.lane]
	if e.wire.wires.Unordered {
		lane = new(wireLane)
	}
	lane.handle(h, mine.ID, &l.request)
	response := l.release()
	if size := len(response.Response.Body); size > protocol.MaxBody {
		response.Response = protocol.Response{
			Status: protocol.Invalid, Reason: fmt.Sprintf("the response body has %d bytes: want at most %d", size, protocol.MaxBody),
		}
	}
	if path.travelBack(waits) {
		responses <- response
	}
}

func (n *Net) accepts(host, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sockets[addr] != nil && n.verdict(host, addr) != Reject
}

func (n *Net) getsReset(host, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.verdict(host, addr) == 0 && !n.isBlocked(hostOf(addr), host)
}

// responds reports whether addr is open and reachable in both directions.
func (n *Net) responds(host, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	to := hostOf(addr)
	return n.sockets[addr] != nil && n.verdict(host, addr) == 0 && !n.isBlocked(hostOf(host), to) && !n.isBlocked(to, hostOf(host))
}

// travel sleeps for the latency and reports whether a message arrives. A blocked message waits, as
// in TCP, until waits is closed, or fails immediately if waits is nil.
func (n *Net) travel(from, to string, waits <-chan struct{}) bool {
	addr := to
	from, to = hostOf(from), hostOf(to)
	n.mu.Lock()
	latency := n.latency
	n.mu.Unlock()
	if latency > 0 {
		time.Sleep(latency)
	}
	for {
		n.mu.Lock()
		_, isDead := n.dead[from]
		isBlocked, changed := n.isBlocked(from, to) || n.verdict(from, addr) == Drop, n.changed
		n.mu.Unlock()
		if isDead || !isBlocked || waits == nil {
			return !isDead && !isBlocked
		}
		select {
		case <-changed:
		case <-waits:
			return false
		}
	}
}

// A requestCopy is the receiver's deep copy of a request. It is overwritten after the response,
// like a connection buffer, so a handler that retains it sees garbage or a data race.
type requestCopy struct {
	request protocol.Request
	lane    protocol.Lane
	memory  [][]byte // backs the strings and body
}

func copyRequest(req *protocol.Request, lane protocol.Lane) *requestCopy {
	l := &requestCopy{request: *req, lane: lane}
	b := &l.request
	b.Wait, b.MaxWait, b.Timeout, b.Durable = max(req.Wait, req.MaxWait), 0, 0, false
	if lane.MayBlock() {
		b.Wait = max(b.Wait, req.Timeout)
	}
	b.Holder, b.Body = ring.Member(l.text(string(req.Holder))), l.bytes(string(req.Body))
	b.Borrower = l.text(req.Borrower)
	b.Checks = append([]protocol.Check(nil), req.Checks...)
	for i := range b.Checks {
		r := &b.Checks[i].Request
		r.Key, r.ID, r.Limit.Zone = l.text(r.Key), l.text(r.ID), l.text(r.Limit.Zone)
	}
	return l
}

func (l *requestCopy) bytes(s string) []byte {
	b := []byte(s)
	l.memory = append(l.memory, b)
	return b
}

func (l *requestCopy) text(s string) string {
	b := l.bytes(s)
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// release overwrites l and returns a copy of its responses.
func (l *requestCopy) release() *protocol.Request {
	response := &protocol.Request{Response: l.request.Response}
	response.Response.Body = bytes.Clone(response.Response.Body) // the handler owns the original
	for i := range l.request.Checks {
		c := &l.request.Checks[i]
		response.Checks = append(response.Checks, protocol.Check{Decision: c.Decision, Settled: c.Settled})
		*c = protocol.Check{}
	}
	l.request = protocol.Request{}
	for _, b := range l.memory {
		copy(b, bytes.Repeat([]byte("?"), len(b)))
	}
	return response
}
