package commands

import (
	"net/http"
	"slices"
	"strings"
	"time"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"

	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/auth"
	"github.com/noriahq/noria/transport/gubernator"
	"github.com/noriahq/noria/transport/gubernatorpb"
	"github.com/noriahq/noria/transport/rls"
	"github.com/noriahq/noria/transport/shed"
)

// holding is how long the API may delay the answer to a request that waits for its turn.
const holding = 30 * time.Second

// openAPI returns the door of --api.
func (s *server) openAPI(l *limiter, c api.Config) (door, error) {
	guarded := s.locks.guardAPI(api.NewServer(s.newAPI(l, c), holding, s.log), s.decided.ErrorCounter("http", l))
	return s.clientDoor(s.rules.withHealth(guarded, l)), nil
}

// openGRPC returns the door of --grpc.
func (s *server) openGRPC(l *limiter, c api.Config) (door, error) {
	return grpcDoor(s.newGRPC(l, c)), nil
}

// newAPI returns the handler of --api.
func (s *server) newAPI(l *limiter, c api.Config) http.Handler {
	routes := s.apiRoutes(l, c)
	return shed.Handler(s.intake.gate, apiKind, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for i := range routes {
			if at := &routes[i]; at.path == r.URL.Path || at.below && strings.HasPrefix(r.URL.Path, at.path) {
				at.to.ServeHTTP(w, r)
				return
			}
		}
	}))
}

// An apiRoute is a path of --api, and its handler.
type apiRoute struct {
	path  string
	below bool // whether it matches all paths that begin with path
	to    http.Handler
}

// apiRoutes returns the routes of --api. The first one that matches a path answers. The last one matches every path,
// and answers 404.
func (s *server) apiRoutes(l *limiter, c api.Config) []apiRoute {
	own := s.watched("api", s.rules.beside(api.NewHTTP(s.counted("http", l), c)))
	others := s.watched("gubernator", gubernator.New(s.counted("gubernator", l), s.log))
	var routes []apiRoute
	for _, path := range api.Paths() {
		routes = append(routes, apiRoute{path: path, to: own})
	}
	if s.rules != nil {
		routes = append(routes, apiRoute{path: rls.Path, to: own})
	}
	return append(routes,
		apiRoute{path: gubernator.PathGetRateLimits, to: others},
		apiRoute{path: gubernator.PathHealthCheck, to: others},
		apiRoute{path: gubernator.PathLiveCheck, to: others},
		apiRoute{path: auth.Path, below: true, to: s.watched("auth", s.auth)},
		apiRoute{below: true, to: own})
}

// newGRPC returns the server of --grpc.
func (s *server) newGRPC(l *limiter, c api.Config) *grpc.Server {
	guards := s.locks.grpcOptions(s.asker, s.decided.ErrorCounter("grpc", l))
	options := slices.Concat(s.traces.GRPC(), s.requests.GRPC(), guards, s.grpcOptions())
	if s.rules != nil {
		c.HealthNames = append(c.HealthNames, rls.HealthName)
		options = append(options, grpc.MaxRecvMsgSize(4<<20)) // as in Envoy's ratelimit service
	}
	c.Lender = l // counted would hide it
	g := api.NewGRPC(s.counted("grpc", l), c, options...)
	gubernatorpb.RegisterV1Server(g, gubernator.New(s.counted("gubernator", l), s.log))
	if s.rules != nil {
		s.rules.service.Register(g)
	} else {
		ratelimitpb.RegisterRateLimitServiceServer(g, noRules{count: s.decided.ErrorCounter("grpc", l)})
	}
	return g
}
