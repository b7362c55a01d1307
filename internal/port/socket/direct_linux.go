//go:build !purego

package socket

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A conn is a TCP connection that makes its system calls itself.
type conn struct {
	net.Conn
	raw       syscall.RawConn
	in, out   direction
	transfers [2]func(fd uintptr) bool // the transfer methods of in and out
}

type direction struct {
	mu    sync.Mutex
	buf   []byte        // guarded by mu
	n     int           // result of the last call; guarded by mu
	errno syscall.Errno // error of the last call; guarded by mu
}

// maxTransfer bounds one system call to about 10 us, because it blocks its processor and garbage collection.
const maxTransfer = 64 << 10

// Direct takes ownership of a TCP connection and makes its system calls bypass Go's scheduler.
// Other connections are returned unchanged.
func Direct(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	s := &conn{Conn: c, raw: raw}
	s.transfers = [2]func(fd uintptr) bool{
		func(fd uintptr) bool { return s.in.transfer(unix.SYS_RECVFROM, fd, 0) },
		func(fd uintptr) bool { return s.out.transfer(unix.SYS_SENDTO, fd, unix.MSG_NOSIGNAL) },
	}
	return s
}

// GiveUp sets TCP_USER_TIMEOUT on a Direct connection, which gRPC does only for those it recognizes
// as TCP. It ignores other connections.
func GiveUp(c net.Conn, after time.Duration) {
	if s, ok := c.(*conn); ok {
		_ = s.raw.Control(func(fd uintptr) { // if this fails, pings detect the loss later
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(after.Milliseconds()))
		})
	}
}

// transfer calls recvfrom or sendto once, and returns false if that would block. The caller holds
// h.mu. read and write would add 3% to the gateway's cost per streamed event.
func (h *direction) transfer(call, fd, flags uintptr) bool {
	for {
		b := h.buf[:min(len(h.buf), maxTransfer)]
		n, _, errno := syscall.RawSyscall6(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)), flags, 0, 0)
		if errno == syscall.EINTR {
			continue
		}
		h.n, h.errno = int(n), errno
		return errno != syscall.EAGAIN
	}
}

// result returns the result of the last transfer. err is the error of waiting for it. The caller holds h.mu.
func (h *direction) result(call string, err error) (int, error) {
	h.buf = nil
	switch {
	case err != nil:
		return 0, err
	case h.errno != 0:
		return 0, os.NewSyscallError(call, h.errno)
	}
	return h.n, nil
}

// Read implements net.Conn.
func (s *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	s.in.buf = b
	n, err := s.in.result("read", s.raw.Read(s.transfers[0]))
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

// Write implements net.Conn.
func (s *conn) Write(b []byte) (int, error) {
	s.out.mu.Lock()
	defer s.out.mu.Unlock()
	written := 0
	for written < len(b) {
		s.out.buf = b[written:]
		n, err := s.out.result("write", s.raw.Write(s.transfers[1]))
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Callers detect these methods by type assertion.
var _ interface {
	CloseWrite() error
	NetConn() net.Conn
	SetLinger(seconds int) error
} = (*conn)(nil)

// NetConn returns the underlying connection. The caller must not read from it or write to it.
func (s *conn) NetConn() net.Conn { return s.Conn }

// CloseWrite closes the sending side. Reads still work.
func (s *conn) CloseWrite() error { return s.Conn.(*net.TCPConn).CloseWrite() }

// SetLinger is that of net.TCPConn.
func (s *conn) SetLinger(seconds int) error { return s.Conn.(*net.TCPConn).SetLinger(seconds) }
