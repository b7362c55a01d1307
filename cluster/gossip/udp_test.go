package gossip

import (
	"bytes"
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// listenUDP skips the test if this machine lacks ip.
func listenUDP(t *testing.T, ip string) (*net.UDPConn, uint16) {
	t.Helper()
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(ip), 0)))
	if err != nil {
		testtier.Missing(t, "%v", err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return c, c.LocalAddr().(*net.UDPAddr).AddrPort().Port()
}

// passPacket sends a packet and verifies its content and sender.
func passPacket(t *testing.T, size int, from, to packetConn, fromAddr, toAddr netip.AddrPort) {
	t.Helper()
	sent := bytes.Repeat([]byte{byte(size)}, size)
	if n, err := from.WriteToUDPAddrPort(sent, toAddr); n != size || err != nil {
		t.Fatalf("write of %d bytes to %v = %d, %v", size, toAddr, n, err)
	}
	buf := make([]byte, maxPacketSize)
	n, sender, err := to.ReadFromUDPAddrPort(buf)
	if err != nil || !bytes.Equal(buf[:n], sent) || sender.Addr().Unmap() != fromAddr.Addr() || sender.Port() != fromAddr.Port() {
		t.Fatalf("read = %d bytes from %v, %v; want %d from %v", n, sender, err, size, fromAddr)
	}
}

// Direct system calls interoperate with package net over IPv4 and IPv6.
func TestDirectUDP(t *testing.T) {
	for _, c := range []struct{ listen, over string }{
		{"127.0.0.1", "127.0.0.1"}, {"::1", "::1"}, {"0.0.0.0", "127.0.0.1"}, {"::", "127.0.0.1"}, {"::", "::1"},
	} {
		t.Run(c.listen+" over "+c.over, func(t *testing.T) {
			plain, plainPort := listenUDP(t, c.over)
			socket, port := listenUDP(t, c.listen)
			ours, ip := direct(socket), netip.MustParseAddr(c.over)
			for _, size := range []int{0, 1, 1400, 9000} {
				passPacket(t, size, ours, plain, netip.AddrPortFrom(ip, port), netip.AddrPortFrom(ip, plainPort))
				passPacket(t, size, plain, ours, netip.AddrPortFrom(ip, plainPort), netip.AddrPortFrom(ip, port))
			}
		})
	}
}

// Errors match package net's, and Close interrupts a read.
func TestDirectUDPErrors(t *testing.T) {
	socket, port := listenUDP(t, "127.0.0.1")
	c, self := direct(socket), netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)
	for to, size := range map[netip.AddrPort]int{{}: 1, netip.AddrPortFrom(netip.IPv6Loopback(), port): 1, self: maxPacketSize} {
		if _, err := c.WriteToUDPAddrPort(make([]byte, size), to); err == nil {
			t.Errorf("write of %d bytes to %v: no error", size, to)
		}
	}
	read := make(chan error)
	go func() {
		_, _, err := c.ReadFromUDPAddrPort(make([]byte, 1))
		read <- err
	}()
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	_, written := c.WriteToUDPAddrPort([]byte{1}, self)
	if err := <-read; !errors.Is(err, net.ErrClosed) || !errors.Is(written, net.ErrClosed) {
		t.Errorf("after Close, read = %v and write = %v, want net.ErrClosed", err, written)
	}
}
