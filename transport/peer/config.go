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

// Config has the settings of a Transport. The zero value listens on 127.0.0.1:7947 and uses plaintext.
type Config struct {
	// Listen is the address that peers connect to, as host:port. Port 0 picks a free one. Default:
	// 127.0.0.1:7947.
	Listen string

	// Advertise is the address at which peers reach Listen, as host or host:port. Without a port,
	// or with port 0, it has the port of Listen. Default: Listen. It is required if Listen covers
	// all interfaces, such as :7947, because that names no host.
	Advertise string

	// Listener replaces Listen if it is not nil, for tests in memory. The Transport closes it.
	Listener net.Listener

	// Mount, if not nil, serves peers on a server of the caller instead of on a port of the
	// Transport. Listen is then the address of that server. ServerCredentials and MaxConns have no
	// effect, and Identify or TrustNetwork is required.
	Mount *Mount

	// TrustNetwork confirms that only nodes, and clients with the same rights, can reach the server
	// of Mount. Any other client could take and reset the tokens of any key. It is for a Mount
	// without Identify.
	TrustNetwork bool

	// Dialer opens connections to peers. An error that wraps syscall.ECONNREFUSED means that no
	// process listens at the address. Default: TCP.
	Dialer func(ctx context.Context, addr string) (net.Conn, error)

	// ServerCredentials secure the connections that peers open to this node. Default: plaintext,
	// for trusted networks.
	ServerCredentials credentials.TransportCredentials

	// ClientCredentials secure the connections that this node opens to peers. Default: plaintext.
	ClientCredentials credentials.TransportCredentials

	// Identify returns nil if the other end of a connection, which has presented the credentials
	// auth, may act as the node with the given id. An empty id stands for any node of the cluster.
	// A peer that is rejected receives the error. Default: every peer may act as any node.
	Identify func(auth credentials.AuthInfo, id ring.Member) error

	// Keys runs one step of a peer's request to inspect or change the keys of this node's gossip.
	// Its errors have a gRPC status. Default: peers receive the status UNIMPLEMENTED.
	Keys func(context.Context, *peerpb.KeysRequest) (*peerpb.KeysResponse, error)

	// MaxQueue is the maximum number of requests that wait to be sent to one peer in one lane.
	// Beyond it a request ends immediately with protocol.ErrPeerBusy. Default: 8192. A smaller
	// queue gives faster responses when a peer is slow, but more degraded responses in a burst.
	MaxQueue int

	// MaxTold is the maximum total size, in bytes, of the requests with a Body that wait to be sent
	// to one peer in one lane. Beyond it such a request ends immediately with protocol.ErrPeerBusy,
	// unless the queue is empty. Default: 16 MiB. The queue does not copy the bodies.
	MaxTold int

	// MaxBatch is the maximum number of checks that one message carries, from protocol.MaxChecks to
	// 4096. Default: 4096. Smaller messages cost more CPU under load, but a request waits less for
	// the others in its message.
	MaxBatch int

	// ConnectTimeout limits the opening of a connection, and then the TLS handshake. Default: 2s.
	ConnectTimeout time.Duration

	// MaxConns is the maximum number of connections that peers may have open to this node. Further
	// ones are closed immediately. Default: eight for each other member, and at least 4,096. A
	// member keeps up to four open. Each takes a file descriptor. A value between two and four for
	// each other member counts as four. The same holds for MaxStreams.
	MaxConns int

	// MaxStreams is the maximum number of streams that this node serves at a time, over all
	// connections. Further ones are rejected. A quarter of them may be relayed for other members.
	// Default: eight for each other member, and at least 4,096.
	MaxStreams int

	// Logger receives the events of streams: opened, broken, rejected. Default: none.
	Logger *slog.Logger
}

// Bounds of the protocol: a node must accept every message within them.
const (
	maxMessage = 1 << 20   // bytes of a message; a longer one ends the stream
	maxItems   = 4096      // checks, and so requests, in a message
	batchBytes = 768 << 10 // bytes that a writer puts into a message, as measure counts them
	maxReason  = 512       // bytes of an Answer's reason
	maxName    = 128       // bytes of a node's id
	maxZone    = 64        // bytes of a time zone's name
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
		return fmt.Errorf("MaxQueue is %d asks: expected at least 1", c.MaxQueue)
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

// checkMount returns an error if c is not valid with a Mount.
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

// advertised returns the address to give to peers. bound is the address that was opened.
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
