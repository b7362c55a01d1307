package gateway

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// maxUnsent bounds the bytes that wait in a socket for a slow upstream. The system's megabytes would
// hide that upstream's progress from the route's timeout.
const maxUnsent = 128 << 10

// limitUnsent is a net.Dialer.Control. It does not limit the data in flight.
func limitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) // the connection works without it
	})
}
