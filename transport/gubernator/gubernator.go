// Package gubernator serves Gubernator's clients: pb.gubernator.V1 on the gRPC port, and its JSON on that of --api.
// To migrate from Gubernator, a service changes an address and no code.
//
//	$ curl -s http://127.0.0.1:8083/v1/GetRateLimits -d '{"requests":[{"name":"login","unique_key":"alice",
//	    "hits":"1","limit":"5","duration":"60000","algorithm":"LEAKY_BUCKET"}]}'
//	{"responses":[{"status":"UNDER_LIMIT","limit":"5","remaining":"4","reset_time":"1795371612000","error":"",
//	    "metadata":{"owner":"a"}}]}
//	$ curl -s http://127.0.0.1:8083/v1/HealthCheck
//	{"status":"healthy","message":"","peer_count":3,"advertise_address":"127.0.0.1:8081","local_peers":[
//	    {"grpc_address":"127.0.0.1:8081","data_center":""},...],"region_peers":[]}
//
// This package is for building servers. Applications use transport/noria.
//
// The fields of a request have these meanings:
//
//	TOKEN_BUCKET           limit hits in duration, all back at once when it is over: "window LIMIT per DURATION", or
//	                       "quota LIMIT per day" where the duration is one of the calendar
//	LEAKY_BUCKET           limit hits in duration, refilled evenly, with a burst: "LIMIT/DURATION burst BURST"
//	hits: 0                returns the remaining hits and takes nothing; a TOKEN_BUCKET that is used up and has refused hits since is OVER_LIMIT
//	duration: 0 or less    each request is decided on as if it were the first: nothing is counted
//	hits below 0           give back, up to the limit, or the burst of a LEAKY_BUCKET
//	RESET_REMAINING        the bucket is full again; the hits are then counted by LEAKY_BUCKET, and not by TOKEN_BUCKET
//	DRAIN_OVER_LIMIT       a request for more hits than remain takes the rest
//	DURATION_IS_GREGORIAN  minute, hour, day, month or year of the calendar in UTC; a week is an error, as it is there
//	GLOBAL, NO_BATCHING    accepted without effect: answers are exact in any case, and nothing waits for a batch
//	MULTI_REGION           the same
//	created_at, metadata   ignored: the node's clock counts
//
// There are some differences. The windows of a TOKEN_BUCKET begin at multiples of their duration since 1970, not with
// the first hit, so the first window may be shorter. A bucket keeps its count when nodes join or leave. reset_time is
// when the bucket is full again, even if the burst is more than the limit. Negative hits never fill a bucket beyond
// its limit; in Gubernator they do so for a TOKEN_BUCKET. DRAIN_OVER_LIMIT also works for the first request of a
// bucket.
//
// The first refusal of an empty TOKEN_BUCKET is kept in a bucket of its own, so a key that was refused counts twice
// for --max-keys until its window ends. HealthCheck lists the nodes that publish an address for clients.
//
// The requests of a call, up to 1,000, are decided on separately. Requests for the same bucket are decided on in
// their order. An error in one of them is returned in its answer, with the text that Gubernator uses. A request whose
// holder does not answer in time gets such an error, and not OVER_LIMIT.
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

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport"
	pb "github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/internal/unjudged"
)

// MaxRequests is the maximum number of requests in one call.
const MaxRequests = 1000

// A Limiter decides on requests. *cluster.Node is one. Its methods are called concurrently.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// GiveBack returns r's cost to its bucket. Tokens beyond a full bucket are dropped.
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// Drain takes r's cost, or as much of it as the bucket has. It allows r if it has taken all of the cost.
	Drain(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// Reset forgets the bucket named key: it is full again.
	Reset(ctx context.Context, key string) error

	// Status returns the node's view of itself and of the cluster.
	Status() cluster.Status
}

// A Server implements pb.gubernator.V1. It is safe for concurrent use.
type Server struct {
	pb.UnimplementedV1Server
	limiter  Limiter
	log      *slog.Logger
	seed     maphash.Seed
	unjudged unjudged.Counter
}

// New returns a server over l. Register it with gubernatorpb.RegisterV1Server. Errors that are the node's fault go to
// log.
func New(l Limiter, log *slog.Logger) *Server {
	return &Server{limiter: l, log: log, seed: maphash.MakeSeed(), unjudged: unjudged.CounterOf(l)}
}

// GetRateLimits implements pb.V1Server.
func (s *Server) GetRateLimits(ctx context.Context, m *pb.GetRateLimitsReq) (*pb.GetRateLimitsResp, error) {
	all := m.GetRequests()
	if len(all) > MaxRequests {
		s.unjudged.CountUnjudged("too-large", fmt.Errorf("%w: %d requests in one call; send at most %d", transport.ErrTooLarge, len(all), MaxRequests))
		return nil, status.Errorf(codes.OutOfRange, "Requests.RateLimits list too large; max size is '%d'", MaxRequests)
	}
	out := &pb.GetRateLimitsResp{Responses: make([]*pb.RateLimitResp, len(all))}
	now := time.Now()
	if len(all) == 1 {
		out.Responses[0] = s.answer(ctx, now, all[0])
		return out, nil
	}
	var lanes [lanes][]int
	for i, r := range all {
		lane := s.lane(r)
		lanes[lane] = append(lanes[lane], i)
	}
	var under sync.WaitGroup
	for _, lane := range lanes {
		if len(lane) == 0 {
			continue
		}
		under.Go(func() {
			for _, i := range lane {
				out.Responses[i] = s.answer(ctx, now, all[i])
			}
		})
	}
	under.Wait()
	return out, nil
}

// lanes is the number of requests of one call that are decided on at once.
const lanes = 32

// lane returns the lane of a request. Requests for one bucket have the same lane, which keeps their order.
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
