package billing

import (
	"cmp"
	"slices"
	"sync/atomic"

	"github.com/noriahq/noria/cluster/schedule"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
)

// A providerCount counts a call under a scheduler's token limits, which mirror the provider's. The
// route's reserve mode does not apply: the scheduler estimates on its own and never aborts a
// stream.
type providerCount struct{ mc *modelCall }

// statedOutput returns the stated or default max_tokens, even if budgets assume the worst case (strict).
func (p providerCount) statedOutput() int64 {
	if p.mc.strict.isOn {
		return min(p.mc.request.MaxOutput, p.mc.sizer.plainOutput)
	}
	return p.mc.request.MaxOutput
}

// requested returns the cost on arrival.
func (p providerCount) requested(l *verdict.Limit) (cost int64, isFree bool) {
	mc := p.mc
	c, rule := mc.request.Estimate(), p.rule(l)
	c[money.Output] = p.statedOutput()
	switch {
	case rule == policy.CountsUsed:
		c[money.Output] = min(c[money.Output], cmp.Or(mc.shared.Route.LLM.ReserveAtMost, c[money.Output]))
	case rule == policy.CountsLarger && !mc.request.Stated && mc.strict.maximum == 0: // the provider sees no max_tokens
		c[money.Output] = 0
	}
	cost, isFree = mc.pricer.maxCost(l, &c)
	return p.combine(l, cost, c[money.Output]), isFree
}

// charged returns the final cost. Providers that count on arrival refund only calls they did not accept.
func (p providerCount) charged(l *verdict.Limit, r *llm.Result) int64 {
	used := p.mc.pricer.tokenCost(l, r)
	if isAccepted := used > 0 || p.mc.isAccepted && l.Models&1 != 0; !isAccepted || p.rule(l) == policy.CountsUsed {
		return used
	}
	requested, _ := p.requested(l)
	if p.exceedsLimit(l, requested) { // the provider cannot have counted that, and the debt would block all tenants
		return p.combine(l, used, r.Usage().Output)
	}
	if p.rule(l) == policy.CountsSum { // the reported prompt, which may exceed the estimate, and max_tokens
		unused, _ := p.mc.pricer.maxCost(l, &money.Counts{money.Output: max(p.statedOutput()-r.Usage().Output, 0)})
		used += unused
	}
	return max(requested, p.combine(l, used, r.Usage().Output))
}

// exceedsLimit reports whether cost is more than l's whole configured amount.
func (p providerCount) exceedsLimit(l *verdict.Limit, cost int64) bool {
	t := p.mc.shared.Verdict().Ticket
	return t != nil && slices.ContainsFunc(t.Call.Demands, func(d schedule.Demand) bool {
		return d.Key == l.Request.Key && cost > max(d.Limit.Tokens, d.Limit.Burst)
	})
}

// combine applies l's counting rule to total, which includes outputTokens.
func (p providerCount) combine(l *verdict.Limit, total, outputTokens int64) int64 {
	if p.rule(l) != policy.CountsLarger {
		return total
	}
	output, _ := p.mc.pricer.maxCost(l, &money.Counts{money.Output: outputTokens})
	return max(total-output, output)
}

func (p providerCount) rule(l *verdict.Limit) policy.Counting {
	return p.mc.shared.Admission.LimitNamed(l.Name).Counts
}

// setInitialEstimates tells the scheduler what to reserve if the tenant has no history: the prompt
// and the route's typical output, because agents set max_tokens far above what they use.
func (p providerCount) setInitialEstimates() {
	v := p.mc.shared.Verdict()
	if v.Ticket == nil {
		return
	}
	c := p.mc.request.Estimate()
	c[money.Output] = min(c[money.Output], p.mc.route.typicalOutput.get())
	for i := range v.Ticket.Call.Demands {
		d := &v.Ticket.Call.Demands[i]
		if at := slices.IndexFunc(v.Limits, func(l verdict.Limit) bool { return l.Request.Key == d.Key }); at >= 0 && d.Estimate {
			d.Initial, _ = p.mc.pricer.maxCost(&v.Limits[at], &c)
		}
	}
}

const defaultTypicalOutput = 1024

// typicalOutput is a moving average of output tokens per call. Concurrent samples may be lost.
type typicalOutput struct{ tokens atomic.Int64 }

func (t *typicalOutput) get() int64 { return cmp.Or(t.tokens.Load(), defaultTypicalOutput) }

func (t *typicalOutput) record(tokens int64) {
	if old := t.get(); tokens > 0 {
		t.tokens.Store(old + (tokens-old)/16)
	}
}
