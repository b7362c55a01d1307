package clustertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
	"unsafe"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// Wires are in-memory transports for the nodes on one Net. They use no connections or encoding: an ask reaches the
// other node's Handler directly. Cuts, latency, frozen and killed hosts of the Net apply to them. If nothing listens at
// an address, the errors of asks wrap syscall.ECONNREFUSED. But if a host is frozen, or cut off, there is no answer at all.
// While a Handler blocks, later asks of the same peer and protocol.Lane wait.
type Wires struct {
	// Unordered passes each ask to the Handler immediately, in a call of its own. A Handler that delays asks can then reorder them, as
	// reconnects do. Set it before the first ask.
	Unordered bool

	net *Net

	mu sync.Mutex
	at map[string]*wire // by address; guarded by mu
}

// NewWires returns an empty set of transports on net.
func NewWires(n *Net) *Wires { return &Wires{net: n, at: make(map[string]*wire)} }

// Transport returns a transport for a node on host.
func (ws *Wires) Transport(host string) cluster.Transport {
	return &wire{wires: ws, host: host, peers: map[*wirePeer]path{}, done: make(chan struct{})}
}

// find returns the wire that listens at addr, or nil.
func (ws *Wires) find(addr string) *wire {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	return ws.at[addr]
}

// forget removes w, which was closed, from its address.
func (ws *Wires) forget(addr string, w *wire) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.at[addr] == w {
		delete(ws.at, addr)
	}
}

// A wire is one node's transport.
type wire struct {
	wires *Wires
	host  string
	lanes protocol.LanePicker
	once  sync.Once
	done  chan struct{} // closed by Close

	mu       sync.Mutex
	listener net.Listener    // guarded by mu
	self     cluster.Hello   // guarded by mu
	handler  cluster.Handler // nil before Serve; guarded by mu

	peers map[*wirePeer]path // the open peers and their routes; guarded by mu
}

// Listen implements cluster.Transport.
func (w *wire) Listen() (string, error) {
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

// Serve implements cluster.Transport.
func (w *wire) Serve(ctx context.Context, self cluster.Hello, h cluster.Handler) error {
	w.mu.Lock()
	w.self, w.handler = self, h
	w.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-w.done:
	}
	return w.Close()
}

// serving returns w's hello and its handler, or nil if it does not serve.
func (w *wire) serving() (cluster.Hello, cluster.Handler) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.done:
		return w.self, nil
	default:
		return w.self, w.handler
	}
}

// Peer implements cluster.Transport.
func (w *wire) Peer(id ring.Member, addr string) cluster.Peer {
	e := &wirePeer{wire: w, to: id, addr: addr, done: make(chan struct{})}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.peers[e] = path{from: w, to: protocol.Endpoint{ID: id, Addr: addr}, replaced: make(chan struct{})}
	return e
}

// Greet implements cluster.Transport.
func (w *wire) Greet(ctx context.Context, addr string) (cluster.Hello, error) {
	c, err := w.wires.net.Dial(ctx, w.host, addr)
	if err != nil {
		return cluster.Hello{}, err
	}
	defer c.Close()
	to := w.wires.find(addr)
	if to == nil {
		return cluster.Hello{}, cluster.ErrPeerLost
	}
	hello, h := to.serving()
	if h == nil {
		return cluster.Hello{}, cluster.ErrPeerLost
	}
	return hello, nil
}

// Close implements cluster.Transport.
func (w *wire) Close() error {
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
	})
	return nil
}

// A wirePeer is one node's connection to another node.
type wirePeer struct {
	wire *wire
	to   ring.Member
	addr string
	once sync.Once
	done chan struct{} // closed by Close

	lanes [protocol.LaneMoves + 1]wireLane
}

// Ask implements cluster.Peer.
func (e *wirePeer) Ask(a *cluster.Ask) { go e.exchange(a) }

// Back implements cluster.Peer.
func (e *wirePeer) Back() {}

// Close implements cluster.Peer.
func (e *wirePeer) Close() {
	e.once.Do(func() { close(e.done) })
	e.wire.mu.Lock()
	defer e.wire.mu.Unlock()
	delete(e.wire.peers, e)
}

// exchange delivers a to the other node's handler, and passes the answer or an error to a.Done.
func (e *wirePeer) exchange(a *cluster.Ask) {
	if err := checkBody(a); err != nil {
		a.Done(err)
		return
	}
	path, isOpen := e.path()
	if !isOpen {
		a.Done(cluster.ErrPeerLost)
		return
	}
	answer := make(chan *cluster.Ask, 1)
	lost := make(chan error, 1)
	var waits chan struct{}
	if a.Patience > 0 {
		waits = make(chan struct{})
		defer close(waits)
	}
	go e.deliver(path, copyAsk(a, e.wire.lanes.Pick(e.to, a)), answer, lost, waits)
	a.Done(e.await(path, a, answer, lost))
}

