package api

import (
	"context"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	pb "github.com/noriahq/noria/transport/noriapb"
)

// Bounds of a gRPC server. They protect it from clients that ask for too much.
const (
	maxStreams    = 4096             // calls under way on one connection; further ones wait at the client
	maxHeaderList = 16 << 10         // bytes
	handshake     = 10 * time.Second // for a new connection to complete its handshake
	pingEvery     = time.Minute      // to an idle client
	pingWait      = 20 * time.Second // for the answer to a ping; without one the connection is closed
	pingLeast     = 10 * time.Second // minimum interval between a client's pings; a client that pings more often is disconnected

	// workers is the number of goroutines that stay between calls and keep their grown stacks. Growing new stacks
	// took 5 % of the processor time of a check. The workers take 2.4 MB. If all workers are busy, a call gets a new goroutine.
	workers = 256
)

// NewGRPC returns a server with the public gRPC API over l, health checks and reflection. The caller may register
// further services before it serves. opts are applied after the server's own options. Shutdown stops it.
func NewGRPC(l Limiter, c Config, opts ...grpc.ServerOption) *grpc.Server {
	c = c.withDefaults()
	own := []grpc.ServerOption{
		grpc.MaxRecvMsgSize(MaxBody),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.MaxHeaderListSize(maxHeaderList),
		grpc.ConnectionTimeout(handshake),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: pingEvery, Timeout: pingWait, MaxConnectionAge: c.MaxConnAge, MaxConnectionAgeGrace: c.MaxConnAgeGrace,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: pingLeast, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
		grpc.NumStreamWorkers(workers),
	}
	s := grpc.NewServer(append(own, opts...)...)
	checks := &service{
		limiter:  l,
		lender:   c.lenderOf(l),
		limits:   newLimits(),
		delayer:  newDelayer(c),
		inFlight: int64(c.MaxInFlight),
		parked:   semaphore.NewWeighted(int64(c.MaxHeld)),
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

// Shutdown stops s. It refuses new connections and calls, waits for the calls under way, and cuts them when ctx is
// done. Close Config.Stopping first, or open streams keep Shutdown waiting until ctx is done.
func Shutdown(ctx context.Context, s *grpc.Server) {
	stop := context.AfterFunc(ctx, s.Stop)
	defer stop()
	s.GracefulStop()
}
