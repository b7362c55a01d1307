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

	"github.com/noriahq/noria/internal/port/socket"
	"github.com/noriahq/noria/transport/peer/internal/stream"
)

// gRPC server settings. The window fits two typical batches, so that writers do not block, and is
// static to avoid bandwidth-estimation pings.
const (
	window      = 512 << 10
	readBuffer  = 16 << 10 // one per connection
	writeBuffer = 64 << 10 // pooled between writes

	// On Linux, keepaliveTimeout also bounds unacknowledged data.
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 3 * time.Second

	// For connections with only unary calls, such as Greet.
	idleConnTimeout = 30 * time.Second
)

func streamConfig() stream.Config {
	return stream.Config{MaxMessage: maxMessage, Idle: keepaliveTime, Wait: keepaliveTimeout}
}

func (t *Transport) serverOptions() []grpc.ServerOption {
	return append(t.authOptions(),
		grpc.ForceServerCodecV2(stream.Codec{}),
		grpc.MaxRecvMsgSize(maxMessage),
		grpc.MaxSendMsgSize(maxMessage),
		grpc.MaxConcurrentStreams(16),
		grpc.MaxHeaderListSize(8<<10),
		grpc.ConnectionTimeout(helloTimeout),
		grpc.StaticStreamWindowSize(window),
		grpc.StaticConnWindowSize(window),
		grpc.ReadBufferSize(readBuffer),
		grpc.WriteBufferSize(writeBuffer),
		grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: idleConnTimeout, Time: keepaliveTime, Timeout: keepaliveTimeout,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: keepaliveTime / 2, PermitWithoutStream: true,
		}),
	)
}

// dialOptions configures a short-lived connection that is never reopened.
func (t *Transport) dialOptions(d *dialer) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(&clientCredentials{t.cfg.ClientCredentials, d}),
		grpc.WithContextDialer(d.connect),
		grpc.WithDefaultCallOptions(
			grpc.MaxCallRecvMsgSize(maxMessage),
			grpc.MaxCallSendMsgSize(maxMessage),
		),
		grpc.WithStaticStreamWindowSize(window),
		grpc.WithStaticConnWindowSize(window),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithDisableHealthCheck(),
		grpc.WithIdleTimeout(0),
		grpc.WithMaxHeaderListSize(8 << 10),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.DefaultConfig, MinConnectTimeout: t.cfg.ConnectTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
	}
}

// dialer keeps the last dial error, which gRPC flattens to text.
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

// direct prepares a connection between peers. On Linux its system calls bypass Go's scheduler, and
// it fails when sent data is not acknowledged for keepaliveTimeout.
func direct(c net.Conn) net.Conn {
	c = socket.Direct(c)
	socket.GiveUp(c, keepaliveTimeout)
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
