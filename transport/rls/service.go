package rls

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/cluster/ledger"
	"github.com/noriahq/noria/cluster/telemetry"
	"github.com/noriahq/noria/transport"
	"github.com/noriahq/noria/transport/api"
	"github.com/noriahq/noria/transport/internal/unjudged"
	"github.com/noriahq/noria/transport/rls/descriptors"
)

// MaxDescriptors is the maximum number of descriptors in one request.
const MaxDescriptors = api.MaxChecks

// ErrConfig is wrapped by errors about a Config.
var ErrConfig = errors.New("invalid rate limit service configuration")

// A Limiter decides on requests. *cluster.Node is one. Its methods are called concurrently.
type Limiter interface {
	// Check takes r's cost from its bucket, or denies r.
	Check(ctx context.Context, r bucket.Request) (bucket.Decision, error)

	// CheckAll takes the costs of all of rs or of none. It returns one decision for each of rs, in their order.
	CheckAll(ctx context.Context, rs []bucket.Request) (bucket.Decisions, error)

	// GiveBack returns r's cost to its bucket. Tokens beyond a full bucket are dropped.
	GiveBack(ctx context.Context, r bucket.Request) (bucket.Decision, error)
}

// Config configures a Service. Limiter is required.
type Config struct {
	// Limiter decides. If it is a Charger too, costs that were already incurred are charged in full. Otherwise they are
	// charged only if the limit has room.
	Limiter Limiter

	// Rules are the limits. Default: nil, and every request is OK until Use is called.
	Rules *descriptors.Rules

	// Ledger has the overrides and grants of the rules, by descriptors.Rule.ID. Default: that of Limiter, if it is a
	// *cluster.Node.
	Ledger *ledger.Map

	// Traffic records the requests and refusals of the rules. Default: that of Limiter, if it is a *cluster.Node.
	Traffic *telemetry.Traffic

	// Awaited makes requests fail with cluster.ErrNotReady while there are no Rules. It is for Rules that come from a
	// control plane.
	Awaited bool

	// Headers are the names of the headers that Envoy adds to responses. Default: the names of Envoy's ratelimit
	// service.
	Headers Headers

	// Costs is the value of CostsHeader for requests without it: "before", "after", or "" to decide by their
	// descriptors.
	Costs string

	// Logger receives errors that are the node's fault. Default: none are logged.
	Logger *slog.Logger
}

// A Service is the rate limit service. Register adds it to a gRPC server, and it is the http.Handler of POST /json.
// Its methods are safe for concurrent use.
type Service struct {
	ratelimitpb.UnimplementedRateLimitServiceServer
	limiter Limiter
	charger Charger            // nil if limiter is not a Charger
	ledger  *ledger.Map        // nil for none
	traffic *telemetry.Traffic // nil for none
	headers Headers
	costs   string
	log     *slog.Logger
	awaited bool // Config.Awaited
	rules   atomic.Pointer[descriptors.Rules]
	domains atomic.Pointer[string] // the domains of rules, for the log
	counts  counts

	unjudged unjudged.Counter
}

