package noria

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/clientip"
	"github.com/noriahq/noria/internal/failure"
	"github.com/noriahq/noria/internal/problem"
	"github.com/noriahq/noria/internal/ratelog"
	"github.com/noriahq/noria/transport/middleware"
)

// An activeRule is a rule of one Middleware. It finds each request's limit.
type activeRule struct {
	parsedRule
	fleet       *Fleet
	use         *ruleUse
	isByAddress bool
	warn        *ratelog.Warner

	unknownTiers atomic.Pointer[[]string] // those that were logged; copy-on-write
}

const (
	// maxUnknownTiers bounds the log lines of one rule, because clients may choose their tier's name.
	maxUnknownTiers = 16

	// failedCredentials is the last part of the keys that count unauthenticated requests, as at the gateway.
	failedCredentials = "3?401"
)

func newActiveRule(f *Fleet, p parsedRule) *activeRule {
	a := &activeRule{parsedRule: p, fleet: f, use: f.rules.add(&p), isByAddress: clientip.IsKey(p.Key), warn: ratelog.New(f.log)}
	a.unknownTiers.Store(new([]string))
	return a
}

func (a *activeRule) appliesTo(r *http.Request) bool { return a.When == nil || a.When(r) }

// appendLimit appends the rule's limit for r, if any, to all.
func (a *activeRule) appendLimit(all []middleware.Met, r *http.Request) ([]middleware.Met, error) {
	if !a.appliesTo(r) {
		return all, nil
	}
	a.use.observe()
	request, err := a.requestFor(r)
	switch {
	case err == nil && request.Key != "":
		return append(all, middleware.Met{Name: a.Name, Request: request, Shadow: a.DryRun}), nil
	case err == nil, a.DryRun && errors.Is(err, ErrUnauthenticated):
		return all, nil
	case a.DryRun:
		a.warnSkipped(err)
		return all, nil
	}
	return nil, err
}

func (a *activeRule) warnSkipped(err error) {
	a.warn.Log("rule skipped because the request's limit is unknown", err.Error(), "limit", a.Name)
}

// A limitError is a failure of Rule.LimitOf. It does not wrap the cause, whose gRPC status would reach the client.
type limitError struct {
	rule  string
	cause error
}

func (e limitError) Error() string { return fmt.Sprintf("LimitOf of rule %q: %v", e.rule, e.cause) }

// Unwrap makes the response 503.
func (limitError) Unwrap() error { return failure.ErrUndecided }

// requestFor returns the zero Request if r is unlimited.
func (a *activeRule) requestFor(r *http.Request) (none bucket.Request, err error) {
	key, limit, cost := "", a.limit, int64(1)
	if a.Key != nil {
		if key, err = a.Key(r); err != nil {
			return none, err
		}
	}
	if a.Tier != nil {
		limit = a.limitOfTier(a.Tier(r))
	}
	if a.LimitOf != nil {
		if limit, err = a.lookUpLimit(r.Context(), key); err != nil && a.OnOutage != FailOpen {
			return none, limitError{a.Name, err}
		} else if err != nil {
			a.warnSkipped(limitError{a.Name, err})
			limit = bucket.Limit{}
		}
	}
	if limit == (bucket.Limit{}) {
		return a.requestIfBlocked(r.Context(), key), nil
	}
	if a.Cost != nil {
		if cost = a.Cost(r); cost < 0 {
			return none, fmt.Errorf("the Cost of rule %q is %d; expected 0 or more", a.Name, cost)
		}
	}
	return a.request(key, limit, cost), nil
}

func (a *activeRule) limitOfTier(tier string) bucket.Limit {
	if limit, ok := a.tiers[tier]; ok {
		return limit
	}
	logged := a.unknownTiers.Load()
	tier = tier[:min(len(tier), 64)]
	if tier != "" && len(*logged) < maxUnknownTiers && !slices.Contains(*logged, tier) &&
		a.unknownTiers.CompareAndSwap(logged, new(append(slices.Clip(*logged), strings.Clone(tier)))) {
		a.fleet.log.Warn("unknown tier gets the rule's default limit", "limit", a.Name, "tier", tier,
			"help", `add the tier to Rule.Tiers, or return "" for the default`)
	}
	return a.limit
}

// requestIfBlocked returns a request that is denied if an unlimited key is known to be blocked, and
// otherwise the zero Request. It is a separate check, so that its failure rejects nobody.
func (a *activeRule) requestIfBlocked(ctx context.Context, key string) (none bucket.Request) {
	if a.DryRun || a.limit.Window == bucket.Concurrency {
		return none
	}
	ctx, cancel := problem.WithShadowTimeout(ctx)
	defer cancel()
	r := a.blockRequest(key, a.limit)
	r.OnLost, r.Durability = bucket.Allow, bucket.Async
	if d, err := a.fleet.check(ctx, r); err != nil || !d.Banned {
		return none
	}
	return r
}

// addressRequest returns the rule's charge for an unauthenticated request, if it has one. It calls
// none of the functions that may expect a user.
func (a *activeRule) addressRequest(r *http.Request) (request bucket.Request, ok bool) {
	if !a.isByAddress || a.limit.Window == bucket.Concurrency || !a.appliesTo(r) {
		return request, false
	}
	address, _ := a.Key(r) // ByIP never fails
	request = a.request(address, a.limit, 1)
	request.Key += failedCredentials
	return request, true
}
