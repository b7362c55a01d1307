package admit

import (
	"context"
	"slices"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/policy"
)

// A route's scheduler queues requests for shared limits, such as a provider's. A ticket is one
// request's handle in it, and has a demand (key, limit and cost) for each of those limits. With
// Learn, the scheduler adjusts a limit to the upstream's rate limit headers.

func (q *Request) matchesScheduler() bool {
	for i := range q.matched.Len() {
		if q.route.Schedules(q.matched.Limit(i)) {
			return true
		}
	}
	return false
}

// newTicket returns the ticket of a resolved request in its route's scheduler, or nil if none of
// its limits applies. A request waits in one queue: that of its main model, or of the given MCP
// message. Other buckets are checked like the caller's own.
func (q *Request) newTicket(ctx context.Context, message *policy.Message) *verdict.Ticket {
	a, s := q.Attributes, q.route.Scheduler
	a.Message = message
	place, err := q.route.Place(&a)
	q.logConditionError(ctx, err)
	call := schedule.Call{
		Name: s.Name, Key: place.Key, Tenant: place.Tenant, Weight: place.Weight, Low: place.Low, Spare: s.Spare,
		MaxWait: q.route.Queue.Wait, Pool: q.route.Name, MaxWaiters: q.route.Queue.Requests,
	}
	for _, l := range s.Limits {
		at := slices.IndexFunc(q.Verdict.Limits, func(met verdict.Limit) bool { return met.Name == l.Name && met.Models&1 != 0 })
		if at < 0 {
			continue
		}
		d := schedule.Demand{
			Request: q.Verdict.Limits[at].Request, Name: l.Name, Learn: l.Learn != "",
			Estimate: l.Unit == policy.LLMTokens && l.Counts == policy.CountsUsed,
		}
		call.Demands = append(call.Demands, d)
	}
	if len(call.Demands) == 0 {
		return nil
	}
	return &verdict.Ticket{Call: call, Schedulers: q.version.schedulers}
}
