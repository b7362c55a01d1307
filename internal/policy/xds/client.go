// Package xds receives rate limits from a control plane such as Envoy Gateway or Envoy AI Gateway.
//
// A Client subscribes to ratelimit.config.ratelimit.v3.RateLimitConfig over state-of-the-world ADS.
// It ACKs valid configurations and NACKs invalid ones with the reason. The last valid one stays
// active, also during outages.
package xds

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/port/socket"

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"
)

// ErrConfig is wrapped by errors about a Config.
var ErrConfig = errors.New("invalid xDS client configuration")

// keepaliveInterval exceeds 5 minutes, the default minimum of gRPC servers.
const keepaliveInterval = 5*time.Minute + 30*time.Second

// Config configures a Client. Server and Use are required.
type Config struct {
	// Server is the address of the control plane, HOST:PORT.
	Server string

	// Credentials is called per connection, so renewed certificates are used. Default: no TLS.
	Credentials func() (credentials.TransportCredentials, error)

	// Node is the xDS node ID, and Metadata its optional metadata.
	Node     string
	Metadata map[string]string

	// Headers are sent with each stream, for example for authorization. Default: none.
	Headers map[string]string

	// Use receives each changed, valid configuration and its nonzero content hash. Calls do not overlap.
	Use func(rules *descriptors.Rules, hash uint64)

	// Refused, if not nil, is called once per rejected configuration.
	Refused func(err error)

	// MinWait and MaxWait bound the reconnect backoff, which doubles until a configuration arrives.
	// Defaults: 500 ms and 30 s.
	MinWait, MaxWait time.Duration

	// MaxMessage is the maximum size in bytes of a message from the control plane. Default: 4 MiB.
	MaxMessage int

	// Logger receives connection warnings. Default: discard.
	Logger *slog.Logger
}

// A Client receives configurations while Run runs.
type Client struct {
	config     Config
	last       subscription // of Run
	configured chan struct{}
}

// New returns a Client. It does not connect before Run. Its error wraps ErrConfig.
func New(c Config) (*Client, error) {
	switch {
	case c.Server == "":
		return nil, fmt.Errorf("%w: Server is missing", ErrConfig)
	case c.Use == nil:
		return nil, fmt.Errorf("%w: Use is missing", ErrConfig)
	case c.MinWait < 0 || c.MaxWait < 0 || c.MaxMessage < 0:
		return nil, fmt.Errorf("%w: MinWait, MaxWait and MaxMessage must not be negative", ErrConfig)
	}
	if c.Credentials == nil {
		c.Credentials = func() (credentials.TransportCredentials, error) { return insecure.NewCredentials(), nil }
	}
	if c.Refused == nil {
		c.Refused = func(error) {}
	}
	c.MinWait = cmp.Or(c.MinWait, 500*time.Millisecond)
	c.MaxWait = cmp.Or(c.MaxWait, 30*time.Second)
	c.MaxWait = max(c.MinWait, c.MaxWait)
	c.MaxMessage = cmp.Or(c.MaxMessage, 4<<20)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &Client{config: c, last: subscription{node: nodeOf(c)}, configured: make(chan struct{})}, nil
}

func nodeOf(c Config) *corepb.Node {
	n := &corepb.Node{Id: c.Node, UserAgentName: "noria"}
	if len(c.Metadata) > 0 {
		n.Metadata = &structpb.Struct{Fields: map[string]*structpb.Value{}}
		for name, value := range c.Metadata {
			n.Metadata.Fields[name] = structpb.NewStringValue(value)
		}
	}
	return n
}

// Configured returns a channel that is closed after the first call of Use.
func (c *Client) Configured() <-chan struct{} { return c.configured }

// Run receives configurations until ctx ends, and reconnects whenever the connection breaks. It returns nil. Call it
// once.
func (c *Client) Run(ctx context.Context) error {
	for wait := c.config.MinWait; ; wait = min(2*wait, c.config.MaxWait) {
		received, err := c.runStream(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the caller ended ctx
		}
		if received {
			wait = c.config.MinWait
		}
		pause := wait/2 + rand.N(wait/2+1) // jitter
		c.config.Logger.Warn("cannot reach the xDS control plane; keeping the previous limits",
			"server", c.config.Server, "err", err, "next_try_in", pause)
		_ = clock.Sleep(ctx, pause) // if ctx has ended, the next attempt ends too
	}
}

// runStream serves one stream until it breaks, and reports whether a configuration arrived.
func (c *Client) runStream(ctx context.Context) (received bool, err error) {
	creds, err := c.config.Credentials()
	if err != nil {
		return false, err
	}
	conn, err := grpc.NewClient(c.config.Server, append(socket.GRPCDialOptions(), grpc.WithTransportCredentials(creds),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval, Timeout: 20 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(c.config.MaxMessage)))...)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(ctx, metadata.New(c.config.Headers)))
	defer cancel()
	stream, err := discoverypb.NewAggregatedDiscoveryServiceClient(conn).StreamAggregatedResources(ctx)
	if err != nil {
		return false, err
	}
	request, hold := c.last.subscribe(), time.Duration(0)
	for {
		if err := clock.Sleep(ctx, hold); err != nil {
			return received, err
		}
		if err := stream.Send(request); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
			return received, err
		}
		response, err := stream.Recv()
		if err != nil {
			return received, err
		}
		received = true
		request, hold = c.onResponse(response)
	}
}

// onResponse applies or rejects m. It returns the ACK or NACK and its delay.
func (c *Client) onResponse(m *discoverypb.DiscoveryResponse) (reply *discoverypb.DiscoveryRequest, hold time.Duration) {
	result := c.last.receive(m)
	switch {
	case result.rejected != nil:
		c.config.Refused(result.rejected)
	case result.rules != nil:
		c.config.Use(result.rules, c.last.hash)
		select {
		case <-c.configured:
		default:
			close(c.configured)
		}
	}
	return c.last.ackOrNack(m)
}
