package rules

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/noriahq/noria/cluster"
	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/identity"
	"github.com/noriahq/noria/internal/admit/target"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/transport/middleware"
)

// StrictLimits is a middleware.HTTPLimits: it returns one Met for each limit that applies. As at
// the gateway, a request that matches no route gets 404, and an ambiguous target gets 400.
//
// Invalid credentials yield middleware.ErrCaller and are charged by address; those that cannot be
// verified yet yield the status Unavailable. With the default route queue, only
// middleware.Config.MaxHold bounds waits. If a guard depends on a body field or on a form's method,
// StrictLimits replaces in.Body with an equivalent reader, and rejects an unreadable body. It
// edits in as the gateway would: it sets the route's identity_headers, removes path headers such as
// SCRIPT_NAME, lowercases the host, and may merge leading slashes.
func (r *Rules) StrictLimits(in *http.Request) ([]middleware.Met, error) {
	v := r.active.Current()
	normal := target.Normalize(in)
	validator := target.Validator{Match: target.Match}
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
	return limitsOn(v, to.Routing, in)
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
	admit.ReplaceCallerHeaders(in.Header, v.Policy, route, q.Attributes.Caller)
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
