package socket

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// ackedBytes returns the bytes that c's peer has acknowledged, and whether more are unsent.
func ackedBytes(c syscall.Conn) (acked uint64, more bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, false
	}
	_ = raw.Control(func(fd uintptr) { // a closed connection has none
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			acked, more = info.Bytes_acked, info.Notsent_bytes > 0
		}
	})
	return acked, more
}
