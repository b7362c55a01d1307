package server

import (
	"net/http"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/cmd/noria/internal/listener"
	"github.com/noriahq/noria/internal/port/shed"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/metrics"
	"github.com/noriahq/noria/transport/noriapb"
	"github.com/noriahq/noria/transport/redis"
	"github.com/noriahq/noria/transport/rls"
)

// maxQueueDelay is how long the API may hold a queued request.
const maxQueueDelay = 30 * time.Second

// PlainServer returns an http.Server constructor with the given response timeout.
func (s *Server) PlainServer(timeout time.Duration) func(http.Handler) *http.Server {
	return func(h http.Handler) *http.Server { return api.NewServer(h, timeout, s.log) }
}

func (s *Server) apiConfig(l metrics.Instrumented) api.Config {
	b := &s.Settings.Bounds
	return api.Config{
		Meter: l, Stopping: s.ending, Log: s.log, Gate: s.admission.gate, MaxConnAge: b.ConnAge, MaxConnAgeGrace: b.ConnGrace,
	}
}

func (s *Server) newGubernator() *gubernator.Server {
	l := s.instrumented("gubernator")
	return gubernator.New(l, l, s.log)
}

// apiPort declares --api.
func (s *Server) apiPort() (listener.Protocol, error) {
	l := s.instrumented("http")
	own, others := api.NewHTTP(l, s.apiConfig(l)), s.newGubernator()
	return listener.HTTP{Server: s.PlainServer(maxQueueDelay), Routes: append([]listener.Route{
			{Path: api.PathCheck, Access: listener.Caller, Handler: own},
			{Path: api.PathReserve, Access: listener.Caller, Handler: own},
			{Path: api.PathAcquire, Access: listener.Caller, Handler: own},
			{Path: api.PathSettle, Access: listener.Caller, Priority: listener.Release, Handler: own},
			{Path: api.PathRelease, Access: listener.Caller, Priority: listener.Release, Handler: own},
			{Path: api.PathCancel, Access: listener.Caller, Priority: listener.Release, Handler: own},
			{Path: api.PathReset, Access: listener.Caller, Priority: listener.Release, Handler: own},
			{Path: api.PathBlock, Access: listener.Caller, Priority: listener.Release, Handler: own},
			{Path: api.PathStatus, Access: listener.Caller, Priority: listener.Read, Handler: own},
			// proxies copy a browser's headers
			{Path: auth.Path, Access: listener.Caller, Entry: shed.Auth, AnyOrigin: true, Handler: s.auth},
			{Path: gubernator.PathGetRateLimits, Access: listener.Caller, Entry: shed.Gubernator, Handler: others},
			{
				Path: gubernator.PathHealthCheck, Access: listener.Caller, Priority: listener.Critical,
				Entry: shed.Gubernator, Handler: others,
			},
			{Path: gubernator.PathLiveCheck, Access: listener.Anyone, Priority: listener.Critical, Entry: shed.Gubernator, Handler: others},
		}, append(s.rules.routes(s.limiter, listener.Caller), listener.Route{Access: listener.Caller, Handler: own})...)},
		nil // the last route returns 404
}

// grpcPort declares --grpc.
func (s *Server) grpcPort() (listener.Protocol, error) {
	return listener.GRPC{Server: s.NewGRPC, Routes: []listener.Route{
		{Path: noriapb.Noria_Check_FullMethodName, Access: listener.Caller, Entry: shed.GRPC},
		{Path: noriapb.Noria_CheckAll_FullMethodName, Access: listener.Caller, Entry: shed.GRPC},
		{Path: "/envoy.service.ratelimit.v3.RateLimitService/", Access: listener.Caller, Entry: shed.RLS},
		// shed per message
		{Path: noriapb.Noria_StreamChecks_FullMethodName, Access: listener.Caller, Priority: listener.Release, Entry: shed.GRPC},
		{Path: noriapb.Noria_Settle_FullMethodName, Access: listener.Caller, Priority: listener.Release, Entry: shed.GRPC},
		{Path: noriapb.Noria_Reset_FullMethodName, Access: listener.Caller, Priority: listener.Release, Entry: shed.GRPC},
		{Path: noriapb.Bans_Block_FullMethodName, Access: listener.Caller, Priority: listener.Release, Entry: shed.GRPC},
		{Path: noriapb.Noria_Peek_FullMethodName, Access: listener.Caller, Priority: listener.Read, Entry: shed.GRPC},
		{Path: noriapb.Noria_Status_FullMethodName, Access: listener.Caller, Priority: listener.Read, Entry: shed.GRPC},
		{Path: gubernatorpb.V1_GetRateLimits_FullMethodName, Access: listener.Caller, Entry: shed.Gubernator},
		{Path: gubernatorpb.V1_HealthCheck_FullMethodName, Access: listener.Caller, Priority: listener.Critical, Entry: shed.Gubernator},
		{Path: gubernatorpb.V1_LiveCheck_FullMethodName, Access: listener.Anyone, Priority: listener.Critical, Entry: shed.Gubernator},
		{Path: "/grpc.health.v1.Health/Check", Access: listener.Anyone, Priority: listener.Critical, Entry: shed.GRPC},
		{Path: "/grpc.health.v1.Health/Watch", Access: listener.Anyone, Priority: listener.Critical, Entry: shed.GRPC},
		{Path: "/grpc.health.v1.Health/List", Access: listener.Anyone, Priority: listener.Critical, Entry: shed.GRPC},
		{Path: "/grpc.reflection.{rest}", Access: listener.Caller, Priority: listener.Read, Entry: shed.GRPC},
	}}, nil
}

// NewGRPC returns the server of --grpc.
func (s *Server) NewGRPC(options []grpc.ServerOption) *grpc.Server {
	l := s.instrumented("grpc")
	c := s.apiConfig(l)
	if s.rules != nil {
		c.HealthNames = append(c.HealthNames, rls.HealthName)
		options = append(options, grpc.MaxRecvMsgSize(4<<20)) // as in Envoy's ratelimit service
	}
	g := api.NewGRPC(l, c, options...)
	gubernatorpb.RegisterV1Server(g, s.newGubernator())
	if s.rules != nil {
		s.rules.service.Register(g)
	} else {
		ratelimitpb.RegisterRateLimitServiceServer(g, noRules{count: s.decisions.ErrorCounter("grpc", s.clientLimiter())})
	}
	return g
}

// redisPort declares --redis.
func (s *Server) redisPort() (listener.Protocol, error) {
	return listener.TCP(func(g listener.TCPGuard) listener.Server {
		l := s.instrumented("redis")
		r := redis.New(l, redis.Config{Meter: l, Greet: g.Handshake, Tokens: g.Tokens, Admin: g.Admins, Gate: g.Gate, Log: s.log})
		return listener.Server{Serve: r.Serve, Stop: r.Shutdown}
	}), nil
}
