package server

import (
	"errors"
	"net"
	"net/netip"
	"syscall"

	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/port/socket"
)

// listen opens addr, the value of the flag --name.
func listen(name, addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, listenError(name, addr, err)
	}
	return socket.Listener(l), nil
}

// Probe tests whether addr can be bound, for ports that other packages open without naming the flag
// in errors.
func Probe(name, addr string, alsoUDP bool) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return listenError(name, addr, err)
	}
	defer l.Close()
	if !alsoUDP {
		return nil
	}
	u, err := net.ListenPacket("udp", l.Addr().String())
	if err != nil {
		if _, port, _ := net.SplitHostPort(addr); port == "0" {
			return nil // free for TCP but not for UDP: memberlist chooses another port
		}
		return listenError(name, addr, err)
	}
	return u.Close()
}

// ErrPortInUse is wrapped by the error for a busy port.
var ErrPortInUse = errors.New("in use")

// listenError adds the flag name and a fix to err.
func listenError(name, addr string, err error) error {
	_, port, _ := net.SplitHostPort(addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return cli.Usagef("port %s is %w: --%s is %s; choose another with --%[3]s HOST:PORT (port 0 picks a free one)",
			port, ErrPortInUse, name, addr)
	case errors.Is(err, syscall.EACCES):
		return cli.Usagef("permission denied for port %s: --%s is %s; choose a port above 1023", port, name, addr)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return cli.Usagef("%s is not a local address: choose another with --%s HOST:PORT", addr, name)
	}
	return cli.Usagef("--%s is %s: %w", name, addr, err)
}

// warnUntrustedNetworks warns if --proxy-protocol-from is too wide. That is no error: a load balancer
// that preserves source addresses connects from anywhere, and clients cannot replace its header.
func (s *Server) warnUntrustedNetworks() {
	var balancers []netip.Prefix
	for _, text := range s.Settings.Gateway.Balancers {
		if n, err := netip.ParsePrefix(text); err == nil { // values without a prefix are single addresses
			balancers = append(balancers, n)
		}
	}
	if policy.CoversStrangers(balancers) {
		s.log.Warn("--proxy-protocol-from includes public addresses, whose clients can choose their client.ip and evade limits: list only your load balancers",
			"networks", s.Settings.Gateway.Balancers)
	}
}
