package socket

import (
	"crypto/tls"
	"net"
	"time"
)

// A Stall measures how long the other end of a connection has read nothing while a write to it is blocked. Its zero
// value is ready for use. The caller calls Look from time to time, so writes need no timers. It is for one goroutine.
//
// A blocked write alone does not prove that the reader has stopped. The system continues a write only when a third of
// its buffer is free. The buffer may hold megabytes, which take a slow reader hours to read. On Linux, Stall therefore
// counts acknowledged bytes. On other systems only completed writes count.
type Stall struct {
	// Stream means that the writes belong to one of several streams of a connection. Acknowledged bytes may then belong
	// to other streams. They count as progress only up to the amount that may have been queued before the write.
	Stream bool

	write int64 // number of the blocked write
	acked uint64
	first uint64 // the value of acked at the first Look for this write, 0 if unknown
	since time.Time
}

// mostAhead is an upper bound for the bytes that the system queues for a connection.
const mostAhead = 16 << 20

// Look returns how long a blocked write to c has made no progress, by comparing c with its state at earlier calls. The
// argument write identifies the write, and must be different for each one. If c is nil, only completed writes count.
func (s *Stall) Look(c net.Conn, write int64, now time.Time) time.Duration {
	if write != s.write || s.since.IsZero() {
		*s = Stall{Stream: s.Stream, write: write, since: now}
		return 0
	}
	tcp := tcpBelow(c)
	if tcp == nil {
		return now.Sub(s.since)
	}
	acked, more := ackedBytes(tcp)
	if s.first == 0 {
		s.first = acked
	}
	if more && acked != s.acked && (!s.Stream || acked-s.first <= mostAhead) {
		s.acked, s.since = acked, now
	}
	return now.Sub(s.since)
}

// Reset closes c with an error for the other end, so that the other end does not take the data so far for a whole
// answer. Data that waits to be sent is dropped.
func Reset(c net.Conn) {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // Close of a tls.Conn may block to send an alert
	}
	if tcp := tcpBelow(c); tcp != nil {
		_ = tcp.SetLinger(0) // otherwise the system keeps the waiting data for minutes
	}
	_ = c.Close() // the connection is given up in any case
}

// tcpBelow returns the TCP connection below c, or nil if there is none. It unwraps connections that have a method
// NetConn, such as *tls.Conn.
func tcpBelow(c net.Conn) *net.TCPConn {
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
