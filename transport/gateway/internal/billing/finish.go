package billing

import (
	"context"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/settle"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// Release implements plugin.Call.
func (mc *modelCall) Release(ctx context.Context) {
	var soFar llm.Result
	if mc.meter != nil {
		soFar = mc.meter.ResultSoFar()
		mc.book(ctx, &soFar)
	}
	mc.releaseFor(ctx, &soFar)
}

// releaseFor settles the reservations that return a slot or tokens if the call ends with o. It waits for their holders, but
// only briefly. A strict call also settles a higher cost, before it lets the next call of unknown size begin.
// So does a call that starts background work: otherwise a poll could refund its estimate before that is charged.
func (mc *modelCall) releaseFor(ctx context.Context, o *llm.Result) {
	due := mc.slices.closeSlices(o)
	var turn []settle.Charge
	for _, a := range mc.shared.Reservations.All {
		switch cost := mc.unpaidCost(a.Limit, o); {
		case isAloneLimit(a.Limit):
			turn = append(turn, settle.Charge{Reservation: a.Reservation})
		case cost < a.Request.Cost, (mc.strict.isOn || o.Work != nil) && a.Unit.IsUsage(), a.Scheduled && cost > a.Request.Cost:
			due = append(due, settle.Charge{Reservation: a.Reservation, Cost: cost})
		}
	}
	mc.plugin.services.Settler.Release(ctx, due)
	mc.saveSizes(context.WithoutCancel(ctx), o)
	mc.plugin.services.Settler.Release(ctx, turn)
	mc.shared.Verdict().Ticket.Done(func(l *verdict.Limit) int64 { return mc.actualCost(l, o) })
	mc.slices.refundExcess(ctx, o)
}

// Conclude completes the result of mc, whose answer has ended. It charges only the received part of an incomplete answer if the
// upstream failed or the gateway is stopping. Streams are always charged in this way.
func (mc *modelCall) Conclude(ctx context.Context) {
	r := &mc.result
	if mc.isMetered {
		if len(r.Parts) > 0 && !r.Exact && !mc.request.Stream && (mc.shared.IsBroken || mc.plugin.shutdown.isCut.Load()) {
			perToken, output := max(mc.route.options.CharsPerToken, 1), &r.Parts[0].Counts[usage.Output]
			*output = min(*output, (mc.shared.Received+perToken-1)/perToken)
		}
		mc.estimator.conclude(ctx, r)
		mc.book(ctx, r)
	}
	if mc.shared.IsLogged {
		mc.logUsage(&mc.shared.Log)
	}
}

// Finish counts the usage and settles all reservations of mc, which has ended. It waits only for those that return a slot or tokens.
func (mc *modelCall) Finish(ctx context.Context) {
	if mc.link != nil {
		mc.link.end()
	}
	if mc.isMetered {
		mc.countUsage(&mc.result)
		mc.warnIfCutOff(&mc.result)
	}
	mc.releaseFor(ctx, &mc.result)
	mc.shared.Reservations.SettleAll(ctx, func(l *verdict.Limit) int64 { return mc.unpaidCost(l, &mc.result) })
	for i := range mc.unreserved {
		if l := &mc.unreserved[i]; l.Request.Limit.Window != bucket.DenyAll {
			mc.shared.Reservations.Correct(ctx, l.Request, min(mc.pricer.tokenCost(l, &mc.result), bucket.MaxQuota))
		}
	}
	*mc = modelCall{plugin: mc.plugin, retry: mc.retry}
	mc.plugin.free.Put(mc)
}

// actualCost returns the actual cost of the call under l, if it ends with r. It is 0 for units without an actual cost.
func (mc *modelCall) actualCost(l *verdict.Limit, r *llm.Result) int64 {
	if l.Unit.IsUsage() && l.Scheduled {
		return min(providerCount{mc}.charged(l, r), mc.shared.MaxCost(l.Unit))
	}
	if l.Unit.IsUsage() {
		return min(mc.pricer.tokenCost(l, r), mc.shared.MaxCost(l.Unit))
	}
	return mc.shared.ByteCost(l)
}

// logUsage sets the fields of line that describe the model and its usage.
func (mc *modelCall) logUsage(line *plugin.LogLine) {
	line.Model = plugin.Clip(mc.model())
	result := &mc.result
	c := result.Counts()
	c.Add(&mc.objectCharges.charged)
	if c != (usage.Counts{}) || mc.isMetered && mc.request.Endpoint != llm.Other {
		line.Tokens = &plugin.LogTokens{Input: c.InputTokens(), Cached: c[usage.Cached], Output: c.OutputTokens(), Estimated: len(result.Parts) > 0 && !result.Exact}
		line.Service = plugin.Clip(result.ServiceTier)
	}
	line.Usage, line.Replaces = byName(&c), byName(&mc.objectCharges.replaced)
	line.Maximum = mc.strict.maximum
	mc.logMoney(line)
}

// logMoney sets the fields of line that are dollars.
func (mc *modelCall) logMoney(line *plugin.LogLine) {
	if amount, isKnown := mc.spending(); isKnown {
		line.Cost = money.Format(amount)
	}
	if amount := mc.reservedMoney(); amount > 0 {
		line.Reserved = money.Format(amount)
	}
	if mc.isMoneyDenial {
		line.NeededUSD = money.Format(*line.Needed)
		if line.Remains != nil {
			line.RemainsUSD = money.Format(*line.Remains)
		}
		line.Needed, line.Remains = nil, nil
	}
}

// byName returns the counts in c that are not 0, by the names of their kinds.
func byName(c *usage.Counts) (named map[string]int64) {
	for k := range usage.Kinds {
		if c[k] > 0 {
			if named == nil {
				named = map[string]int64{}
			}
			named[k.String()] = c[k]
		}
	}
	return named
}

// tier returns the tier of the caller, or "".
func (mc *modelCall) tier() string {
	if c := mc.shared.Caller(); c != nil {
		return c.Tier
	}
	return ""
}

// countUsage adds r, the result of the call, to the gateway's counters. A counter cannot fall, so those of kinds and money wait for
// the usage of background work and leave its estimate out.
func (mc *modelCall) countUsage(r *llm.Result) {
	route, tallies := mc.shared.Route.Name, &mc.plugin.Tallies
	if mc.request.Endpoint != llm.Other || len(r.Parts) > 0 {
		name, _ := mc.pricer.makerOf(r, &llm.Part{})
		tallies.addUsage(route, name, mc.tier(), "", &usage.Counts{}, &usage.Counts{}, true)
		if amount, _ := mc.spending(); amount > mc.objectCharges.money && r.Basis != llm.Pending {
			tallies.addMoney(route, name, mc.tier(), amount-mc.objectCharges.money)
		}
	}
	for i := range r.Parts {
		p := &r.Parts[i]
		name, _ := mc.pricer.makerOf(r, p)
		mc.warnOfPriceGap(name, p, r)
		byKind := &p.Counts
		if r.Basis == llm.Pending && mc.route.countsTokens {
			byKind = &usage.Counts{}
		}
		tallies.addUsage(route, name, mc.tier(), r.ServiceTier, &p.Counts, byKind, false)
	}
	reasons := [...]unreported{llm.Estimated: estimated, llm.Interrupted: interrupted, llm.Pending: pending, llm.Uncounted: uncounted}
	if why := reasons[r.Basis]; why != "" {
		tallies.addUnreported(route, mc.shared.Admission.Attributes.Path, why)
	}
}

// warnOfPriceGap logs a warning if the price of a model lacks something that p, a part of r, needed.
func (mc *modelCall) warnOfPriceGap(model string, p *llm.Part, r *llm.Result) {
	if !mc.route.countsMoney {
		return
	}
	if gap := mc.pricer.newGap(r, p); gap != "" {
		mc.plugin.services.Logger.Warn("prices are incomplete", "model", plugin.Clip(model), "service_tier", plugin.Clip(r.ServiceTier), "what", gap)
	}
}

// spending returns the money that mc, which has ended, adds to its budgets. It is negative if the usage of an object replaces a
// higher estimate. isKnown is false if mc has no cost in money.
func (mc *modelCall) spending() (amount int64, isKnown bool) {
	if !mc.route.countsMoney || !mc.isMetered && mc.objectCharges.money == 0 {
		return 0, false
	}
	isMoney := func(l verdict.Limit) bool { return l.Unit == verdict.Money }
	_, isUnpriced := mc.pricer.lookup().unpriced(&mc.request, mc.model())
	if isUnpriced && !slices.ContainsFunc(mc.shared.Verdict().Limits, isMoney) && !slices.ContainsFunc(mc.unreserved, isMoney) {
		return mc.objectCharges.money, mc.objectCharges.money != 0
	}
	const allModels = 1<<llm.MaxModels - 1
	amount = min(mc.pricer.moneyCost(allModels, &mc.result), mc.shared.MaxCost(verdict.Money)) + mc.objectCharges.money
	return amount, amount != 0 || mc.request.Endpoint != llm.Other
}

// reservedMoney returns the largest of mc's reservations of money, or 0.
func (mc *modelCall) reservedMoney() (amount int64) {
	for _, a := range mc.shared.Reservations.All {
		if a.Unit == verdict.Money {
			amount = max(amount, a.Request.Cost)
		}
	}
	return amount
}
