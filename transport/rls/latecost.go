package rls

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	commonpb "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/capability"
	"github.com/noriahq/noria/internal/failure"
)

// CostsHeader is the gRPC metadata or HTTP header that declares when a request's cost is sent:
//
//   - "before": before the response, so a denied request costs nothing.
//   - "after": after the response, so the cost is charged in full. The client omits denied requests.
//   - Envoy's %RESPONSE_CODE%:%RESPONSE_CODE_DETAILS%. "0:" means "before". The details
//     "request_rate_limited" and "rate_limiter_error" mean denied, at no cost. Others mean "after".
//   - A status code alone: 0 means "before", 429 no cost, and others "after". Denials with another
//     status, and disconnects, then count as served.
//
// Without the header, "after" is inferred if every descriptor has its own hits_addend and one is
// above 0. The request may have been denied, so such a cost has a lower overdraft cap; see
// bucket.Request.Overdraft.
const CostsHeader = "Noria-Costs"

// A timing is when a cost is sent, relative to the response.
type timing uint8

const (
	costBefore  timing = iota // charged if allowed
	costGuessed               // probably after: charged in full, even if denied
	costAfter                 // charged in full
	costVoid                  // denied, so there is no cost
)

// timingOf interprets word, the value of CostsHeader or "".
func timingOf(m *ratelimitpb.RateLimitRequest, word string) (timing, error) {
	code, why, _ := strings.Cut(word, ":")
	switch why {
	case "":
		word = code
	case "request_rate_limited", "rate_limiter_error":
		return costVoid, nil
	default: // filters of Envoy have reasons of their own
		return costAfter, nil
	}
	switch word {
	case "":
		return guessTiming(m), nil
	case "before", "0":
		return costBefore, nil
	case "after":
		if !hasExplicitHits(m) { // may be an admission check from a client that always sends "after"
			return costGuessed, nil
		}
		return costAfter, nil
	case "429":
		return costVoid, nil
	}
	if code, err := strconv.Atoi(word); err != nil || code < 100 || code > 999 {
		return costBefore, fmt.Errorf("%w: %s is %q; expected before, after, or Envoy's value for %%RESPONSE_CODE%%:%%RESPONSE_CODE_DETAILS%%",
			failure.ErrRequest, CostsHeader, word)
	}
	return costAfter, nil
}

func guessTiming(m *ratelimitpb.RateLimitRequest) timing {
	when := costBefore
	for _, one := range m.GetDescriptors() {
		if one.GetHitsAddend() == nil {
			return costBefore
		}
		if one.GetHitsAddend().GetValue() > 0 && !one.GetIsNegativeHits() {
			when = costGuessed
		}
	}
	return when
}

// hasExplicitHits reports whether m has a cost. Otherwise each limit is charged 1 or nothing.
func hasExplicitHits(m *ratelimitpb.RateLimitRequest) bool {
	return m.GetHitsAddend() > 0 || slices.ContainsFunc(m.GetDescriptors(), func(one *commonpb.RateLimitDescriptor) bool {
		return one.GetHitsAddend().GetValue() > 0
	})
}

// chargeLate concurrently charges, in full, the incurred costs that decide did not take.
func (q *evaluation) chargeLate(ctx context.Context, c capability.Limiter) error {
	var (
		wg   sync.WaitGroup
		errs = make([]error, len(q.items))
	)
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || it.isRefund || it.charged || it.hits == 0 || it.bucket == (bucket.Limit{}) {
			continue
		}
		r := it.request(int64(min(it.hits, bucket.MaxQuota)))
		r.Served = q.served
		if it.decision.Degraded || !it.hasLevel { // the holder may have charged it but responded too late
			r.ID = it.id
		}
		it.applyOverdraft(&r)
		wg.Go(func() { errs[i] = c.Charge(ctx, r) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// applyOverdraft updates the decision for r's forced charge, so that RetryAfter is neither too
// early nor much too late.
func (it *item) applyOverdraft(r *bucket.Request) {
	d, burst, cost, most := &it.decision, r.Limit.Burst, r.Cost, r.Overdraft()
	d.Remaining = max(0, d.Remaining-cost)
	d.RetryAfter = it.extendWait(d.RetryAfter, cost, most+cost)
	d.ResetAfter = it.extendWait(d.ResetAfter, cost, most+burst)
	if r.Limit.Window == bucket.Sliding { // the cost counts for a whole period
		d.ResetAfter = max(d.ResetAfter, r.Limit.Per)
		if d.Remaining == 0 {
			d.RetryAfter = max(d.RetryAfter, d.ResetAfter)
		}
	}
}

// extendWait adds the refill time of cost to after, capped at that of maxTokens. It never shortens after.
func (it *item) extendWait(after time.Duration, cost, maxTokens int64) time.Duration {
	latest := it.bucket.Refill(maxTokens)
	if after >= latest {
		return after
	}
	return after + min(it.bucket.Refill(cost), latest-after)
}
