package server

import (
	"net"
	"slices"
	"time"

	"github.com/noriahq/noria/cmd/noria/internal/settings"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/proxyheader"
	"github.com/noriahq/noria/transport/shed"
)

// newGate returns the gate that refuses requests to an overloaded node.
func (s *Server) newGate() *shed.Gate {
	b := &s.Settings.Bounds
	delay := b.ShedAfter
	if delay == 0 {
		delay = shed.Never
	}
	return shed.NewGate(shed.Config{Delay: delay, MaxCalls: b.Calls, Waiting: s.Node.Waiting, Writing: s.intake.writing, Log: s.log.With("node", s.Settings.Name)})
}

// intakeOf returns l, the listener of the flag --name, with limits on its connections. On --http, it also reads
// clients' addresses from the headers of load balancers, and returns an error if their configuration is invalid.
func (s *Server) intakeOf(name string, l net.Listener) (net.Listener, error) {
	b, c := &s.Settings.Bounds, shed.Conns{Name: name, Log: s.log.With("node", s.Settings.Name)}
	c.Max, c.PerClient = b.Conns, b.ClientConns
	if name != "http" { // the gateway disconnects its slow clients itself
		c.Stall = clientStall
	}
	if name == "admin" {
		c.Max, c.PerClient = adminConns, adminConns
	}
	guarded := shed.NewListener(l, c)
	s.intake.listeners = append(s.intake.listeners, namedListener{name, guarded})
	if name == "http" { // the limits apply first, so they count a load balancer as one client
		return proxyheader.Listen(guarded, proxyheader.Config{From: s.Settings.Front.Balancers, Flag: "--" + settings.FlagBalancers, Wait: s.Settings.Front.Idle, Log: c.Log})
	}
	return guarded, nil
}

// clientStall is how long a client of --api, --grpc or --admin may accept no data while the node has some to write.
const clientStall = time.Minute

// adminConns is the maximum number of connections to --admin.
const adminConns = 256

// An intake decides which connections and requests a node accepts.
type intake struct {
	gate      *shed.Gate
	listeners []namedListener // one for each port for clients or admins
}

// stats returns the counts of the gate and of each port.
func (i *intake) stats() (shed.Stats, []metrics.Port) {
	ports := make([]metrics.Port, len(i.listeners))
	for k, l := range i.listeners {
		ports[k] = metrics.Port{Name: l.name, ConnStats: l.Stats()}
	}
	return i.gate.Stats(), ports
}

// writing reports whether a write to client is blocked.
func (i *intake) writing(client net.Addr) bool {
	return slices.ContainsFunc(i.listeners, func(l namedListener) bool { return l.Writing(client) })
}

// A namedListener is the listener of a port, with the name of the port's flag.
type namedListener struct {
	name string
	*shed.Listener
}