// await waits for the answer to the ask a and stores it in that ask, or returns an error. If the host does not respond, it waits
// for a.Wait. If the host is only slow, it waits for a.Most. After that it reports the ask as late, and waits for a.Patience.
func (e *wirePeer) await(path path, a *cluster.Ask, answer <-chan *cluster.Ask, lost <-chan error) error {
	last, end := time.Now().Add(a.Most), time.Now().Add(a.Patience)
	late := time.NewTimer(a.Wait)
	defer late.Stop()
	for {
		select {
		case b := <-answer:
			a.Answer = b.Answer
			for i := range b.Checks {
				a.Checks[i].Decision, a.Checks[i].Settled = b.Checks[i].Decision, b.Checks[i].Settled
			}
			return nil
		case err := <-lost:
			return err
		case <-late.C:
			switch left := time.Until(last); {
			case left > 0 && path.responds():
				late.Reset(min(left, a.Wait))
			case a.Patience > max(a.Wait, a.Most) && time.Until(end) > 0:
				a.Late()
				late.Reset(time.Until(end))
			default:
				return cluster.ErrPeerSilent
			}
		case <-path.replaced:
			path.replaced = nil
			if !path.responds() {
				return cluster.ErrPeerLost
			}
		case <-e.done:
			return cluster.ErrPeerLost
		case <-e.wire.done:
			return cluster.ErrPeerShutdown
		}
	}
}

// checkBody returns an error if the ask has a body that its operation does not allow, or lacks a body that it requires.
func checkBody(a *cluster.Ask) error {
	n, tells := len(a.Body), a.Op.Tells()
	if n > cluster.MaxBody || (n > 0) != tells || tells && len(a.Checks) > 0 {
		return fmt.Errorf("%w: %d bytes of body and %d checks: want 1 to %d bytes and no checks to tell, no bytes to ask",
			cluster.ErrAskInvalid, n, len(a.Checks), cluster.MaxBody)
	}
	return nil
}

// deliver passes l to the other node's handler, and sends the answer back. If the network blocks the traffic, it waits as TCP
// does, until the channel waits is closed. If that is nil, it sends nothing.
func (e *wirePeer) deliver(path path, l *askCopy, answer chan<- *cluster.Ask, lost chan<- error, waits <-chan struct{}) {
	to, err := path.travel(waits)
	if err != nil {
		if !errors.Is(err, errBlocked) {
			lost <- err
		}
		return
	}
	hello, h := to.serving()
	if h == nil || hello.ID != e.to {
		lost <- cluster.ErrPeerLost
		return
	}
	mine, _ := e.wire.serving()
	lane := &e.lanes[l.lane]
	if e.wire.wires.Unordered {
		lane = new(wireLane)
	}
	lane.answer(h, mine.ID, &l.ask)
	said := l.release()
	if size := len(said.Answer.Body); size > cluster.MaxBody {
		said.Answer = cluster.Answer{Status: cluster.Invalid, Reason: fmt.Sprintf("the answer's body has %d bytes: want at most %d", size, cluster.MaxBody)}
	}
	if path.travelBack(waits) {
		answer <- said
	}
}

// accepts reports whether a socket is open at addr, and no firewall rejects connections to it from host.
func (n *Net) accepts(host, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sockets[addr] != nil && n.verdict(host, addr) != Reject
}

// responds reports whether the node at addr would react to a packet from host: a socket is open at addr, and neither host is
// frozen or cut off.
func (n *Net) responds(host, addr string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	to := hostOf(addr)
	return n.sockets[addr] != nil && n.verdict(host, addr) == 0 && !n.isBlocked(hostOf(host), to) && !n.isBlocked(to, hostOf(host))
}

// travel waits for the latency from one host to another, and reports whether a message arrives. A message that is blocked waits
// until the channel waits is closed, unless that is nil.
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

// An askCopy is an ask as its receiver gets it. It shares no memory with the sender's ask. After the answer its memory is
// overwritten, just as the next message would overwrite a connection's buffer. So tests detect a handler that breaks its contract
// and keeps parts of an ask: the race detector reports it, or the handler sees a key that does not exist.
type askCopy struct {
	ask    cluster.Ask
	lane   protocol.Lane
	memory [][]byte // backs the strings and the body of the ask
}

func copyAsk(a *cluster.Ask, lane protocol.Lane) *askCopy {
	l := &askCopy{ask: *a, lane: lane}
	b := &l.ask
	b.Wait, b.Most, b.Patience, b.Durable = max(a.Wait, a.Most), 0, 0, false
	if lane.MayBlock() {
		b.Wait = max(b.Wait, a.Patience)
	}
	b.Holder, b.Body = ring.Member(l.text(string(a.Holder))), l.bytes(string(a.Body))
	b.Checks = append([]cluster.Check(nil), a.Checks...)
	for i := range b.Checks {
		r := &b.Checks[i].Request
		r.Key, r.ID, r.Limit.Zone = l.text(r.Key), l.text(r.ID), l.text(r.Limit.Zone)
	}
	return l
}

// bytes returns a copy of s. release overwrites it.
func (l *askCopy) bytes(s string) []byte {
	b := []byte(s)
	l.memory = append(l.memory, b)
	return b
}

func (l *askCopy) text(s string) string {
	b := l.bytes(s)
	return unsafe.String(unsafe.SliceData(b), len(b))
}

// release overwrites the memory of l. It returns a copy of the answers in l, without the requests.
func (l *askCopy) release() *cluster.Ask {
	said := &cluster.Ask{Answer: l.ask.Answer}
	said.Answer.Body = bytes.Clone(said.Answer.Body) // copied, because the handler owns the answer's body
	for i := range l.ask.Checks {
		c := &l.ask.Checks[i]
		said.Checks = append(said.Checks, cluster.Check{Decision: c.Decision, Settled: c.Settled})
		*c = cluster.Check{}
	}
	l.ask = cluster.Ask{}
	for _, b := range l.memory {
		copy(b, bytes.Repeat([]byte("?"), len(b)))
	}
	return said
}
