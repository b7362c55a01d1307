//go:build !linux

package socket

import "net"

// Received returns zero values, because it needs Linux's TCP_INFO.
func Received(net.Conn) (bytes uint64, isClosed bool) { return 0, false }
