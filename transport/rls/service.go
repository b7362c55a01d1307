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
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/transport/api"
)

// MaxDescriptors is the maximum number of descriptors in one request.
const MaxDescriptors = api.MaxChecks

// ErrConfig is wrapped by errors about a Config.
var ErrConfig = errors.New("invalid rate limit service configuration")

// Config configures a Service. Limiter is required.
type Config struct {
	// Limiter decides.
	Limiter capability.Limiter

	// Meter counts what the calls to Limiter do not show. Default: nothing is counted.
	Meter capability.Meter

	// Rules are the limits. Default: nil, and every request is OK until Use is called.
	Rules *descriptors.Rules

	// Ledger holds the replicated overrides and grants, by descriptors.Rule.ID. Requests fail
	// until it has loaded. Default: none.
	Ledger *ledger.Map

	// Traffic records requests and rejections per rule. Default: none.
	Traffic *telemetry.Traffic

	// Awaited fails requests with cluster.ErrNotReady until Rules arrive, as from a control plane.
	Awaited bool

	// Headers defaults to the names of Envoy's ratelimit service.
	Headers Headers

	// Costs is the default CostsHeader: "before", "after", or "" to infer it.
	Costs string

	// Logger receives internal errors. Default: discard.
	Logger *slog.Logger
}

// A Service serves gRPC (see Register) and POST /json. It is safe for concurrent use.
type Service struct {
	ratelimitpb.UnimplementedRateLimitServiceServer
	limiter capability.Limiter
	meter   capability.Meter
	ledger  *ledger.Map        // nil for none
	traffic *telemetry.Traffic // nil for none
	headers Headers
	costs   string
	log     *slog.Logger
	awaited bool // Config.Awaited
	rules   atomic.Pointer[descriptors.Rules]
	domains atomic.Pointer[string] // the domains of rules, for the log
	counts  counts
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
	s := &Service{
		limiter: c.Limiter, meter: capability.MeterOr(c.Meter, c.Limiter), ledger: c.Ledger, traffic: c.Traffic,
		headers: c.Headers.withDefaults(), costs: c.Costs, log: c.Logger, awaited: c.Awaited,
	}
	s.Use(c.Rules)
	return s, nil
}

// Use activates r; nil means no rules. In-flight requests keep their rules, and buckets keep their
// consumed tokens.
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
	q, err := s.evaluate(ctx, m, costs)
	if err != nil {
		s.logInternalError(ctx, err)
		return nil, failure.GRPC(err)
	}
	return q.response(m, &s.headers), nil
}

// evaluate decides m. costs is the value of CostsHeader, or "".
func (s *Service) evaluate(ctx context.Context, m *ratelimitpb.RateLimitRequest, costs string) (*evaluation, error) {
	rules := s.rules.Load()
	if rules == nil && s.awaited {
		return nil, s.countError("no-rules",
			fmt.Errorf("%w: no rate limits have been received yet; check that the node can reach its control plane", cluster.ErrNotReady))
	}
	isLoading := s.ledger != nil && s.ledger.IsLoading()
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
		return nil, s.countError("not-ready",
			fmt.Errorf("%w: overrides have not been synchronized yet; try another node", cluster.ErrNotReady))
	}
	if !q.known { // Envoy's ratelimit service admits such a request too
		s.meter.CountUnchecked("unknown-domain",
			fmt.Errorf("%w: the domain %.200q has no rules, so its requests are admitted; expected one of %s",
				failure.ErrRequest, m.GetDomain(), *s.domains.Load()))
	}
	q.late, q.served = when == costGuessed || when == costAfter, when == costAfter
	if q.late {
		ctx = context.WithoutCancel(ctx) // Envoy disconnects after some milliseconds, and does not repeat the cost
	}
	if err := q.decideDespiteFull(ctx, s.limiter); err != nil {
		return nil, err
	}
	if err := q.confirmDenials(ctx, s.limiter); err != nil {
		return nil, err
	}
	if q.late {
		if err := q.chargeLate(ctx, s.limiter); err != nil {
			s.log.ErrorContext(ctx, "cost not charged", "domain", m.GetDomain(), "err", err)
		}
	}
	if err := q.refund(ctx, s.limiter); err != nil {
		return nil, err
	}
	if q.dropUndecided() && !q.served { // a holder timed out, so Envoy's failure_mode_deny decides
		return nil, s.countError("undecided", failure.ErrUndecided)
	}
	s.counts.add(q)
	q.record(s.traffic)
	return q, nil
}

// countError counts and returns an error that did not come from the limiter.
func (s *Service) countError(kind string, err error) error {
	s.meter.CountUnchecked(kind, err)
	return err
}

func (s *Service) logInternalError(ctx context.Context, err error) {
	if failure.Of(err).Code == codes.Internal {
		s.log.ErrorContext(ctx, "cannot decide request", "err", err)
	}
}
