package gossip

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/cluster/internal/timing"
)

// Processes that overlap on a machine want the same port, which other nodes have as a seed. One that
// finds it taken advertises another port for life. It also accepts streams at the shared port once that
// is free, so the seed keeps leading to the cluster. Joins need no UDP, and probes go to the advertised
// port.

// maxRejections is how many handshakes in a row must fail to show that another program has the port.
// An exiting node drops a few too.
const maxRejections = 3

// A portOwner is what handshakes have shown of the last process that had the shared port.
type portOwner struct {
	needsPort  bool // it could not restart without the port, so this node leaves that free
	rejections int
	nextProbe  time.Time
}

// takeSharedPort listens on Config.SharedPort as soon as that is free, unless its last owner needs it.
// It returns when ctx ends.
func (g *Gossip) takeSharedPort(ctx context.Context, w *joinTransport) {
	s, ok := w.NodeAwareTransport.(*sockets)
	if !ok || g.config.SharedPort == 0 {
		return
	}
	bound := s.tcp.Addr().(*net.TCPAddr).AddrPort()
	at := netip.AddrPortFrom(bound.Addr(), g.config.SharedPort)
	if at == bound {
		return
	}
	local := at
	if at.Addr().IsUnspecified() {
		local = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), at.Port())
	}
	for owner := new(portOwner); ; {
		if !owner.needsPort {
			if listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at)); err == nil {
				g.config.Logger.Info("took over the seed's port", "address", listener.Addr().String())
				defer context.AfterFunc(ctx, func() { listener.Close() })()
				s.acceptStreams(listener)
				_ = listener.Close() // waits for the concurrent call, so that the port is free when Run returns
				return
			}
		}
		if !time.Now().Before(owner.nextProbe) {
			g.probeOwner(ctx, w, local.String(), owner)
		}
		if clock.Sleep(ctx, timing.SeedRetry) != nil {
			return
		}
	}
}

// probeOwner updates owner from a handshake with addr. A port that is closed or silent changes nothing.
func (g *Gossip) probeOwner(ctx context.Context, w *joinTransport, addr string, owner *portOwner) {
	began := time.Now()
	who, err := g.requestHandshake(ctx, w, addr)
	owner.nextProbe = time.Now().Add(g.config.RejoinInterval)
	switch {
	case err == nil:
		owner.needsPort, owner.rejections = who.NeedsPort || who.Label != "" && who.Label != g.config.Label, 0
	case errors.Is(err, errNoHandshake) && time.Since(began) < lateClose:
		owner.rejections++
		if owner.rejections < maxRejections {
			owner.nextProbe = time.Time{}
		} else {
			owner.needsPort = true
		}
	}
}
