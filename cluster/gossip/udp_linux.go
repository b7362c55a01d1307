//go:build !purego

package gossip

import (
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A directUDP is a UDP socket whose system calls bypass Go's scheduler, as in internal/port/socket.
// Package net's calls wake sysmon, which costs a third of an idle node's CPU time.
type directUDP struct {
	*net.UDPConn
	raw  syscall.RawConn
	isV6 bool // IPv6, possibly dual-stack
}

// direct returns c with direct system calls, or c itself if that is not possible.
func direct(c *net.UDPConn) packetConn {
	raw, err := c.SyscallConn()
	if err != nil {
		return c
	}
	var family int
	if raw.Control(func(fd uintptr) { family, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_DOMAIN) }) != nil || err != nil {
		return c
	}
	return &directUDP{UDPConn: c, raw: raw, isV6: family == unix.AF_INET6}
}

// ReadFromUDPAddrPort implements packetConn.
func (c *directUDP) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	var (
		from  socketAddr
		n     uintptr
		errno syscall.Errno
	)
	err := c.raw.Read(func(fd uintptr) bool {
		size := uint32(len(from))
		n, _, errno = syscall.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0,
			uintptr(unsafe.Pointer(&from)), uintptr(unsafe.Pointer(&size)))
		return errno != syscall.EAGAIN
	})
	switch {
	case err != nil:
		return 0, netip.AddrPort{}, err
	case errno != 0:
		return 0, netip.AddrPort{}, os.NewSyscallError("recvfrom", errno)
	}
	return int(n), from.addrPort(), nil
}

// WriteToUDPAddrPort implements packetConn. It leaves unusual cases and errors to package net.
func (c *directUDP) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	isSent := false
	if ip := to.Addr(); ip.Is4() || ip.Is6() && c.isV6 && ip.Zone() == "" {
		addr := newSocketAddr(to, c.isV6)
		_ = c.raw.Write(func(fd uintptr) bool {
			_, _, errno := syscall.RawSyscall6(unix.SYS_SENDTO, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), 0,
				uintptr(unsafe.Pointer(&addr)), uintptr(len(addr)))
			isSent = errno == 0
			return true
		})
	}
	if !isSent {
		return c.UDPConn.WriteToUDPAddrPort(b, to)
	}
	return len(b), nil
}

// A socketAddr is a sockaddr_in (family, port, address) or sockaddr_in6 (family, port, flow info,
// address, scope). See ip(7) and ipv6(7).
type socketAddr [unix.SizeofSockaddrInet6]byte

func newSocketAddr(at netip.AddrPort, isV6 bool) (s socketAddr) {
	binary.BigEndian.PutUint16(s[2:], at.Port())
	if isV6 {
		binary.NativeEndian.PutUint16(s[:], unix.AF_INET6)
		*(*[16]byte)(s[8:]) = at.Addr().As16()
		return s
	}
	binary.NativeEndian.PutUint16(s[:], unix.AF_INET)
	*(*[4]byte)(s[4:]) = at.Addr().As4()
	return s
}

func (s *socketAddr) addrPort() netip.AddrPort {
	port := binary.BigEndian.Uint16(s[2:])
	if binary.NativeEndian.Uint16(s[:]) == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(s[4:])), port)
	}
	ip := netip.AddrFrom16([16]byte(s[8:]))
	if scope := binary.NativeEndian.Uint32(s[24:]); scope != 0 {
		ip = ip.WithZone(strconv.FormatUint(uint64(scope), 10))
	}
	return netip.AddrPortFrom(ip, port)
}
