package peer

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/keepalive"

	"github.com/noriahq/noria/transport/peer/internal/rawcodec"
	"github.com/noriahq/noria/transport/peer/stream"
	"github.com/noriahq/noria/transport/socket"
)

// Settings of gRPC's server. A window smaller than two usual batches would make a writer wait for
// the reader. Static windows avoid the pings with which gRPC estimates the bandwidth.
const (
	window      = 512 << 10
	readBuffer  = 16 << 10 // one per connection
	writeBuffer = 64 << 10 // pooled between writes

	// Any connection is closed if nothing arrives for keepTime and a ping is then not answered for keepWait. On Linux it is
	// also closed if sent data is not acknowledged for keepWait.
	keepTime = 10 * time.Second
	keepWait = 3 * time.Second

	// A connection without a stream serves single calls such as Greet. It is closed after it was unused for this long.
	unused = 30 * time.Second
)

func streamConfig() stream.Config {
	return stream.Config{MaxMessage: maxMessage, Idle: keepTime, Wait: keepWait}
}

func (t *Transport) serverOptions() []grpc.ServerOption {
	return append(t.guards(),
		grpc.ForceServerCodecV2(rawcodec.Codec{}),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxSendMsgSize(maxMessage),
		grpc.MaxConcurrentStreams(16),
		grpc.MaxHeaderListSize(8<<10),
		grpc.ConnectionTimeout(helloWait),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.ReadBufferSize(readBuffer),
		grpc.WriteBufferSize(writeBuffer),
		grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: unused, Time: keepTime, Timeout: keepWait,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: keepTime / 2, PermitWithoutStream: true,
		}),
	)
}

// dialOptions returns the options for a connection that serves a few calls and is not reopened when it breaks.
func (t *Transport) dialOptions(d *dialer) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(&guestCredentials{t.cfg.ClientCredentials, d}),
		grpc.WithContextDialer(d.connect),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(maxMessage),
			grpc.MaxCallSendMsgSize(maxMessage),
		),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableHealthCheck(),
		grpc.WithIdleTimeout(0),
		grpc.WithMaxHeaderListSize(8 << 10),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.DefaultConfig, MinConnectTimeout: t.cfg.ConnectTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepTime, Timeout: keepWait}),
	}
}

// dialer opens connections for gRPC and keeps the last error, because gRPC passes on only its text.
type dialer struct {
	dial func(ctx context.Context, addr string) (net.Conn, error)
	last atomic.Pointer[hangUpConn]

	mu  sync.Mutex
	err error // guarded by mu
}

func (d *dialer) connect(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.dial(ctx, addr)
	d.setErr(err)
	if err != nil {
		return nil, err
	}
	watched := &hangUpConn{Conn: direct(conn), opened: time.Now()}
	d.last.Store(watched)
	return watched, nil
}

// direct prepares a connection between peers. On Linux its system calls bypass Go's scheduler, and it fails when sent data
// is not acknowledged for keepWait.
func direct(c net.Conn) net.Conn {
	c = socket.Direct(c)
	socket.GiveUp(c, keepWait)
	return c
}

func (d *dialer) setErr(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *dialer) lastErr() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}
