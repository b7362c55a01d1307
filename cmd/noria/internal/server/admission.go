package server

import (
	"net"
	"slices"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/internal/port/presence"
	"github.com/noriahq/noria/internal/port/proxyheader"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/metrics"
)

// newGate returns the load shedder.
func (s *Server) newGate() *shed.Gate {
	b := &s.Settings.Bounds
	delay := b.ShedAfter
	if delay == 0 {
		delay = shed.Never
	}
	return shed.NewGate(shed.Config{
		Delay: delay, MaxCalls: b.Calls, Waiting: s.Node.Waiting, Writing: s.admission.writing, Log: s.log.With("node", s.Settings.Name),
	})
}

// wrapListener adds connection limits and, for --http, the PROXY protocol, whose settings may be invalid.
func (s *Server) wrapListener(name string, l net.Listener) (net.Listener, error) {
	b, c := &s.Settings.Bounds, shed.Conns{Name: name, Log: s.log.With("node", s.Settings.Name)}
	c.Max, c.PerClient = b.Conns, b.ClientConns
	if name != "http" { // the gateway disconnects its slow clients itself, and serves no resets
		c.Stall, l = clientStall, presence.Listener(l)
	}
	if name == "admin" {
		c.Max, c.PerClient = maxAdminConns, maxAdminConns
	}
	guarded := shed.NewListener(l, c)
	s.admission.listeners = append(s.admission.listeners, namedListener{name, guarded})
	if name == "http" { // the limits apply first, so they count a load balancer as one client
		return proxyheader.Listen(guarded, proxyheader.Config{
			From: s.Settings.Gateway.Balancers, Flag: "--" + settings.FlagBalancers, Wait: s.Settings.Gateway.Idle, Log: c.Log,
		})
	}
	return guarded, nil
}

// clientStall bounds a blocked write to --api, --grpc and --admin clients.
const clientStall = time.Minute

const maxAdminConns = 256

// admissionControl limits connections and requests.
type admissionControl struct {
	gate      *shed.Gate
	listeners []namedListener // one per client or admin port
}

func (i *admissionControl) stats() (shed.Stats, []metrics.Port) {
	ports := make([]metrics.Port, len(i.listeners))
	for k, l := range i.listeners {
		ports[k] = metrics.Port{Name: l.name, ConnStats: l.Stats()}
	}
	return i.gate.Stats(), ports
}

// writing reports whether a write to client is blocked.
func (i *admissionControl) writing(client net.Addr) bool {
	return slices.ContainsFunc(i.listeners, func(l namedListener) bool { return l.Writing(client) })
}

type namedListener struct {
	name string
	*shed.Listener
}
