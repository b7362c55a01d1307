package api

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/port/socket"
	pb "github.com/noriahq/noria/transport/noriapb"
)

// Limits that protect the gRPC server from its clients.
const (
	maxStreams            = 4096     // in-flight calls per connection; more wait at the client
	maxHeaderList         = 16 << 10 // bytes
	handshakeTimeout      = 10 * time.Second
	pingInterval          = time.Minute      // to an idle client
	pingTimeout           = 20 * time.Second // closes the connection
	minClientPingInterval = 10 * time.Second // clients that ping more often are disconnected

	// workers is the size of the goroutine pool (2.4 MB). It avoids stack growth, which costs 5% of
	// a check's CPU time. If all are busy, a call gets a new goroutine.
	workers = 256
)

// NewGRPC returns a server with the public gRPC API over l, health checks and reflection. The caller may register
// further services before it serves. opts are applied after the server's own options. Shutdown stops it.
func NewGRPC(l capability.Limiter, c Config, opts ...grpc.ServerOption) *grpc.Server {
	c = c.withDefaults()
	own := []grpc.ServerOption{
		grpc.MaxRecvMsgSize(MaxBody),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.MaxHeaderListSize(maxHeaderList),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: pingInterval, Timeout: pingTimeout, MaxConnectionAge: c.MaxConnAge, MaxConnectionAgeGrace: c.MaxConnAgeGrace,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minClientPingInterval, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
		grpc.NumStreamWorkers(workers),
	}
	s := grpc.NewServer(slices.Concat(own, socket.GRPCServerOptions(), opts)...)
	checks := &service{
		limiter:  l,
		meter:    capability.MeterOr(c.Meter, l),
		limits:   newLimitCache(),
		delayer:  newDelayer(c),
		inFlight: int64(c.maxInFlight),
		parked:   semaphore.NewWeighted(int64(c.maxHeld)),
		gate:     c.Gate,
		stopping: c.Stopping,
		log:      c.Log,
	}
	pb.RegisterNoriaServer(s, checks)
	pb.RegisterBansServer(s, bansService{checks: checks})
	grpc_health_v1.RegisterHealthServer(s, &health{limiter: l, stopping: c.Stopping, services: s.GetServiceInfo, names: c.HealthNames})
	reflection.Register(s)
	return s
}

// Shutdown stops s gracefully, and aborts in-flight calls when ctx is done. Close Config.Stopping
// first, or open streams block it until then.
func Shutdown(ctx context.Context, s *grpc.Server) {
	stop := context.AfterFunc(ctx, s.Stop)
	defer stop()
	s.GracefulStop()
}
