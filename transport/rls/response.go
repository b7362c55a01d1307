package rls

import (
	"math"

	ratelimitpb "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/policy/descriptors"
	"github.com/noriahq/noria/internal/problem"
)

// response builds Envoy's response, with one status per item (a descriptor with its limit).
func (q *evaluation) response(m *ratelimitpb.RateLimitRequest, names *Headers) *ratelimitpb.RateLimitResponse {
	out := &ratelimitpb.RateLimitResponse{
		OverallCode:          codeOf(q.denied()),
		Statuses:             make([]*ratelimitpb.RateLimitResponse_DescriptorStatus, len(q.items)),
		ResponseHeadersToAdd: q.headers(names),
	}
	for i := range q.items {
		out.Statuses[i] = q.items[i].status()
		if it := &q.items[i]; it.fullReason != "" && it.rejects() && q.denied() {
			out.RawBody = []byte(it.fullReason)
		}
	}
	if q.known {
		out.DynamicMetadata = q.metadata(m)
	}
	return out
}

func (it *item) status() *ratelimitpb.RateLimitResponse_DescriptorStatus {
	switch it.kind {
	case noLimit:
		return &ratelimitpb.RateLimitResponse_DescriptorStatus{Code: ratelimitpb.RateLimitResponse_OK}
	case unlimited:
		return &ratelimitpb.RateLimitResponse_DescriptorStatus{Code: ratelimitpb.RateLimitResponse_OK, LimitRemaining: math.MaxUint32}
	default:
	}
	out := &ratelimitpb.RateLimitResponse_DescriptorStatus{
		Code:           codeOf(it.kind >= quota && it.over),
		CurrentLimit:   it.currentLimit(),
		LimitRemaining: clampUint32(it.decision.Remaining),
	}
	switch { // without current_limit, Envoy leaves the status out of its X-RateLimit headers
	case it.decision.Degraded:
		out.CurrentLimit = nil
		out.LimitRemaining = clampUint32(problem.Remaining(&bucket.Request{Limit: it.bucket, Cost: it.cost}, &it.decision))
	case problem.WasSkipped(&it.decision):
		out.CurrentLimit, out.LimitRemaining = nil, clampUint32(it.bucket.Burst)
	}
	reset := it.decision.ResetAfter
	if it.over {
		reset = it.decision.RetryAfter
	}
	if reset != bucket.Never && (it.hasLevel || it.over) {
		out.DurationUntilReset = durationpb.New(reset)
	}
	return out
}

func (it *item) currentLimit() *ratelimitpb.RateLimitResponse_RateLimit {
	out := &ratelimitpb.RateLimitResponse_RateLimit{RequestsPerUnit: it.limit.Requests, Unit: unitNumber(it.limit.Unit)}
	if it.rule != nil {
		out.Name = it.rule.Name
	}
	if it.limit.Units > 1 {
		out.UnitMultiplier = wrapperspb.UInt32(it.limit.Units)
	}
	return out
}

func codeOf(over bool) ratelimitpb.RateLimitResponse_Code {
	if over {
		return ratelimitpb.RateLimitResponse_OVER_LIMIT
	}
	return ratelimitpb.RateLimitResponse_OK
}

func unitNumber(u descriptors.Unit) ratelimitpb.RateLimitResponse_RateLimit_Unit {
	switch u {
	case descriptors.Second:
		return ratelimitpb.RateLimitResponse_RateLimit_SECOND
	case descriptors.Minute:
		return ratelimitpb.RateLimitResponse_RateLimit_MINUTE
	case descriptors.Hour:
		return ratelimitpb.RateLimitResponse_RateLimit_HOUR
	case descriptors.Day:
		return ratelimitpb.RateLimitResponse_RateLimit_DAY
	case descriptors.Week:
		return ratelimitpb.RateLimitResponse_RateLimit_WEEK
	case descriptors.Month:
		return ratelimitpb.RateLimitResponse_RateLimit_MONTH
	case descriptors.Year:
		return ratelimitpb.RateLimitResponse_RateLimit_YEAR
	default:
		return ratelimitpb.RateLimitResponse_RateLimit_UNKNOWN
	}
}
