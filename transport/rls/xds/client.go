// Package xds receives the limits of a rate limit service from a control plane, such as Envoy Gateway or Envoy AI
// Gateway.
//
// This package is for building servers. Applications use transport/noria.
//
// The control plane serves xDS: a stream of the Aggregated Discovery Service, state of the world, with resources of
// the type ratelimit.config.ratelimit.v3.RateLimitConfig. A Client acknowledges each valid configuration. It refuses
// an invalid configuration with the reason, and keeps the last valid one. It also keeps that one while the control
// plane cannot be reached.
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

	corepb "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoverypb "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/noriahq/noria/transport/rls/descriptors"
)

// ErrConfig is wrapped by errors about a Config.
var ErrConfig = errors.New("invalid xDS client configuration")

// pingEvery is how long a connection may be silent before the client sends a ping. By default, gRPC servers close
// connections with more than one ping in 5 minutes.
const pingEvery = 5*time.Minute + 30*time.Second

// Config configures a Client. Server and Use are required.
type Config struct {
	// Server is the address of the control plane, HOST:PORT.
	Server string

	// Credentials returns the credentials for Server. The Client calls it for each connection, so renewed
	// certificates are used. Default: no TLS.
	Credentials func() (credentials.TransportCredentials, error)

	// Node is the ID by which the control plane selects the configuration. Metadata describes the node further, and
	// may be nil.
	Node     string
	Metadata map[string]string

	// Headers are sent with each stream, for example for authorization. Default: none.
	Headers map[string]string

	// Use is called with each valid configuration that differs from the previous one, and with its hash. Equal
	// configurations have equal hashes, which are never 0. Calls do not overlap.
	Use func(rules *descriptors.Rules, hash uint64)

	// Refused is called once for each configuration that is refused, with the reason. Default: nil, none.
	Refused func(err error)

	// MinWait and MaxWait bound the time between two attempts to connect. The time doubles while no configuration
	// arrives. Defaults: 500 ms and 30 s.
	MinWait, MaxWait time.Duration

	// MaxMessage is the maximum size in bytes of a message from the control plane. Default: 4 MiB.
	MaxMessage int

	// Logger receives a warning when the control plane cannot be reached. Default: none is logged.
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

// nodeOf returns the description of the node for the control plane.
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
		heard, err := c.follow(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the caller ended ctx
		}
		if heard {
			wait = c.config.MinWait
		}
		pause := wait/2 + rand.N(wait/2+1) // varies so that the nodes of a fleet do not all come back at once
		c.config.Logger.Warn("cannot reach the xDS control plane; keeping the previous limits", "server", c.config.Server, "err", err, "next_try_in", pause)
		_ = sleep(ctx, pause) // if ctx has ended, the next attempt ends too
	}
}

// follow connects to the control plane and answers it until the stream breaks. It reports whether a configuration
// arrived.
func (c *Client) follow(ctx context.Context) (heard bool, err error) {
	how, err := c.config.Credentials()
	if err != nil {
		return false, err
	}
	conn, err := grpc.NewClient(c.config.Server, grpc.WithTransportCredentials(how),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingEvery, Timeout: 20 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(c.config.MaxMessage)))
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
		if err := sleep(ctx, hold); err != nil {
			return heard, err
		}
		if err := stream.Send(request); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
			return heard, err
		}
		response, err := stream.Recv()
		if err != nil {
			return heard, err
		}
		heard = true
		request, hold = c.onResponse(response)
	}
}

// onResponse uses or refuses the configuration in m. It returns the answer, and how long to wait before sending it.
func (c *Client) onResponse(m *discoverypb.DiscoveryResponse) (answer *discoverypb.DiscoveryRequest, hold time.Duration) {
	came := c.last.receive(m)
	switch {
	case came.refused != nil:
		c.config.Refused(came.refused)
	case came.rules != nil:
		c.config.Use(came.rules, c.last.hash)
		select {
		case <-c.configured:
		default:
			close(c.configured)
		}
	}
	return c.last.answer(m)
}

// sleep waits for d. It returns the error of ctx if that ends first.
func sleep(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
