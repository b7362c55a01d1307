// Package rules supplies middleware limits from a policy file. It is separate so that other
// services do not link the policy parser.
//
// This package is for applications.
package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/internal/callerheaders"
	"github.com/noriahq/noria/transport/internal/problem"
	"github.com/noriahq/noria/transport/internal/target"
	"github.com/noriahq/noria/transport/internal/verdict"
	"github.com/noriahq/noria/transport/middleware"
)

// Rules are the limits of a replaceable policy. They are safe for concurrent use.
type Rules struct {
	active *admit.Rules
	log    *slog.Logger // nil for none

	warnedUnrouted atomic.Bool
}

// New returns Rules for p, from policy.Parse. Routes need no upstreams. All limits must count
// requests, or the error wraps middleware.ErrConfig. log, which may be nil, receives policy
// warnings. Use NewAt to honor a cluster's overrides, grants and API keys.
func New(p *policy.Policy, log *slog.Logger) (*Rules, error) { return NewAt(nil, p, log) }

// NewAt is New for an embedded node. It honors the cluster's overrides, grants and API keys, and
// records rejections for noria usage.
func NewAt(node *cluster.Node, p *policy.Policy, log *slog.Logger) (*Rules, error) {
	if err := check(p); err != nil {
		return nil, err
	}
	active, err := admit.New(admit.Config{Policy: p, Logger: log}.At(node))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	r := &Rules{active: active, log: log}
	r.warn(p)
	return r, nil
}

// warn logs the warnings of "noria config check" about p.
func (r *Rules) warn(p *policy.Policy) {
	if r.log == nil {
		return
	}
	for _, warning := range p.Doubts() {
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
			return fmt.Errorf("%w: limit %s counts %v; expected requests: only a gateway can count other units",
				middleware.ErrConfig, l.Name, l.Unit)
		}
	}
	return nil
}

// Replace activates p. On error the old policy stays active.
func (r *Rules) Replace(p *policy.Policy) error {
	if err := check(p); err != nil {
		return err
	}
	use, err := r.active.Prepare(p)
	if err != nil {
		return fmt.Errorf("%w: %w", middleware.ErrConfig, err)
	}
	use()
	r.warn(p)
	return nil
}

// Run reloads the active policy's credential files until ctx ends. It returns nil.
func (r *Rules) Run(ctx context.Context) error { return r.active.Run(ctx) }

// StrictLimits is a middleware.HTTPLimits: it returns one Met for each limit that applies. As at
// the gateway, a request that matches no route gets 404, and an ambiguous target gets 400.
//
// Invalid credentials yield middleware.ErrCaller and are charged by address; those that cannot be
// verified yet yield the status Unavailable. With the default route queue, only
// middleware.Config.MaxHold bounds waits. If a guard depends on a body field or on a form's method,
// StrictLimits replaces in.Body with an equivalent reader, and may return a *policy.BodyError. It
// edits in as the gateway would: it sets the route's identity_headers, removes path headers such as
// SCRIPT_NAME, lowercases the host, and may merge leading slashes.
func (r *Rules) StrictLimits(in *http.Request) ([]middleware.Met, error) { return r.limits(in, true) }

// Limits is StrictLimits, except that a request that matches no route passes without credentials
// or limits, even under anonymous: deny. Use it only if all unrouted handlers are public.
func (r *Rules) Limits(in *http.Request) ([]middleware.Met, error) { return r.limits(in, false) }

func (r *Rules) limits(in *http.Request, rejectsUnrouted bool) ([]middleware.Met, error) {
	v := r.active.Current()
	normal := target.Normalize(in)
	validator := target.Validator{Match: target.Match, RejectsUnrouted: rejectsUnrouted}
	to, rejection := validator.Validate(v.Policy, normal)
	if to.NeedsForm {
		if methods := target.ReadForm(in); len(methods) > 0 {
			validator.FormMethods = methods
			to, rejection = validator.Validate(v.Policy, normal)
		}
	}
	if rejection != nil {
		return nil, reject(v, in, rejection)
	}
	target.RemovePathHeaders(in.Header)
	if in.Host != to.Host {
		in.Host = to.Host
	}
	if to.URL != normal.URL {
		in.URL, in.RequestURI = to.URL, to.URL.RequestURI()
	}
	if to.Route != nil {
		return limitsOn(v, to.Routing, in)
	}
	callerheaders.Remove(in.Header, v.Policy)
	if v.Policy.Identities.DenyAnonymous && r.log != nil && !r.warnedUnrouted.Swap(true) {
		r.log.Warn("a request that matches no route passed without credentials", "host", in.Host, "method", in.Method, "path", in.URL.Path,
			"err", "anonymous: deny applies only to routes; use Rules.StrictLimits to reject unrouted requests")
	}
	return nil, nil
}

// reject returns the error that makes middleware respond with p.
func reject(v *admit.Version, in *http.Request, p *problem.Problem) error {
	return &verdict.UnknownCaller{Err: errors.New(p.Detail), Verdict: verdict.Verdict{Unknown: p, Recorder: new(admit.Request).Recorder(v, in)}}
}

func limitsOn(v *admit.Version, on policy.Routing, in *http.Request) ([]middleware.Met, error) {
	var q admit.Request
	route := on.Route
	_ = q.Identify(v, route, v.AttributesOf(on, in), in) // Resolve returns the same error
	_ = q.ReadBody(in)                                   // likewise, if a limit needs the body
	switch err := q.Resolve(in.Context()); {
	case errors.Is(err, identity.ErrUnavailable), errors.Is(err, cluster.ErrNotReady):
		return nil, &verdict.UnknownCaller{Err: status.Error(codes.Unavailable, err.Error()), Verdict: q.Verdict}
	case err != nil && q.Verdict.Unknown.Status != http.StatusUnauthorized:
		return nil, &verdict.UnknownCaller{Err: err, Verdict: q.Verdict}
	case err != nil:
		return nil, &verdict.UnknownCaller{Err: fmt.Errorf("%w: %w", middleware.ErrCaller, err), Verdict: q.Verdict}
	}
	callerheaders.Replace(in.Header, v.Policy, route, q.Attributes.Caller)
	queue := q.Verdict.Queue
	if unstated := (policy.Queue{Wait: 30 * time.Second, Requests: 1000}); route.Queue == unstated {
		queue = nil
	}
	// A request has a Ticket if it must wait in a scheduler's fair queue.
	if q.Verdict.Recorder.Traffic != nil || q.Verdict.Ticket != nil {
		queue = &verdict.RecordedQueue{Queue: queue, Recorder: q.Verdict.Recorder, Ticket: q.Verdict.Ticket}
	}
	all := make([]middleware.Met, len(q.Verdict.Limits))
	for i, l := range q.Verdict.Limits {
		all[i] = middleware.Met{
			Name: l.Name, Request: l.Request, Shadow: l.Shadow, Queue: queue, Message: l.Message, Count: l.Count, Clear: l.Clear,
		}
	}
	return all, nil
}
