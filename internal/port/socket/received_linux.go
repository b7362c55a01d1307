package socket

import (
	"net"

	"golang.org/x/sys/unix"
)

// Received returns how many bytes the kernel has received on c, read or not, and whether either side
// has closed it, even halfway. It returns zero values unless c is TCP on Linux.
func Received(c net.Conn) (bytes uint64, isClosed bool) {
	tcp := unwrapTCP(c)
	if tcp == nil {
		return 0, false
	}
	raw, err := tcp.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) {
			if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
				bytes, isClosed = info.Bytes_received, info.State != unix.BPF_TCP_ESTABLISHED
			}
		})
	}
	return bytes, isClosed || err != nil
}
