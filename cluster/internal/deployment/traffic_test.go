package deployment

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/noriahq/noria/cluster/internal/core"
	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
)

// OpCoreMessage marks those that carry a message of package core. A gateway
// is a node with no partitions and no vote.

// A counter is a per-node metric. Messages count both when sent and when served.
type counter int

const (
	seconds     counter = iota // uptime
	packets                    // gossip packets sent
	gossipBytes                // including full state exchanges
	heartbeats
	replicas  // messages to heirs
	moves     // other partition messages
	coreBytes // bytes sent for the three kinds above
	checks    // requests about keys
	greetings // liveness connections opened
	counters
)

// counterNames returns the names of the counters from packets on.
func counterNames() []string {
	return []string{"gossip packets", "bytes of gossip", "beats", "replicas", "moves", "bytes of these three", "checks", "greetings"}
}

type counts [counters]float64

func (c *counts) add(o counts) {
	for i := range c {
		c[i] += o[i]
	}
}

// A meter counts one node's traffic by role. It is safe for concurrent use.
type meter struct {
	mu       sync.Mutex
	since    time.Time // the time up to which the seconds are counted; guarded by mu, like all fields below
	isHolder bool
	counts   roleCounts
}

type roleCounts struct{ gateway, holder counts }

// current returns the counts of the node's role. The caller holds mu.
func (m *meter) current() *counts {
	if m.isHolder {
		return &m.counts.holder
	}
	return &m.counts.gateway
}

func (m *meter) count(c counter, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current()[c] += float64(n)
}

// countTime counts the seconds up to now. The caller holds mu.
func (m *meter) countTime() {
	now := time.Now()
	m.current()[seconds] += now.Sub(m.since).Seconds()
	m.since = now
}

func (m *meter) setHolder() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.countTime()
	m.isHolder = true
}

// take returns the counts since its last call.
func (m *meter) take() roleCounts {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.countTime()
	c := m.counts
	m.counts = roleCounts{}
	return c
}

func (m *meter) countRequest(req *protocol.Request) {
	if req.Op != protocol.OpCoreMessage {
		m.count(checks, 1)
		return
	}
	msg, err := new(core.Decoder).ReadMessage(req.Body)
	if err != nil {
		panic(err) // a node of this build encoded it
	}
	switch msg.Kind {
	case core.Heartbeat:
		m.count(heartbeats, 1)
	case core.Replicate:
		m.count(replicas, 1)
	default:
		m.count(moves, 1)
	}
}

type meteredTransport struct {
	protocol.Transport
	*meter
}

func (t meteredTransport) Serve(ctx context.Context, self protocol.Hello, h protocol.Handler) error {
	return t.Transport.Serve(ctx, self, meteredHandler{h, t.meter})
}

func (t meteredTransport) Peer(id ring.Member, addr string) protocol.Peer {
	return meteredPeer{t.Transport.Peer(id, addr), t.meter}
}

func (t meteredTransport) Handshake(ctx context.Context, addr string) (protocol.Hello, error) {
	t.count(greetings, 1)
	return t.Transport.Handshake(ctx, addr)
}

type meteredPeer struct {
	protocol.Peer
	*meter
}

func (p meteredPeer) Send(req *protocol.Request) {
	p.countRequest(req)
	p.count(coreBytes, len(req.Body))
	p.Peer.Send(req)
}

type meteredHandler struct {
	protocol.Handler
	*meter
}

func (h meteredHandler) Handle(from ring.Member, reqs []protocol.Request) {
	h.Handler.Handle(from, reqs)
	for i := range reqs {
		if reqs[i].Op == protocol.OpCoreMessage { // only holders get such messages
			h.setHolder()
		}
		h.countRequest(&reqs[i])
		h.count(coreBytes, len(reqs[i].Response.Body))
	}
}

// A meteredGossip counts a node's packets, and the bytes in both directions of the streams that it opens.
type meteredGossip struct {
	memberlist.NodeAwareTransport
	*meter
}

func (g meteredGossip) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	g.count(packets, 1)
	g.count(gossipBytes, len(b))
	return g.NodeAwareTransport.WriteToAddress(b, to)
}

func (g meteredGossip) DialAddressTimeout(to memberlist.Address, wait time.Duration) (net.Conn, error) {
	conn, err := g.NodeAwareTransport.DialAddressTimeout(to, wait)
	if err != nil {
		return nil, err
	}
	return meteredConn{conn, g.meter}, nil
}

type meteredConn struct {
	net.Conn
	*meter
}

func (c meteredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.count(gossipBytes, n)
	return n, err
}

func (c meteredConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.count(gossipBytes, n)
	return n, err
}
