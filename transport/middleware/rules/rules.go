// Package rules provides middleware with the limits of a policy file.
//
// It is separate so that a service without a policy does not link the code that reads one.
package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/transport/gateway/identity"
	"github.com/noriahq/noria/transport/middleware"
)

// Rules are the limits of a policy, which can be replaced while requests use it. They are safe for concurrent use.
type Rules struct {
	log *slog.Logger
	set atomic.Pointer[set]
}

// A set is one version of the policy, with the Finder that identifies callers. It is immutable.
type set struct {
	policy  *policy.Policy
	callers *identity.Finder

	usesAddress bool // a limit reads client.ip
}

// New returns Rules for p, which comes from policy.Parse. The routes of p need no upstreams. All its limits have to
// count requests; otherwise the error wraps middleware.ErrConfig. log receives conditions that cannot be decided, and
// may be nil.
func New(p *policy.Policy, log *slog.Logger) (*Rules, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	r := &Rules{log: log}
	if err := r.Replace(p); err != nil {
		return nil, err
	}
	return r, nil
}

// Replace puts p into use for all later requests. After an error the old policy stays in use.
func (r *Rules) Replace(p *policy.Policy) error {
	if p == nil {
		return fmt.Errorf("%w: no policy; want one that policy.Parse returns", middleware.ErrConfig)
	}
	for _, l := range p.Limits {
		if l.Unit != policy.Requests {
			return fmt.Errorf("%w: limit %s counts %v; want requests: only a gateway can count other units", middleware.ErrConfig, l.Name, l.Unit)
		}
	}
	c := identity.Config{
		Identities: p.Identities, TrustedProxies: p.TrustedProxies, ClientHeader: p.ClientHeader, IPv6Bits: p.IPv6Bits, Logger: r.log,
	}
	if old := r.set.Load(); old != nil {
		c.Before = old.callers
	}
	callers, err := identity.New(c)
	if err != nil {
		return fmt.Errorf("%w: identities: %w", middleware.ErrConfig, err)
	}
	usesAddress := slices.ContainsFunc(p.Limits, func(l *policy.Limit) bool { return l.Uses("client.ip") })
	r.set.Store(&set{policy: p, callers: callers, usesAddress: usesAddress})
	return nil
}

// Run reads the keys of the policy's identities again when they change, until ctx ends. After a call of Replace the
// caller has to start Run again for the new policy. It returns nil.
func (r *Rules) Run(ctx context.Context) error { return r.set.Load().callers.Run(ctx) }

// Limits is a middleware.HTTPLimits. A request that matches no route has no limits. If its credentials are invalid,
// the error wraps middleware.ErrCaller. If they cannot be checked yet, the error has the status Unavailable.
func (r *Rules) Limits(q *http.Request) ([]middleware.Met, error) {
	s := r.set.Load()
	route := s.policy.Route(q.Host, q.Method, q.URL.Path)
	if route == nil {
		return nil, nil
	}
	caller, err := s.callers.Caller(q)
	if errors.Is(err, identity.ErrUnavailable) {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrCaller, err)
	}
	var met policy.Met
	a := policy.Attributes{Caller: caller, Header: q.Header, Host: q.Host, Method: q.Method, Path: q.URL.Path, Query: q.URL.RawQuery}
	a.ClientIP, a.FullIP = s.callers.ClientIPs(q)
	if s.usesAddress {
		s.callers.WarnUntrusted(q)
	}
	if err := route.Meet(&a, &met); err != nil {
		r.log.Log(q.Context(), policy.LogLevel(err), "a condition could not be decided and counts as true", "route", route.Name, "err", err)
	}
	if err := s.callers.Admit(caller, &met); err != nil {
		return nil, fmt.Errorf("%w: %w", middleware.ErrCaller, err)
	}
	all := make([]middleware.Met, met.Len())
	for i, key := range met.Keys(nil) {
		l := met.Limit(i)
		all[i] = middleware.Met{Name: l.Name, Shadow: l.Shadow, Request: bucket.Request{
			Key: key, Limit: met.Bucket(i), Cost: 1, OnLost: l.OnLost, Durability: l.Durability, ColdStart: l.ColdStart,
		}}
	}
	return all, nil
}
