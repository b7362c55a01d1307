// Package gubernator is a drop-in server for Gubernator clients: pb.gubernator.V1 on the gRPC port,
// and its JSON API on --api.
//
//	$ curl -s http://127.0.0.1:8083/v1/GetRateLimits -d '{"requests":[{"name":"login","unique_key":"alice",
//	    "hits":"1","limit":"5","duration":"60000","algorithm":"LEAKY_BUCKET"}]}'
//	{"responses":[{"status":"UNDER_LIMIT","limit":"5","remaining":"4","reset_time":"1795371612000","error":"",
//	    "metadata":{"owner":"a"}}]}
//
// Request fields map as follows:
//
//	TOKEN_BUCKET           "window LIMIT per DURATION", or a calendar quota such as "quota LIMIT per day"
//	LEAKY_BUCKET           "LIMIT/DURATION burst BURST"
//	hits: 0                peeks; OVER_LIMIT if a TOKEN_BUCKET has rejected hits while empty
//	hits below 0           refunds, up to the bucket's capacity
//	duration: 0 or less    nothing is counted
//	RESET_REMAINING        refills the bucket; only LEAKY_BUCKET then counts the hits
//	DRAIN_OVER_LIMIT       a denied request takes the remainder
//	DURATION_IS_GREGORIAN  UTC minute, hour, day, month or year; a week is an error, as in Gubernator
//	GLOBAL, NO_BATCHING    ignored: responses are always exact and never wait for a batch
//	MULTI_REGION           ignored
//	created_at, metadata   ignored: the node's clock is used
//
// Differences from Gubernator:
//   - TOKEN_BUCKET windows align to the Unix epoch, not the first hit, so the first may be shorter.
//   - Counts survive membership changes.
//   - reset_time is when the bucket is full, even if the burst exceeds the limit.
//   - Negative hits never overfill a TOKEN_BUCKET.
//   - DRAIN_OVER_LIMIT also applies to a bucket's first request.
//
// An empty TOKEN_BUCKET that has rejected a request counts twice toward --max-keys until its window
// ends. HealthCheck lists the nodes that advertise a client address.
//
// A call's requests, up to 1,000, are decided independently, in order per bucket. Errors are per
// request and use Gubernator's text. A holder timeout is such an error, not OVER_LIMIT.
//
// This package is outside the contract of docs/reference/go-packages.md, and may change in any release.
package gubernator

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
)

// MaxRequests is the maximum number of requests in one call.
const MaxRequests = 1000

// A Server implements pb.gubernator.V1. It is safe for concurrent use.
type Server struct {
	pb.UnimplementedV1Server
	limiter capability.Limiter
	meter   capability.Meter
	log     *slog.Logger
	seed    maphash.Seed
}

// New returns a server over l, for gubernatorpb.RegisterV1Server. m may be nil. Internal
// errors go to log.
func New(l capability.Limiter, m capability.Meter, log *slog.Logger) *Server {
	return &Server{limiter: l, meter: capability.MeterOr(m, l), log: log, seed: maphash.MakeSeed()}
}

// GetRateLimits implements pb.V1Server.
func (s *Server) GetRateLimits(ctx context.Context, m *pb.GetRateLimitsReq) (*pb.GetRateLimitsResp, error) {
	all := m.GetRequests()
	if len(all) > MaxRequests {
		s.meter.CountUnchecked("too-large", fmt.Errorf("%w: %d requests in one call; send at most %d",
			failure.ErrTooLarge, len(all), MaxRequests))
		return nil, status.Errorf(codes.OutOfRange, "Requests.RateLimits list too large; max size is '%d'", MaxRequests)
	}
	out := &pb.GetRateLimitsResp{Responses: make([]*pb.RateLimitResp, len(all))}
	now := time.Now()
	if len(all) == 1 {
		out.Responses[0] = s.respond(ctx, now, all[0])
		return out, nil
	}
	var lanes [lanes][]int
	for i, r := range all {
		lane := s.lane(r)
		lanes[lane] = append(lanes[lane], i)
	}
	var wg sync.WaitGroup
	for _, lane := range lanes {
		if len(lane) == 0 {
			continue
		}
		wg.Go(func() {
			for _, i := range lane {
				out.Responses[i] = s.respond(ctx, now, all[i])
			}
		})
	}
	wg.Wait()
	return out, nil
}

// lanes is the concurrency within one call.
const lanes = 32

// lane shards requests by bucket, which preserves their order.
func (s *Server) lane(r *pb.RateLimitReq) uint64 {
	return (maphash.String(s.seed, r.GetName()) ^ maphash.String(s.seed, r.GetUniqueKey())*31) % lanes
}

// HealthCheck implements pb.V1Server.
func (s *Server) HealthCheck(context.Context, *pb.HealthCheckReq) (*pb.HealthCheckResp, error) {
	st := s.limiter.Status()
	out := &pb.HealthCheckResp{Status: "healthy", PeerCount: int32(len(st.Members))}
	for i := range st.Members {
		m := &st.Members[i]
		if m.Self {
			out.AdvertiseAddress = cmp.Or(m.Clients, m.Peer)
		}
		if m.Clients != "" {
			out.LocalPeers = append(out.LocalPeers, &pb.PeerHealthResp{GrpcAddress: m.Clients})
		}
	}
	if !st.Ready {
		out.Status, out.Message = "unhealthy", "the node has not joined the cluster yet, or is shutting down"
	}
	return out, nil
}

// LiveCheck implements pb.V1Server.
func (s *Server) LiveCheck(context.Context, *pb.LiveCheckReq) (*pb.LiveCheckResp, error) {
	return &pb.LiveCheckResp{}, nil
}
