package server

import (
	"net"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/cmd/noria/internal/settings"
)

// plaintextPorts returns the client and admin ports without TLS.
func (s *Server) plaintextPorts() settings.Ports {
	p := s.open
	for id, one := range settings.PortTable() {
		if s.Guards.of(one.Guard).Pair != nil {
			p[id] = ""
		}
	}
	return p
}

// Protocols returns a declaration function per client or admin port, which yields nil if there is
// nothing to serve. cluster.Node opens the other ports.
func (s *Server) Protocols() [settings.PortCount]func() (listener.Protocol, error) {
	return [settings.PortCount]func() (listener.Protocol, error){
		settings.PortHTTP: s.queuedGatewayPort, settings.PortAPI: s.apiPort, settings.PortGRPC: s.grpcPort,
		settings.PortAdmin: s.adminPort, settings.PortRedis: s.redisPort,
	}
}

// OpenPort returns the bound address, or "" if there is nothing to serve.
func (s *Server) OpenPort(one settings.Port, addr string, declare func() (listener.Protocol, error)) (string, error) {
	p, err := declare()
	if err != nil {
		return "", cli.Usagef("%w", err)
	}
	if p == nil {
		return "", nil
	}
	l, err := listen(one.Name, addr)
	if err != nil {
		return "", err
	}
	return l.Addr().String(), s.addListener(one.Name, l, s.Guards.of(one.Guard), p)
}

// addListener registers p on l with the guard k and connection limits. It closes l on failure.
func (s *Server) addListener(name string, l net.Listener, k *listener.Guard, p listener.Protocol) error {
	s.Declared[name] = p
	d, err := p.Open(k, &s.Host)
	if err == nil {
		d.Name = name
		d.Listener, err = s.wrapListener(name, l)
	}
	switch {
	case err != nil:
		_ = l.Close() // no connection was accepted yet
	case name == "admin":
		s.Admin = d
	default:
		s.Listeners = append(s.Listeners, d)
	}
	return err
}

// closeListeners cleans up after a failed start.
func (s *Server) closeListeners() {
	for _, d := range append([]listener.Server{s.Admin}, s.Listeners...) {
		if d.Listener != nil {
			_ = d.Listener.Close() // no connection was accepted yet
		}
	}
}

// Addresses returns all bound addresses. Call it after Node.Opened.
func (s *Server) Addresses() settings.Ports {
	p := s.open
	p[settings.PortGossip], p[settings.PortPeer] = s.Node.Addrs()
	return p
}
