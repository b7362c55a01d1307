package commands

import (
	"log/slog"
	"net"
	"strconv"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
)

// A portID is one of the ports that a node listens on.
type portID int

// The ports, in the order in which they are printed. To add a port, add a line here, a row to portTable, and its declaration to
// the protocols of package server. Then explain its flag in docs/tasks/tuning.md, and its lock in docs/reference/security.md.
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
	lock   lockKind
}

// portTable returns all ports.
func portTable() [portCount]port {
	return [portCount]port{
		portHTTP: {
			name: "http", usage: "`HOST:PORT` of the gateway, opened only with --upstream or a policy with routes", number: 8080, offset: 0,
			lock: lockPublic,
		},
		portAPI: {
			name: "api", usage: "`HOST:PORT` of the HTTP/JSON API; port 0 picks a free one, no host is 127.0.0.1", number: 8083, offset: 3,
			lock: lockAPI,
		},
		portGRPC: {
			name: "grpc", usage: "`HOST:PORT` of the gRPC API", number: 8081, offset: 1,
			lock: lockAPI,
		},
		portAdmin: {
			name: "admin", usage: "`HOST:PORT` of metrics, health and status", number: 8082, offset: 2,
			lock: lockAdmin,
		},
		portPeer: {
			name: "peer", usage: "`HOST:PORT` for checks from other nodes", number: 7947, offset: 7,
			lock: lockPeer,
		},
		portGossip: {
			name: "gossip", usage: "`HOST:PORT` by which nodes find each other, UDP and TCP", number: 7946, offset: 6,
			lock: lockGossip,
		},
		portRedis: {
			name: "redis", usage: "`HOST:PORT` for clients of Redis, such as 127.0.0.1:6379 (default: closed)", offset: 4, wanted: 6379,
			lock: lockAPI,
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
		if s.locks.of(one.lock).Pair != nil {
			p[id] = ""
		}
	}
	return p
}

// protocols returns the functions that declare the ports for clients and admins. A function returns nil if the node has nothing to
// serve at its port. The ports without a function are opened by cluster.Node.
func (s *server) protocols() [portCount]func() (Protocol, error) {
	return [portCount]func() (Protocol, error){
		portHTTP: s.gatewayPort, portAPI: s.apiPort, portGRPC: s.grpcPort, portAdmin: s.adminPort, portRedis: s.redisPort,
	}
}

// openPort opens addr for the port one, and returns its actual address, or "" if the node has nothing to serve on it.
func (s *server) openPort(one port, addr string, declare func() (Protocol, error)) (string, error) {
	p, err := declare()
	if err != nil {
		return "", cli.Usagef("%w", err)
	}
	if p == nil {
		return "", nil
	}
	l, err := listen(one.name, addr)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), s.openDoor(one.name, l, s.locks.of(one.lock), p)
}

// openDoor makes the node serve p on l, behind the lock k and within the bounds of connections. It closes l if it fails.
func (s *server) openDoor(name string, l net.Listener, k *Lock, p Protocol) error {
	s.declared[name] = p
	d, err := p.Open(k, &s.host)
	if err == nil {
		d.name = name
		d.listener, err = s.intakeOf(name, l)
	}
	switch {
	case err != nil:
		_ = l.Close() // no connection was accepted yet
	case name == "admin":
		s.admin = d
	default:
		s.front = append(s.front, d)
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
