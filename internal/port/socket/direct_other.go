//go:build !linux || purego

package socket

import (
	"net"
	"time"
)

// Direct returns c. The technique in direct_linux.go was not tested on other systems.
func Direct(c net.Conn) net.Conn { return c }

// GiveUp does nothing. As in gRPC, other systems rely on slower ping timeouts.
func GiveUp(net.Conn, time.Duration) {}
