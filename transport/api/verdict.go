package api

import (
	"context"
	"fmt"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/problem"
)

// A verdict is the all-or-nothing decision on a request's checks.
type verdict struct {
	allowed    bool
	deniedBy   string        // label of the main check; empty if none was denied
	main       int           // see mainIndex
	source     bucket.Source // degraded if any decision is, else the main check's source
	retryAfter time.Duration // the longest among the denied checks
	delay      time.Duration // longest of all checks
	reason     string        // see capability.Reason
	decisions  bucket.Decisions
}

// decideAll requires at least one check.
func decideAll(ctx context.Context, l capability.Limiter, checks []check) (verdict, error) {
	if len(checks) == 1 {
		d, err := l.Check(ctx, checks[0].req)
		if err != nil {
			return verdict{}, err
		}
		return newVerdict(l, checks, bucket.Decisions{d}), nil
	}
	rs := make([]bucket.Request, len(checks))
	for i := range checks {
		rs[i] = checks[i].req
	}
	ds, err := l.CheckAll(ctx, rs)
	if err != nil {
		return verdict{}, err
	}
	if len(ds) != len(rs) {
		return verdict{}, fmt.Errorf("got %d decisions for %d checks", len(ds), len(rs))
	}
	return newVerdict(l, checks, ds), nil
}

func newVerdict(l capability.Limiter, checks []check, ds bucket.Decisions) verdict {
	v := verdict{allowed: true, decisions: ds}
	for i := range ds {
		v.delay = max(v.delay, ds[i].Delay)
		if !ds[i].Allowed {
			v.retryAfter = max(v.retryAfter, ds[i].RetryAfter)
		}
	}
	v.main = mainIndex(ds)
	v.source = ds[v.main].Source
	if !ds[v.main].Allowed {
		v.allowed, v.deniedBy = false, checks[v.main].label()
		v.reason = capability.Reason(l, &checks[v.main].req.Limit, &ds[v.main])
	}
	for i := range ds {
		if ds[i].Degraded {
			v.source = bucket.FromDegraded
		}
	}
	return v
}

// mainIndex returns the first denial, or else the first decision with the fewest tokens. Degraded
// decisions rank last.
func mainIndex(ds bucket.Decisions) (main int) {
	for i := 1; i < len(ds); i++ {
		if problem.Precedes(&ds[i], &ds[main]) {
			main = i
		}
	}
	return main
}

func sourceOf(d *bucket.Decision) bucket.Source {
	if d.Degraded {
		return bucket.FromDegraded
	}
	return d.Source
}

// setDelayLeft updates v's durations after a server-side wait. left is the caller's remaining wait.
func (v *verdict) setDelayLeft(left time.Duration) {
	waited := v.delay - left
	v.delay = left
	for i := range v.decisions {
		subtractWait(&v.decisions[i], waited)
	}
}

func subtractWait(d *bucket.Decision, waited time.Duration) {
	d.Delay = max(0, d.Delay-waited)
	if d.ResetAfter != bucket.Never {
		d.ResetAfter = max(0, d.ResetAfter-waited)
	}
}

// A jsonResponse is the JSON body of a response to POST /v1/check, or the decision on one of its
// checks. Undecided marks a rejection that says nothing about the limit.
type jsonResponse struct {
	Allowed    bool           `json:"allowed"`
	Limit      string         `json:"limit"`
	Remaining  int64          `json:"remaining"`
	RetryAfter int64          `json:"retry_after_ms"`
	ResetAfter int64          `json:"reset_after_ms"`
	Node       string         `json:"node"`
	Source     string         `json:"source"`
	DeniedBy   string         `json:"denied_by"`
	Undecided  bool           `json:"undecided,omitempty"`
	Reason     string         `json:"reason,omitempty"`
	Banned     bool           `json:"banned,omitempty"`
	Reserved   int64          `json:"reserved,omitempty"`
	Delay      int64          `json:"delay_ms,omitempty"`
	Checks     []jsonResponse `json:"checks,omitempty"`
}

func newJSONResponse(c *check, d *bucket.Decision) jsonResponse {
	r := jsonResponse{
		Allowed: d.Allowed, Limit: c.text, Remaining: d.Remaining, Node: d.Node, Source: sourceOf(d).String(), Undecided: d.Undecided,
		Banned: d.Banned, Reserved: d.Reserved, ResetAfter: problem.Milliseconds(d.ResetAfter), Delay: problem.Milliseconds(d.Delay),
	}
	if !d.Allowed {
		r.DeniedBy, r.RetryAfter = c.label(), problem.Milliseconds(d.RetryAfter)
	}
	return r
}

// fill sets r from v, reusing r.Checks. If many is set, it includes each check's decision.
func (r *jsonResponse) fill(checks []check, v *verdict, many bool) {
	each := r.Checks[:0]
	if many {
		for i := range checks {
			each = append(each, newJSONResponse(&checks[i], &v.decisions[i]))
		}
	}
	*r = newJSONResponse(&checks[v.main], &v.decisions[v.main])
	r.RetryAfter, r.Delay, r.Source, r.Checks = problem.Milliseconds(v.retryAfter), problem.Milliseconds(v.delay), v.source.String(), each
	r.Reason = v.reason
}
