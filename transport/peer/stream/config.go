package stream

import "time"

// Config has the settings of one end of a stream.
type Config struct {
	// MaxMessage is the largest message to receive, in bytes. A longer one ends the stream with RESOURCE_EXHAUSTED.
	MaxMessage int

	// Idle is how long the connection may be silent before this end pings the peer. Wait is how long the answer may take;
	// after that the connection is closed, even if nobody calls Receive. Both must be positive.
	//
	// gRPC raises Idle to at least 10 s at a client, and 1 s at a server. By default, a gRPC server
	// closes a connection after four pings in a row between which it has sent nothing. To keep an
	// idle stream open, relax its keepalive.EnforcementPolicy, or call Nudge once per Idle.
	Idle, Wait time.Duration
}

// gRPC settings of both ends, in bytes.
const (
	window      = 512 << 10 // static, because bandwidth estimation doubles the packets with its pings
	readBuffer  = 16 << 10  // one per connection
	writeBuffer = 64 << 10  // pooled between writes

	// maxHeaders limits a header list. Clients announce it in their first frame, so Accept
	// recognizes those of Open by this unusual value.
	maxHeaders = 8<<10 - 3
)
