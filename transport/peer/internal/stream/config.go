package stream

import "time"

// Config has the settings of a stream.
type Config struct {
	// MaxMessage is the largest message to receive, in bytes. A longer one ends the stream with RESOURCE_EXHAUSTED.
	MaxMessage int

	// Idle is the keepalive interval. Wait is the ping timeout, which closes the connection even
	// without a Receive. Both must be positive.
	//
	// gRPC raises Idle to at least 10 s. By default, a server disconnects
	// after four pings with no data sent. To keep an idle stream open, relax its
	// keepalive.EnforcementPolicy, or have it send a message once per Idle.
	Idle, Wait time.Duration
}

// gRPC settings, in bytes.
const (
	window      = 512 << 10 // static, because bandwidth estimation doubles the packets with its pings
	readBuffer  = 16 << 10  // one per connection
	writeBuffer = 64 << 10  // pooled between writes
	maxHeaders  = 8 << 10   // limits a header list
)
