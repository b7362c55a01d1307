package commands

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cmd/noria/internal/cli"
	"github.com/noriahq/noria/transport/socket"
)

// listen opens addr, the value of the flag --name.
func listen(name, addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, listenError(name, addr, err)
	}
	return socket.Listener(l), nil
}

// probe returns an error if addr cannot be opened. If the argument packets is true, it tries UDP too. It is for addresses that
// other packages open later, whose errors do not name the flag.
func probe(name, addr string, packets bool) error {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return listenError(name, addr, err)
	}
	defer l.Close()
	if !packets {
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

// errTaken is wrapped by the error for a port that is in use.
var errTaken = errors.New("in use")

// listenError explains err, the error of opening addr, with the flag --name and a way to fix it.
func listenError(name, addr string, err error) error {
	_, port, _ := net.SplitHostPort(addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return cli.Usagef("port %s is %w: --%s is %s; choose another with --%[3]s HOST:PORT, where port 0 picks a free one", port, errTaken, name, addr)
	case errors.Is(err, syscall.EACCES):
		return cli.Usagef("port %s is not allowed for this user: --%s is %s; choose one above 1023", port, name, addr)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return cli.Usagef("%s is not an address of this machine: choose another with --%s HOST:PORT", addr, name)
	}
	return cli.Usagef("--%s is %s: %w", name, addr, err)
}

// defaultLabel is the default of --label.
const defaultLabel = "noria"

// warnOfStrangers warns if nodes of other clusters in the same network could join, and if --proxy-protocol-from
// includes addresses of clients.
func (s *server) warnOfStrangers() {
	if at := s.settings.listen.beyond()[portGossip]; at != "" && s.settings.guards.keyring == "" && s.settings.label == defaultLabel {
		s.log.Warn("nodes of any cluster in this network can join this one: give each a --label of its own, or --gossip-keyring",
			"gossip", at, "label", s.settings.label)
	}
	var balancers []netip.Prefix
	for _, text := range s.settings.front.balancers {
		if n, err := netip.ParsePrefix(text); err == nil { // values without a prefix are single addresses
			balancers = append(balancers, n)
		}
	}
	if policy.CoversStrangers(balancers) {
		s.log.Warn("--"+flagBalancers+" includes addresses of strangers, who can then choose their client.ip and evade limits: want only the addresses of your load balancers",
			"networks", s.settings.front.balancers)
	}
}

// isLoopback reports whether the host of addr is this machine.
func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// isUnspecified reports whether the host of addr means all interfaces.
func isUnspecified(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsUnspecified()
}

// check completes s. It returns an error if settings contradict each other.
func (s *settings) check() error {
	if err := errors.Join(s.tls.check(), s.drain.check()); err != nil {
		return err
	}
	if s.advertise.peer == "" && s.advertise.gossip != "" {
		host, _, err := net.SplitHostPort(s.advertise.gossip)
		if err != nil {
			return fmt.Errorf("--advertise-gossip is %q: %w", s.advertise.gossip, err)
		}
		s.advertise.peer = net.JoinHostPort(host, "0") // the port of --peer
	}
	if isUnspecified(s.listen[portPeer]) && s.advertise.peer == "" {
		return cli.Usagef("--peer is %s, at which other nodes cannot reach this one: say where they can with --advertise-peer HOST", s.listen[portPeer])
	}
	return s.guards.check(s.listen)
}
