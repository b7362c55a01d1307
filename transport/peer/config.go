package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/ring"
	"github.com/noriahq/noria/transport/peerpb"
)

// Config configures a Transport. The zero value serves plaintext on 127.0.0.1:7947.
type Config struct {
	// Listen is the host:port to bind. Port 0 picks a free one. Default: 127.0.0.1:7947.
	Listen string

	// Advertise is the host or host:port at which peers reach Listen. A missing or zero port means
	// Listen's. Default: Listen. A wildcard Listen, such as :7947, requires it.
	Advertise string

	// Listener optionally replaces Listen, for in-memory tests. The Transport closes it.
	Listener net.Listener

	// Mount optionally serves peers on the caller's server, whose address is then Listen. It
	// ignores ServerCredentials and MaxConns, and requires Identify or TrustNetwork.
	Mount *Mount

	// TrustNetwork permits a Mount without Identify by asserting that only nodes and equally
	// trusted clients can reach it. Any client could take or reset any key's tokens.
	TrustNetwork bool

	// Dialer connects to peers. syscall.ECONNREFUSED must mean that no process is listening. Default: TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)

	// ServerCredentials secure inbound connections. Default: plaintext, for trusted networks.
	ServerCredentials credentials.TransportCredentials

	// ClientCredentials secure outbound connections. Default: plaintext.
	ClientCredentials credentials.TransportCredentials

	// Identify returns nil if a peer with credentials auth may act as node id, or as any node if id
	// is empty. Rejected peers receive the error. Default: allow all.
	Identify func(auth credentials.AuthInfo, id ring.Member) error

	// Keys handles one step of inspecting or rotating gossip keys, returning gRPC status errors.
	// Default: UNIMPLEMENTED.
	Keys func(context.Context, *peerpb.KeysRequest) (*peerpb.KeysResponse, error)

	// MaxQueue bounds the queued requests per peer and lane (traffic class). Others fail
	// immediately with protocol.ErrPeerBusy. Smaller values cut latency with a slow peer, but
	// degrade more responses in a burst. Default: 8192.
	MaxQueue int

	// MaxTold likewise bounds the bytes of queued control messages (requests with a Body). An empty
	// queue always accepts one. Bodies are not copied. Default: 16 MiB.
	MaxTold int

	// MaxBatch bounds the checks per message, from protocol.MaxChecks to 4096. Smaller values trade
	// CPU time for latency. Default: 4096.
	MaxBatch int

	// ConnectTimeout applies separately to dialing and the TLS handshake. It is extended by up to
	// 20s while the process is starved of CPU. Default: 2s.
	ConnectTimeout time.Duration

	// MaxConns bounds inbound connections, and thus file descriptors. Excess ones are closed
	// immediately. A peer uses up to four, and values of two to four per peer count as four.
	// Default: eight per peer, at least 4,096.
	MaxConns int

	// MaxStreams bounds inbound streams across all connections, rejecting the excess. A quarter may
	// be relayed. As for MaxConns, values of two to four per peer count as four. Default: eight per
	// peer, at least 4,096.
	MaxStreams int

	// Logger receives the events of streams: opened, broken, rejected. Default: none.
	Logger *slog.Logger
}

// Protocol limits. A node must accept any message within them.
const (
	maxMessage = 1 << 20   // bytes; more ends the stream
	maxItems   = 4096      // checks or requests per message
	batchBytes = 768 << 10 // target size, by maxEncodedSize
	maxReason  = 512       // bytes
	maxName    = 128       // bytes
	maxZone    = 64        // bytes
)

func (c Config) withDefaults() Config {
	if c.Mount == nil {
		c.Listen = cmp.Or(c.Listen, "127.0.0.1:7947")
	}
	c.MaxQueue = cmp.Or(c.MaxQueue, 8192)
	c.MaxTold = cmp.Or(c.MaxTold, 16<<20)
	c.MaxBatch = cmp.Or(c.MaxBatch, maxItems)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 2*time.Second)
	if c.Dialer == nil {
		c.Dialer = dialTCP
	}
	if c.ServerCredentials == nil {
		c.ServerCredentials = insecure.NewCredentials()
	}
	if c.ClientCredentials == nil {
		c.ClientCredentials = insecure.NewCredentials()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func (c Config) check() error {
	switch {
	case c.MaxQueue < 1:
		return fmt.Errorf("MaxQueue is %d requests: expected at least 1", c.MaxQueue)
	case c.MaxTold < 1:
		return fmt.Errorf("MaxTold is %d bytes: expected at least 1", c.MaxTold)
	case c.MaxBatch < protocol.MaxChecks || c.MaxBatch > maxItems:
		return fmt.Errorf("MaxBatch is %d checks: expected %d to %d", c.MaxBatch, protocol.MaxChecks, maxItems)
	case c.ConnectTimeout < 0:
		return fmt.Errorf("ConnectTimeout is %v: expected more than 0", c.ConnectTimeout)
	case c.MaxConns < 0:
		return fmt.Errorf("MaxConns is %d connections: expected at least 1", c.MaxConns)
	case c.MaxStreams < 0:
		return fmt.Errorf("MaxStreams is %d streams: expected at least 1", c.MaxStreams)
	}
	if c.Mount != nil {
		return c.checkMount()
	}
	if c.Listener == nil {
		if _, _, err := net.SplitHostPort(c.Listen); err != nil {
			return fmt.Errorf("Listen is %q: expected host:port, such as 127.0.0.1:7947", c.Listen)
		}
	}
	return nil
}

func (c Config) checkMount() error {
	_, port, err := net.SplitHostPort(c.Listen)
	switch {
	case err != nil || port == "" || port == "0":
		return fmt.Errorf("Listen is %q: expected the host:port on which the Mount's server listens", c.Listen)
	case c.Listener != nil:
		return errors.New("both Mount and Listener are set: use only one")
	case c.Identify == nil && !c.TrustNetwork:
		return errors.New("Mount without Identify: any client of the server could act as a node; set TrustNetwork if only nodes can reach it")
	}
	return nil
}

func (c Config) advertised(bound string) (string, error) {
	host, port, err := net.SplitHostPort(bound)
	if err != nil {
		return cmp.Or(c.Advertise, bound), nil //nolint:nilerr // not a network's address: a test in memory
	}
	if c.Advertise == "" {
		if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
			return "", fmt.Errorf("peer listen address %s has no host that peers can reach: "+
				"set Advertise, or Listen to the address of one interface", bound)
		}
		return bound, nil
	}
	ahost, aport, err := net.SplitHostPort(c.Advertise)
	if err != nil {
		ahost, aport = strings.Trim(c.Advertise, "[]"), "0"
	}
	if aport == "0" || aport == "" {
		aport = port
	}
	return net.JoinHostPort(ahost, aport), nil
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}