// New returns a Service. Its error wraps ErrConfig.
func New(c Config) (*Service, error) {
	if c.Limiter == nil {
		return nil, fmt.Errorf("%w: Limiter is missing", ErrConfig)
	}
	if !slices.Contains([]string{"", "before", "after"}, c.Costs) {
		return nil, fmt.Errorf("%w: Costs is %q; expected before, after or an empty string", ErrConfig, c.Costs)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if n, is := c.Limiter.(*cluster.Node); is && n != nil {
		c.Ledger, c.Traffic = cmp.Or(c.Ledger, n.Ledger()), cmp.Or(c.Traffic, n.Traffic())
	}
	s := &Service{
		limiter: c.Limiter, ledger: c.Ledger, traffic: c.Traffic,
		headers: c.Headers.withDefaults(), costs: c.Costs, log: c.Logger, awaited: c.Awaited,
	}
	s.charger, _ = c.Limiter.(Charger)
	s.unjudged = unjudged.CounterOf(c.Limiter)
	s.Use(c.Rules)
	return s, nil
}

// Use puts r into use for all later requests; nil means no rules. Requests under way keep their rules. Buckets keep
// their debts.
func (s *Service) Use(r *descriptors.Rules) {
	const most = 50
	names := r.Domains()
	text := fmt.Sprintf("%.200q", names[:min(len(names), most)])
	if len(names) > most {
		text += fmt.Sprintf(" and %d more", len(names)-most)
	}
	s.domains.Store(&text)
	s.rules.Store(r)
}

// ShouldRateLimit implements ratelimitpb.RateLimitServiceServer.
func (s *Service) ShouldRateLimit(ctx context.Context, m *ratelimitpb.RateLimitRequest) (*ratelimitpb.RateLimitResponse, error) {
	costs := ""
	if sent := metadata.ValueFromIncomingContext(ctx, CostsHeader); len(sent) > 0 {
		costs = sent[0]
	}
	q, err := s.answer(ctx, m, costs)
	if err != nil {
		s.logFault(ctx, err)
		return nil, transport.GRPC(err)
	}
	return q.response(m, &s.headers), nil
}

// answer decides on m. costs is the value of CostsHeader, or "" if there is none.
func (s *Service) answer(ctx context.Context, m *ratelimitpb.RateLimitRequest, costs string) (*evaluation, error) {
	rules := s.rules.Load()
	if rules == nil && s.awaited {
		return nil, s.countError("no-rules", fmt.Errorf("%w: no rate limits have been received yet; check that the node can reach its control plane", cluster.ErrNotReady))
	}
	isLoading := s.ledger.IsLoading()
	q, err := newEvaluation(rules, s.ledger.View(), m)
	if errors.Is(err, bucket.ErrLimit) {
		return nil, s.countError("bad-override", err)
	}
	if err != nil {
		return nil, s.countError("bad-descriptors", err)
	}
	when, err := timingOf(m, cmp.Or(costs, s.costs))
	if err != nil {
		return nil, s.countError("bad-costs", err)
	}
	if when == costVoid {
		return &evaluation{items: make([]item, len(q.items))}, nil
	}
	if isLoading && q.known {
		return nil, s.countError("not-ready", fmt.Errorf("%w: overrides have not been synchronized yet; try another node", cluster.ErrNotReady))
	}
	if !q.known { // Envoy's ratelimit service admits such a request too
		s.unjudged.CountUnjudged("unknown-domain", fmt.Errorf("%w: the domain %.200q has no rules, so its requests are admitted; expected one of %s",
			transport.ErrRequest, m.GetDomain(), *s.domains.Load()))
	}
	q.late, q.served = when == costGuessed || when == costAfter, when == costAfter
	q.canCharge = s.charger != nil
	if q.late {
		ctx = context.WithoutCancel(ctx) // Envoy disconnects after some milliseconds, and does not repeat the cost
	}
	if err := q.decideDespiteFull(ctx, s.limiter); err != nil {
		return nil, err
	}
	if err := q.confirmDenials(ctx, s.limiter); err != nil {
		return nil, err
	}
	if q.late && q.canCharge {
		if err := q.chargeLate(ctx, s.charger); err != nil {
			s.log.ErrorContext(ctx, "cost not charged", "domain", m.GetDomain(), "err", err)
		}
	}
	if err := q.giveBack(ctx, s.limiter); err != nil {
		return nil, err
	}
	if q.dropUndecided() && !q.served { // Envoy's failure_mode_deny decides
		return nil, s.countError("undecided", transport.ErrUndecided)
	}
	s.counts.add(q)
	q.record(s.traffic)
	return q, nil
}

// countError reports a request that fails with err although the limiter has returned no error. It returns err.
func (s *Service) countError(kind string, err error) error {
	s.unjudged.CountUnjudged(kind, err)
	return err
}

// logFault logs err if it is the node's fault.
func (s *Service) logFault(ctx context.Context, err error) {
	if transport.FailureOf(err).Code == codes.Internal {
		s.log.ErrorContext(ctx, "cannot decide request", "err", err)
	}
}
