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
	"github.com/noriahq/noria/transport"
)

// CostsHeader is the gRPC metadata, or the header of POST /json, that declares when a client sends the cost of a
// request:
//
//   - "before": before the answer, so that a denied request costs nothing.
//   - "after": after the answer, so that the cost is charged in full. The client sends no costs of denied requests.
//   - The status code of the answer, a colon, and the reason why the request ended. Envoy writes this for
//     %RESPONSE_CODE%:%RESPONSE_CODE_DETAILS%. "0:" means "before", because there is no answer yet. With the reasons
//     "request_rate_limited" and "rate_limiter_error" the request was denied, and costs nothing. Any other means "after".
//   - The status code alone: 0 means "before", 429 means that the request costs nothing, and any other code means
//     "after". With the status code alone, a request that was denied with another status, or whose client
//     disconnected, counts as served.
//
// Without the header the descriptors decide. The cost comes after the answer if each descriptor has its own hits_addend
// and at least one is above 0. Such a cost may be that of a denied request, so the debt that it can create has a lower
// cap; see bucket.Request.Overdraft.
const CostsHeader = "Noria-Costs"

// A Charger takes costs that were already incurred. *cluster.Node is one.
type Charger interface {
	// Charge takes r's cost from its bucket, even if the bucket has less.
	Charge(ctx context.Context, r bucket.Request) error
}

// A timing is the time at which the cost of a request is sent.
type timing uint8

const (
	costBefore  timing = iota // before the answer: it is charged if the request is allowed
	costGuessed               // probably after the answer: it is charged in full, although the request may have been denied
	costAfter                 // after the answer: it is charged in full
	costVoid                  // the request was denied, so there is no cost
)

// timingOf returns the timing of the cost of m. word is the value of CostsHeader, or "" if there is none.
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
		if !namesHits(m) { // it may be a request for permission, if the client sends the same word with all requests
			return costGuessed, nil
		}
		return costAfter, nil
	case "429":
		return costVoid, nil
	}
	if code, err := strconv.Atoi(word); err != nil || code < 100 || code > 999 {
		return costBefore, fmt.Errorf("%w: %s is %q; expected before, after, or Envoy's value for %%RESPONSE_CODE%%:%%RESPONSE_CODE_DETAILS%%", transport.ErrRequest, CostsHeader, word)
	}
	return costAfter, nil
}

// guessTiming returns the timing of the cost of m, by its descriptors.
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

// namesHits reports whether m contains a cost. If it does not, each of its limits is charged 1 or nothing.
func namesHits(m *ratelimitpb.RateLimitRequest) bool {
	return m.GetHitsAddend() > 0 || slices.ContainsFunc(m.GetDescriptors(), func(one *commonpb.RateLimitDescriptor) bool {
		return one.GetHitsAddend().GetValue() > 0
	})
}

// chargeLate charges the costs that the method decide did not take. It charges them in full, because they were already
// incurred. It charges all limits at the same time.
func (q *evaluation) chargeLate(ctx context.Context, c Charger) error {
	var (
		under sync.WaitGroup
		errs  = make([]error, len(q.items))
	)
	for i := range q.items {
		it := &q.items[i]
		if it.kind < shadow || it.back || it.charged || it.hits == 0 || it.bucket == (bucket.Limit{}) {
			continue
		}
		r := bucket.Request{Key: it.key, Limit: it.bucket, Cost: int64(min(it.hits, bucket.MaxQuota)), Served: q.served}
		if it.decision.Degraded || !it.answered { // the holder may have charged it, and answered too late
			r.ID = it.id
		}
		it.addDebt(&r)
		under.Go(func() { errs[i] = c.Charge(ctx, r) })
	}
	under.Wait()
	return errors.Join(errs...)
}

// addDebt updates the item's decision to include r, whose Cost is taken even if the bucket has less. A client that then
// waits for RetryAfter retries neither too early nor much too late.
func (it *item) addDebt(r *bucket.Request) {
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

// extendWait extends the given wait by the time that the bucket needs to refill cost tokens. The last argument caps the
// result, as a number of tokens to refill. A wait that is already beyond the cap is returned unchanged.
func (it *item) extendWait(after time.Duration, cost, most int64) time.Duration {
	latest := it.bucket.Refill(most)
	if after >= latest {
		return after
	}
	return after + min(it.bucket.Refill(cost), latest-after)
}
