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

// sockets is a memberlist transport over one UDP and TCP port. It reuses a read buffer, because
// memberlist.NetTransport allocates 64 KB per packet and keeps an idle node's GC busy.
type sockets struct {
	guard   *inputGuard
	tcp     *net.TCPListener
	udp     packetConn
	packets chan *memberlist.Packet
	streams chan net.Conn
	closed  chan struct{}
	readers sync.WaitGroup
}

// packetConn is a subset of *net.UDPConn.
type packetConn interface {
	ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error)
	WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error)
	Close() error
}

const (
	maxPacketSize = 1 << 16

	// The OS may grant fewer bytes.
	readBufferSize = 2 << 20
)

// openSockets listens on at. For port 0, the chosen TCP port may be taken for UDP.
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
	for size := readBufferSize; size > maxPacketSize && udp.SetReadBuffer(size) != nil; size /= 2 {
	}
	s := &sockets{
		guard: guard, tcp: tcp, udp: direct(udp), packets: make(chan *memberlist.Packet), streams: make(chan net.Conn),
		closed: make(chan struct{}),
	}
	s.readers.Go(s.readPackets)
	s.readers.Go(func() { s.acceptStreams(tcp) })
	return s, nil
}

func (s *sockets) readPackets() {
	buf := make([]byte, maxPacketSize)
	for {
		n, from, err := s.udp.ReadFromUDPAddrPort(buf)
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil || n == 0: // an error only reports an earlier undelivered packet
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

// acceptBackoff follows errors such as EMFILE.
const acceptBackoff = 100 * time.Millisecond

// acceptStreams passes on the connections of listener, until that or s is closed.
func (s *sockets) acceptStreams(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			select {
			case <-time.After(acceptBackoff):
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

// FinalAdvertiseAddr guesses the address at which peers reach s. A wildcard bind yields the default
// interface's private IP, or else a public one. The port is valid even with an error.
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

// WriteToAddress sends b and returns the send time.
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
