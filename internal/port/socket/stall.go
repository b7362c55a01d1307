package socket

import (
	"crypto/tls"
	"net"
	"time"
)

// A Stall measures how long a blocked write has made no progress. The caller polls Look, so writes
// need no timers. The zero value is ready. It is not safe for concurrent use.
//
// A blocked write does not prove that the reader stopped: the kernel resumes it only when a third
// of a possibly multi-megabyte buffer is free, which may take hours. So Stall counts acknowledged
// bytes on Linux, and only completed writes elsewhere.
type Stall struct {
	// Stream means that the connection is multiplexed. Acknowledged bytes then count as progress
	// only up to what may have been queued before the write.
	Stream bool

	write int64 // number of the blocked write
	acked uint64
	first uint64 // the value of acked at the first Look for this write, 0 if unknown
	since time.Time
}

// maxQueued is an upper bound on a connection's kernel send queue.
const maxQueued = 16 << 20

// Look samples c and returns how long the write has stalled. write must be unique per write. If c
// is nil, only completed writes count.
func (s *Stall) Look(c net.Conn, write int64, now time.Time) time.Duration {
	if write != s.write || s.since.IsZero() {
		*s = Stall{Stream: s.Stream, write: write, since: now}
		return 0
	}
	tcp := unwrapTCP(c)
	if tcp == nil {
		return now.Sub(s.since)
	}
	acked, more := ackedBytes(tcp)
	if s.first == 0 {
		s.first = acked
	}
	if more && acked != s.acked && (!s.Stream || acked-s.first <= maxQueued) {
		s.acked, s.since = acked, now
	}
	return now.Sub(s.since)
}

// Reset aborts c and drops unsent data, so the peer cannot mistake a truncated response for a complete one.
func Reset(c net.Conn) {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // Close of a tls.Conn may block to send an alert
	}
	if tcp := unwrapTCP(c); tcp != nil {
		_ = tcp.SetLinger(0) // otherwise the system keeps the waiting data for minutes
	}
	_ = c.Close() // the connection is given up in any case
}

// unwrapTCP follows NetConn methods to the TCP connection, or returns nil.
func unwrapTCP(c net.Conn) *net.TCPConn {
	for {
		switch at := c.(type) {
		case *net.TCPConn:
			return at
		case interface{ NetConn() net.Conn }:
			c = at.NetConn()
		default:
			return nil
		}
	}
}
