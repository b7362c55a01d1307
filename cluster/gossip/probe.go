package gossip

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// probePings is the number of pings in a probe, so that one lost packet does not fail it.
const probePings = 3

// Probe reports whether this incarnation (process lifetime) of m responds at its gossip address,
// over UDP or TCP. Another incarnation at that address does not count. Probe blocks for at most
// Config.ProbeTimeout, and does not change the member set. It returns false if ctx ends first, or if
// g is not running.
func (g *Gossip) Probe(ctx context.Context, m Member) bool {
	ctx, cancel := context.WithTimeout(ctx, g.config.ProbeTimeout)
	defer cancel()
	select {
	case <-g.ready:
	case <-ctx.Done():
		return false
	}
	w, err := g.openTransport()
	if err != nil {
		return false
	}
	addr, err := netip.ParseAddrPort(m.Gossip)
	if err != nil {
		return false
	}
	name, responded := nameOf(m.ID, m.Boot), make(chan struct{}, probePings+1)
	go func() {
		if i, err := g.requestHandshake(ctx, w, m.Gossip); err == nil && i.Name == name {
			responded <- struct{}{}
		}
	}()
	for sent := 0; ; sent++ {
		if sent < probePings {
			go func() { // a ping cannot be canceled, and ends after ProbeTimeout
				if _, err := g.list.Ping(name, net.UDPAddrFromAddrPort(addr)); err == nil {
					responded <- struct{}{}
				}
			}()
		}
		select {
		case <-responded:
			return true
		case <-ctx.Done():
			return len(responded) > 0
		case <-time.After(g.config.ProbeTimeout / (probePings + 1)):
		}
	}
}
