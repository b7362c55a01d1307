//go:build !linux || purego

package socket

import (
	"net"
	"time"
)

// Direct returns c. The technique in direct_linux.go was not tested on other systems.
func Direct(c net.Conn) net.Conn { return c }

// GiveUp does nothing. gRPC, too, sets this timeout only on Linux. On other systems pings detect a lost connection, but
// that takes longer.
func GiveUp(net.Conn, time.Duration) {}
