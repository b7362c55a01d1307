package admit

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// An LLM request may name several models, such as fallbacks, and each may match different limits.
// This file merges them into one verdict: the request's limits and their decisions.

const maxModels = 16

// errModels rejects more than maxModels models, or more buckets than one check takes.
var errModels = errors.New("the request names too many models to check against its limits; use fewer fallback models, or fewer tools that name a model")

// LimitNamed returns the limit with that name on the request's routes, or nil. It finds each limit of q.Verdict.
func (q *Request) LimitNamed(name string) *policy.Limit {
	routing := policy.Routing{Route: q.route.Route, Others: q.Attributes.Others}
	for reading := range routing.All() {
		if i := slices.IndexFunc(reading.Route.Limits, func(l *policy.Limit) bool { return l.Name == name }); i >= 0 {
			return reading.Route.Limits[i]
		}
	}
	return nil
}

// LimitsOfCall returns the limits that would apply to a POST for model, without changing q. It is
// for usage that arrives in a later request's response.
func (q *Request) LimitsOfCall(ctx context.Context, model string) []verdict.Limit {
	call := Request{Attributes: q.Attributes, version: q.version, route: q.route, unknown: q.unknown}
	call.Attributes.Method, call.Attributes.Model = http.MethodPost, model
	if call.Resolve(ctx) != nil {
		return nil
	}
	return call.Verdict.Limits
}

// LimitsOfAnyModel returns the limits that might apply if q had the given method and could name any
// model. It does not change q.
func (q *Request) LimitsOfAnyModel(method string) []verdict.Limit {
	call := Request{Attributes: q.Attributes, version: q.version, route: q.route}
	call.Attributes.Method, call.Attributes.AnyModel = method, true
	call.resetMatched()
	_ = call.route.Meet(&call.Attributes, &call.matched) // conditions that depend on the model fail, and count as true
	call.addLimits()
	return call.Verdict.Limits
}

// LimitEvadedByTunnel returns the name of an enforced limit that calls inside a tunnel would evade,
// or "". That is one that depends on their content, or for which countsCalls is true, under q's
// method or under the POST that the calls would otherwise need. It does not change q.
func (q *Request) LimitEvadedByTunnel(countsCalls func(*verdict.Limit) bool) string {
	a := q.Attributes
	for _, a.Method = range slices.Compact([]string{a.Method, http.MethodPost}) {
		if l := q.route.ContentLimit(&a, q.version.currentOverrides()); l != nil {
			return l.Name
		}
		for _, l := range q.LimitsOfAnyModel(a.Method) {
			if !l.Shadow && countsCalls(&l) {
				return l.Name
			}
		}
	}
	return ""
}

// matchModels fills q.matched for each of q.Models. Route.Meet appends the limits that match.
// undecided has the errors of conditions that could not be evaluated, which count as true.
func (q *Request) matchModels() (undecided error) {
	for _, model := range q.Models {
		q.Attributes.Model = model
		undecided = errors.Join(undecided, q.route.Meet(&q.Attributes, &q.matched))
		q.ends = append(q.ends, q.matched.Len())
	}
	q.Attributes.Model = q.Models[0]
	return undecided
}

// modelsOf returns verdict.Limit.Models for the i-th matched limit.
func (q *Request) modelsOf(i int) uint32 {
	if len(q.ends) == 0 {
		return 1<<max(1, len(q.Models)) - 1
	}
	model, _ := slices.BinarySearch(q.ends, i+1)
	return 1 << model
}

// mergeLimit adds models to the verdict's limit with key, if there is one.
func (q *Request) mergeLimit(key string, models uint32) bool {
	for i := range q.Verdict.Limits {
		if l := &q.Verdict.Limits[i]; l.Request.Key == key {
			l.Models |= models
			return true
		}
	}
	return false
}

func (q *Request) rejectModels() error {
	q.Verdict.Reset()
	q.Verdict.Recorder = verdict.Recorder{Traffic: q.version.traffic, Who: q.sender()}
	q.Verdict.Unknown = problem.BadRequest(errModels.Error())
	return errModels
}
