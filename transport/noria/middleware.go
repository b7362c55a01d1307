package noria

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	grpcpeer "google.golang.org/grpc/peer"

	"github.com/noriahq/noria/cluster/protocol"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/transport/middleware"
)

// MiddlewareConfig configures a Middleware.
type MiddlewareConfig struct {
	// Rules are charged atomically: a request that one rejects costs the others nothing. At least one is required.
	Rules []Rule

	// Skip has the exact paths, such as "/healthz", and full gRPC method names that are not
	// limited. To exempt a route with a pattern, wrap the other routes instead of the router.
	Skip []string

	// HideHeaders omits the RateLimit and X-RateLimit headers. Rejections keep Retry-After.
	HideHeaders bool

	// OnReject writes the response to a rejected HTTP request, starting with why.Status. Retry-After
	// and the rate limit headers are already set. It is called concurrently, and not for gRPC, gRPC-Web
	// or Connect calls. Default: an RFC 9457 problem.
	OnReject func(w http.ResponseWriter, r *http.Request, why Rejection)
}

// A Rejection describes why a request was rejected. Most handlers need only these fields:
//
//	Status     int           // 429 for an exceeded limit, 401 for ErrUnauthenticated, 503 in an outage, or 500
//	Title      string        // a short phrase, such as "Too many requests"
//	Detail     string        // an explanation that is safe to show to the client
//	DeniedBy   string        // the rule's name, after "degraded-" if it decided in an outage
//	RetryAfter time.Duration // 0 if unknown, and the maximum Duration if waiting does not help
//	Err        error         // the cause of a 401, 500 or 503, if known; it may be unsafe to show
type Rejection = middleware.Refusal

// A Middleware applies rules to a service's HTTP requests and gRPC calls, which share their
// buckets. It is safe for concurrent use.
type Middleware struct {
	rules []*activeRule
	skip  []string

	wrap   func(http.Handler) http.Handler
	unary  grpc.UnaryServerInterceptor
	stream grpc.StreamServerInterceptor
}

// NewMiddleware returns the Middleware that c describes. An error wraps ErrConfig.
//
// Rules with the same name share buckets, so a new Middleware can replace an old one and keep the
// spend. If two stay in use with different limits under one name, the Fleet logs an error, and
// reports it in Health.
func (f *Fleet) NewMiddleware(c MiddlewareConfig) (*Middleware, error) {
	rules, err := parseRules(c.Rules)
	if err != nil {
		return nil, err
	}
	m := &Middleware{skip: slices.Clone(c.Skip)}
	config := middleware.Config{Checker: f, Log: f.log, HideHeaders: c.HideHeaders, FailOpen: true, Refuse: exceptRPC(c.OnReject)}
	for _, r := range rules {
		f.names.add(r.Name)
		m.rules = append(m.rules, newActiveRule(f, r))
		config.FailOpen = config.FailOpen && (r.OnOutage == FailOpen || r.DryRun)
	}
	for _, path := range c.Skip {
		if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "*{ ") || strings.Contains(path, "/:") {
			f.log.Warn("Skip matches only exact paths, so this pattern skips nothing", "path", path, "help", "wrap only the routes that need limits")
		}
	}
	var errs [3]error
	m.wrap, errs[0] = middleware.HTTP(config, m.limitsOf)
	m.unary, errs[1] = middleware.UnaryServer(config, m.limitsOfCall)
	m.stream, errs[2] = middleware.StreamServer(config, m.limitsOfCall)
	return m, errors.Join(errs[:]...)
}

func parseRules(rules []Rule) (all []parsedRule, _ error) {
	if len(rules) == 0 || len(rules) > protocol.MaxChecks {
		return nil, fmt.Errorf("%w: %d rules; expected 1 to %d", ErrConfig, len(rules), protocol.MaxChecks)
	}
	for _, r := range rules {
		parsed, err := r.parse()
		if slices.ContainsFunc(all, func(other parsedRule) bool { return other.Name == r.Name }) {
			err = errors.New("another rule has the same name, and would share its buckets; rename one")
		}
		if err != nil {
			return nil, fmt.Errorf("%w: rule %q: %w", ErrConfig, r.Name, err)
		}
		all = append(all, parsed)
	}
	return all, nil
}

