//go:build !linux || purego

package gossip

import "net"

// direct returns c. The technique in udp_linux.go was not tested on other systems.
func direct(c *net.UDPConn) packetConn { return c }
