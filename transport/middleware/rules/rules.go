// Package rules provides middleware with the limits of a policy file.
//
// This package is for applications.
//
// It is separate so that a service without a policy does not link the code that reads one.
package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/internal/verdict"
	"github.com/noriahq/noria/transport/middleware"
)

// Rules are the limits of a policy, which can be replaced while requests use it. They are safe for concurrent use.
type Rules struct {
	inForce *admit.Rules
	log     *slog.Logger // nil for none
}

// New returns Rules for p, which comes from policy.Parse. The routes of p need no upstreams. All its limits have to
// count requests; otherwise the error wraps middleware.ErrConfig. log receives warnings about p and its conditions,
// and may be nil. These Rules know no overrides, grants or API keys of a fleet; those of NewAt do.
func New(p *policy.Policy, log *slog.Logger) (*Rules, error) { return NewAt(nil, p, log) }

// NewAt is New for a service that embeds node, such as the Node of a *noria.Fleet. The Rules follow the overrides, grants and API
// keys of its fleet, and record refusals for noria usage.
func NewAt(node *cluster.Node, p *policy.Policy, log *slog.Logger) (*Rules, error) {
	if err := check(p); err != nil {
		return nil, err
	}
	inForce, err := admit.New(admit.Config{Policy: p, Logger: log}.At(node))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	r := &Rules{inForce, log}
	r.warn(p)
	return r, nil
}

// warn logs the warnings of "noria config check" about p.
func (r *Rules) warn(p *policy.Policy) {
	if r.log == nil {
		return
	}
	for _, warning := range append(p.Doubts(), p.Advisories()...) {
		r.log.Warn("risky setting in the policy", "err", warning)
	}
}

// check returns an error if middleware cannot serve p.
func check(p *policy.Policy) error {
	if p == nil {
		return fmt.Errorf("%w: no policy; create one with policy.Parse", middleware.ErrConfig)
	}
	for _, l := range p.Limits {
		if l.Unit != policy.Requests {
			return fmt.Errorf("%w: limit %s counts %v; expected requests: only a gateway can count other units", middleware.ErrConfig, l.Name, l.Unit)
		}
	}
	return nil
}

// Replace puts p into use for all later requests. After an error the old policy stays in use.
func (r *Rules) Replace(p *policy.Policy) error {
	if err := check(p); err != nil {
		return err
	}
	use, err := r.inForce.Prepare(p)
	if err != nil {
		return fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	use()
	r.warn(p)
	return nil
}

// Run reads the keys of the identities again when they change, also after Replace, until ctx ends. It returns nil.
func (r *Rules) Run(ctx context.Context) error { return r.inForce.Run(ctx) }

// Limits is a middleware.HTTPLimits. A request that matches no route has no limits. If its credentials are invalid,
// the error wraps middleware.ErrCaller, and the middleware charges the request to the route's limits by address. If they cannot be
// checked yet, the error has the status Unavailable. If the route's queue is the default, only middleware.Config.MaxHold bounds waits.
// If a limit uses a body field, Limits replaces in.Body by a reader with the same content, and may return a *policy.BodyError.
func (r *Rules) Limits(in *http.Request) ([]middleware.Met, error) {
	v := r.inForce.Current()
	route := v.Policy.Match(in.Host, in.Method, in.URL, in.ContentLength != 0)
	if route == nil {
		return nil, nil
	}
	var q admit.Request
	_ = q.Identify(v, route, v.AttributesOf(route, in), in) // Resolve returns the same error
	_ = q.ReadBody(in)                                      // likewise, if a limit needs the body
	switch err := q.Resolve(in.Context()); {
	case errors.Is(err, identity.ErrUnavailable), errors.Is(err, cluster.ErrNotReady):
		return nil, &verdict.UnknownCaller{Err: status.Error(codes.Unavailable, err.Error()), Verdict: q.Verdict}
	case err != nil && q.Verdict.Unknown.Status != http.StatusUnauthorized:
		return nil, &verdict.UnknownCaller{Err: err, Verdict: q.Verdict}
	case err != nil:
		return nil, &verdict.UnknownCaller{Err: fmt.Errorf("%w: %w", middleware.ErrCaller, err), Verdict: q.Verdict}
	}
	queue := q.Verdict.Queue
	if unstated := (policy.Queue{Wait: 30 * time.Second, Requests: 1000}); route.Queue == unstated {
		queue = nil
	}
	if q.Verdict.Recorder.Traffic != nil || q.Verdict.Ticket != nil {
		queue = &verdict.RecordedQueue{Queue: queue, Recorder: q.Verdict.Recorder, Ticket: q.Verdict.Ticket}
	}
	all := make([]middleware.Met, len(q.Verdict.Limits))
	for i, l := range q.Verdict.Limits {
		all[i] = middleware.Met{Name: l.Name, Request: l.Request, Shadow: l.Shadow, Queue: queue, Message: l.Message, Count: l.Count, Clear: l.Clear}
	}
	return all, nil
}