type rejectFunc = func(http.ResponseWriter, *http.Request, Rejection)

// exceptRPC returns onReject, but rejects remote procedure calls in their own protocol.
func exceptRPC(onReject rejectFunc) rejectFunc {
	if onReject == nil {
		return nil
	}
	return func(w http.ResponseWriter, r *http.Request, why Rejection) {
		p := &problem.Problem{
			Status: why.Status, Title: why.Title, Detail: why.Detail, DeniedBy: why.DeniedBy, Limit: why.Limit, After: why.RetryAfter,
		}
		if !problem.WriteRPC(w, r, p) {
			onReject(w, r, why)
		}
	}
}

// HTTP returns next with the rules in front of it. A request that exceeds a rule gets 429 with
// Retry-After, and one that cannot be checked gets 503. gRPC, gRPC-Web and Connect calls get the
// errors of their protocol, as under GRPC.
func (m *Middleware) HTTP(next http.Handler) http.Handler { return m.wrap(next) }

// GRPC returns the options that apply the rules in a grpc.Server, except to its health service. Pass
// them after interceptors that the rules depend on. A call that exceeds a rule ends with
// RESOURCE_EXHAUSTED, and one that cannot be checked with UNAVAILABLE. A stream counts once.
func (m *Middleware) GRPC() []grpc.ServerOption {
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(m.unary), grpc.ChainStreamInterceptor(m.stream)}
}

// limitsOf returns one middleware.Met for each limit that applies to the request.
func (m *Middleware) limitsOf(r *http.Request) (all []middleware.Met, err error) {
	if r.URL.RawPath == "" && slices.Contains(m.skip, r.URL.Path) { // a router may send an escaped path elsewhere
		return nil, nil
	}
	all = make([]middleware.Met, 0, len(m.rules))
	for _, rule := range m.rules {
		if all, err = rule.appendLimit(all, r); errors.Is(err, ErrUnauthenticated) {
			return nil, m.unauthenticated(r, err)
		} else if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// unauthenticated returns the error that rejects r with 401, or with 429 beyond an address rule.
func (m *Middleware) unauthenticated(r *http.Request, err error) error {
	unknown := &verdict.UnknownCaller{Err: err, Verdict: verdict.Verdict{Unknown: problem.Unauthorized(err.Error())}}
	for _, rule := range m.rules {
		if request, ok := rule.addressRequest(r); ok {
			unknown.Verdict.Limits = append(unknown.Verdict.Limits, verdict.Limit{Name: rule.Name, Request: request, Shadow: rule.DryRun})
		}
	}
	return unknown
}

// limitsOfCall is limitsOf for the HTTP/2 request that carries a gRPC call.
func (m *Middleware) limitsOfCall(ctx context.Context, method string) ([]middleware.Met, error) {
	if strings.HasPrefix(method, "/grpc.health.v1.Health/") {
		return nil, nil
	}
	r := &http.Request{Method: http.MethodPost, URL: &url.URL{Path: method}, Header: http.Header{}, Body: http.NoBody}
	md, _ := metadata.FromIncomingContext(ctx)
	for name, values := range md {
		r.Header[http.CanonicalHeaderKey(name)] = values
	}
	r.Host = r.Header.Get(":authority")
	if p, ok := grpcpeer.FromContext(ctx); ok && p.Addr != nil {
		r.RemoteAddr, ctx = p.Addr.String(), context.WithValue(ctx, http.LocalAddrContextKey, p.LocalAddr)
	}
	return m.limitsOf(r.WithContext(ctx))
}
