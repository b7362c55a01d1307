package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/go-sockaddr"
	"github.com/hashicorp/memberlist"
)

// sockets is memberlist's transport over UDP and TCP, with one port for both. It copies packets out of one buffer.
// memberlist.NetTransport allocates 64 KB for each packet, and so keeps the garbage collector of an idle node busy.
type sockets struct {
	guard   *inputGuard
	tcp     *net.TCPListener
	udp     packetConn
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
	readers sync.WaitGroup
}

// A packetConn is a UDP socket. Its methods are those of *net.UDPConn.
type packetConn interface {
	ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
	Close() error
}

const (
	packetMost = 1 << 16 // largest size of a packet, in bytes

	// packetBacklog is the size in bytes of the system's buffer for packets that wait. The system may grant less.
	packetBacklog = 2 << 20
)

// openSockets listens on at. If the port is 0, the system chooses one, which may be in use with UDP.
func openSockets(at netip.AddrPort, guard *inputGuard) (*sockets, error) {
	tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, err
	}
	port := tcp.Addr().(*net.TCPAddr).AddrPort().Port()
	udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(at.Addr(), port)))
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	for size := packetBacklog; size > packetMost && udp.SetReadBuffer(size) != nil; size /= 2 {
	}
	s := &sockets{
		guard: guard, tcp: tcp, udp: direct(udp), packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), closed: make(chan struct{}),
	}
	s.readers.Go(s.readPackets)
	s.readers.Go(s.acceptStreams)
	return s, nil
}

// readPackets passes incoming packets on until s is closed.
func (s *sockets) readPackets() {
	buf := make([]byte, packetMost)
	for {
		n, from, err := s.udp.ReadFromUDPAddrPort(buf)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil || n == 0: // an error reports that an earlier packet did not arrive, and an empty packet has no meaning
			continue
		}
		s.guard.screenVersion(buf[:n])
		p := &memberlist.Packet{Buf: append([]byte(nil), buf[:n]...), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}
		select {
		case s.packets <- p:
		case <-s.closed:
			return
		}
	}
}

// acceptPause is how long acceptStreams waits after an error, such as too many open files.
const acceptPause = 100 * time.Millisecond

// acceptStreams passes incoming connections on until s is closed.
func (s *sockets) acceptStreams() {
	for {
		conn, err := s.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			select {
			case <-time.After(acceptPause):
				continue
			case <-s.closed:
				return
			}
		}
		select {
		case s.streams <- s.guard.guardStream(conn):
		case <-s.closed:
			conn.Close()
			return
		}
	}
}

// PacketCh returns the channel of incoming packets.
func (s *sockets) PacketCh() <-chan *memberlist.Packet { return s.packets }

// StreamCh returns the channel of incoming connections.
func (s *sockets) StreamCh() <-chan net.Conn { return s.streams }

// FinalAdvertiseAddr returns the address at which others probably reach s. Even with an error, it returns the port. If s listens
// on all addresses, the IP is a private one of the machine, on the interface of the default route, or else a public one.
func (s *sockets) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	at := s.tcp.Addr().(*net.TCPAddr)
	if !at.IP.IsUnspecified() {
		return at.IP, at.Port, nil
	}
	private, err := sockaddr.GetPrivateIP()
	if err != nil {
		return nil, at.Port, fmt.Errorf("addresses of this machine: %w", err)
	}
	ip := net.ParseIP(private)
	if ip == nil {
		ip = publicIP(interfaceAddrs())
	}
	if ip == nil {
		return nil, at.Port, errors.New("this machine has no private or public IP")
	}
	return ip, at.Port, nil
}

// WriteTo is WriteToAddress without a name.
func (s *sockets) WriteTo(b []byte, addr string) (time.Time, error) {
	return s.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress sends the packet b and returns the time at which it was sent.
func (s *sockets) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	at, err := netip.ParseAddrPort(to.Addr)
	if err != nil {
		return time.Time{}, err
	}
	_, err = s.udp.WriteToUDPAddrPort(b, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()))
	return time.Now(), err
}

// DialTimeout is DialAddressTimeout without a name.
func (s *sockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.DialContext(ctx, "tcp", addr)
}

// DialContext connects to a node.
func (s *sockets) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return s.guard.guardStream(conn), nil
}

// DialAddressTimeout connects to a node.
func (s *sockets) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return s.DialTimeout(to.Addr, timeout)
}

// Shutdown closes both sockets. It may be called once.
func (s *sockets) Shutdown() error {
	close(s.closed)
	err := errors.Join(s.tcp.Close(), s.udp.Close())
	s.readers.Wait()
	return err
}
