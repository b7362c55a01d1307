package commands

import (
	"log/slog"
	"net"
	"strconv"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/api"
)

// A portID is one of the ports that a node listens on.
type portID int

// The ports, in the order in which they are printed. To add a port, add a line here, a row to portTable, and its open method in a
// file of its own. Then explain its flag in docs/tasks/tuning.md, and its lock in docs/reference/security.md.
const (
	portHTTP portID = iota
	portAPI
	portGRPC
	portAdmin
	portPeer
	portGossip
	portRedis
	portCount
)

// ports are the addresses that a node listens on, "" for those that it does not open.
type ports [portCount]string

// A port describes one port to the settings, the guards and noria fleet.
type port struct {
	name   string // name of the port's flag, and of its field in the section listen
	usage  string
	number int // the default; 0 if the port is closed by default
	offset int // distance from the node's first port in noria fleet
	wanted int // port number in noria fleet, if the port is closed by default and a flag opens it
	lock   lock

	// open returns the door of the port. The door has no serve function if the node has nothing to serve there. This field is nil
	// for ports that cluster.Node opens.
	open func(s *server, l *limiter, c api.Config) (door, error)

	// hasTLS reports whether clients have to speak TLS.
	hasTLS func(s *server) bool
}

// portTable returns all ports.
func portTable() [portCount]port {
	apiTLS := func(s *server) bool { return s.locks.apiPair != nil }
	return [portCount]port{
		portHTTP: {
			name: "http", usage: "`HOST:PORT` of the gateway, opened only with --upstream or a policy with routes", number: 8080, offset: 0,
			lock: lockNone(), open: (*server).openHTTP, hasTLS: func(s *server) bool { return s.pair != nil },
		},
		portAPI: {
			name: "api", usage: "`HOST:PORT` of the HTTP/JSON API; port 0 picks a free one, no host is 127.0.0.1", number: 8083, offset: 3,
			lock: lockAPI(), open: (*server).openAPI, hasTLS: apiTLS,
		},
		portGRPC: {
			name: "grpc", usage: "`HOST:PORT` of the gRPC API", number: 8081, offset: 1,
			lock: lockAPI(), open: (*server).openGRPC, hasTLS: apiTLS,
		},
		portAdmin: {
			name: "admin", usage: "`HOST:PORT` of metrics, health and status", number: 8082, offset: 2,
			lock: lockAdmin(), open: (*server).openAdmin, hasTLS: func(s *server) bool { return s.locks.adminPair != nil },
		},
		portPeer: {
			name: "peer", usage: "`HOST:PORT` for checks from other nodes", number: 7947, offset: 7,
			lock: lockPeer(),
		},
		portGossip: {
			name: "gossip", usage: "`HOST:PORT` by which nodes find each other, UDP and TCP", number: 7946, offset: 6,
			lock: lockGossip(),
		},
		portRedis: {
			name: "redis", usage: "`HOST:PORT` for clients of Redis, such as 127.0.0.1:6379 (default: closed)", offset: 4, wanted: 6379,
			lock: lockAPI(), open: (*server).openRedis, hasTLS: apiTLS,
		},
	}
}

// addPorts defines the flags of p.
func addPorts(in cli.Section, p *ports) {
	for id, one := range portTable() {
		usual := ""
		if one.number > 0 {
			usual = net.JoinHostPort("127.0.0.1", strconv.Itoa(one.number))
		}
		in.Add(one.name, one.name, one.usage, cli.Of(&p[id], "address", usual, cli.Address))
	}
}

// each calls f with the name of the flag and the address of every port that is not closed.
func (p ports) each(f func(name, addr string)) {
	for id, one := range portTable() {
		if p[id] != "" {
			f(one.name, p[id])
		}
	}
}

// attrs returns p as attributes of a log line.
func (p ports) attrs() []any {
	var attrs []any
	p.each(func(name, addr string) { attrs = append(attrs, slog.String(name, addr)) })
	return attrs
}

// beyond returns the ports of p that other machines can reach.
func (p ports) beyond() ports {
	for id, addr := range p {
		if isLoopback(addr) {
			p[id] = ""
		}
	}
	return p
}

// plain returns the addresses that s has opened for clients and admins without TLS.
func (s *server) plain() ports {
	p := s.open
	for id, one := range portTable() {
		if one.hasTLS != nil && one.hasTLS(s) {
			p[id] = ""
		}
	}
	return p
}

// openDoor opens the port id, unless the node has nothing to serve on it.
func (s *server) openDoor(id portID, one port, l *limiter, c api.Config) error {
	d, err := one.open(s, l, c)
	if err != nil {
		return &cli.Exit{Status: cli.StatusUsage, Err: err}
	}
	if d.serve == nil {
		return nil
	}
	opened, err := listen(one.name, s.settings.listen[id])
	if err != nil {
		return err
	}
	d.name = one.name
	d.listener, err = s.intakeOf(one.name, opened)
	if id == portAdmin {
		s.admin = d
	} else {
		s.front = append(s.front, d)
	}
	if err == nil {
		s.open[id] = d.listener.Addr().String()
	}
	return err
}

// closeDoors closes the ports that openDoors has opened. It is called if the server does not start.
func (s *server) closeDoors() {
	for _, d := range append([]door{s.admin}, s.front...) {
		if d.listener != nil {
			_ = d.listener.Close() // no connection was accepted yet
		}
	}
}

// addresses returns the actual addresses of all ports. It must be called after node.Opened.
func (s *server) addresses() ports {
	p := s.open
	p[portGossip], p[portPeer] = s.node.Addrs()
	return p
}
