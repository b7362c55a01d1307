package billing

import (
	"context"
	"slices"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/internal/admit/settle"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
)

// This file settles an LLM call at its actual cost. Slices are a stream's incremental reservations.
// A strict call has a bounded worst-case cost; if its size is unknown it is serialized, running one
// at a time per caller. Objects are provider-side work that outlives the call, such as batches. The
// ticket is the call's handle in the route's scheduler.

// Release implements plugin.Call.
func (mc *modelCall) Release(ctx context.Context) {
	var soFar llm.Result
	if mc.meter != nil {
		soFar = mc.meter.ResultSoFar()
		mc.recordObjects(ctx, &soFar)
	}
	mc.releaseFor(ctx, &soFar)
}

// releaseFor settles the reservations that result o refunds, waiting briefly for their holders.
// Higher costs are settled too for strict calls (see strictBound), before the next serialized call
// starts, and for background work, whose estimate a poll could otherwise refund before it is
// charged.
func (mc *modelCall) releaseFor(ctx context.Context, o *llm.Result) {
	due := mc.slices.closeSlices(o)
	var serialSlots []settle.Charge
	for _, a := range mc.shared.Reservations.All {
		switch cost := mc.unpaidCost(a.Limit, o); {
		case isSerialLimit(a.Limit):
			serialSlots = append(serialSlots, settle.Charge{Reservation: a.Reservation})
		case cost < a.Request.Cost, (mc.strict.isOn || o.Work != nil) && a.Unit.IsUsage(), a.Scheduled && cost > a.Request.Cost:
			due = append(due, settle.Charge{Reservation: a.Reservation, Cost: cost})
		}
	}
	mc.plugin.services.Settler.Release(ctx, due)
	mc.saveSizes(context.WithoutCancel(ctx), o)
	mc.plugin.services.Settler.Release(ctx, serialSlots)
	mc.shared.Verdict().Ticket.Done(func(l *verdict.Limit) int64 { return mc.actualCost(l, o) })
	mc.slices.refundExcess(ctx, o)
}

// Conclude finalizes the result. After an upstream failure or shutdown, and always for streams,
// only the received part is charged.
func (mc *modelCall) Conclude(ctx context.Context) {
	r := &mc.result
	if mc.isMetered {
		if len(r.Parts) > 0 && !r.Exact && !mc.request.Stream && (mc.shared.IsBroken || mc.plugin.shutdown.isAborting.Load()) {
			perToken, output := max(mc.route.options.CharsPerToken, 1), &r.Parts[0].Counts[money.Output]
			*output = min(*output, (mc.shared.Received+perToken-1)/perToken)
		}
		offers{mc}.learn(r.Model)
		mc.estimator.conclude(ctx, r)
		mc.recordObjects(ctx, r)
	}
	if mc.shared.IsLogged {
		mc.logUsage(&mc.shared.Log)
	}
}

// Finish counts usage and settles all reservations, waiting only for refunds.
func (mc *modelCall) Finish(ctx context.Context) {
	if mc.link != nil {
		mc.link.end()
	}
	if mc.isMetered {
		mc.countUsage(&mc.result)
		mc.warnIfTruncated(&mc.result)
	}
	mc.releaseFor(ctx, &mc.result)
	mc.shared.Reservations.SettleAll(ctx, func(l *verdict.Limit) int64 { return mc.unpaidCost(l, &mc.result) })
	for i := range mc.unreserved {
		if l := &mc.unreserved[i]; l.Request.Limit.Window != bucket.DenyAll {
			mc.shared.Reservations.Correct(ctx, l.Request, min(mc.pricer.tokenCost(l, &mc.result), bucket.MaxQuota))
		}
	}
	*mc = modelCall{plugin: mc.plugin, retry: mc.retry}
	mc.plugin.callPool.Put(mc)
}

// actualCost returns the cost of r under l, or 0 for unmetered units.
func (mc *modelCall) actualCost(l *verdict.Limit, r *llm.Result) int64 {
	if l.Unit.IsUsage() && l.Scheduled {
		return min(providerCount{mc}.charged(l, r), mc.shared.MaxCost(l.Unit))
	}
	if l.Unit.IsUsage() {
		return min(mc.pricer.tokenCost(l, r), mc.shared.MaxCost(l.Unit))
	}
	return mc.shared.ByteCost(l)
}

func (mc *modelCall) logUsage(line *plugin.LogLine) {
	line.Model, line.OwnModel = plugin.Clip(mc.model()), mc.renamer.nameAt(mc.shared.Upstream.Server())
	result := &mc.result
	c := result.Counts()
	c.Add(&mc.objectCharges.charged)
	if c != (money.Counts{}) || mc.isMetered && mc.request.Endpoint != llm.Other {
		line.Tokens = &plugin.LogTokens{
			Input: c.InputTokens(), Cached: c[money.Cached], Output: c.OutputTokens(), Estimated: len(result.Parts) > 0 && !result.Exact,
		}
		line.Service = plugin.Clip(result.ServiceTier)
	}
	line.Usage, line.Replaces = byName(&c), byName(&mc.objectCharges.replaced)
	line.Maximum = mc.strict.maximum
	mc.logMoney(line)
}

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

func byName(c *money.Counts) (named map[string]int64) {
	for k := range money.Kinds {
		if c[k] > 0 {
			if named == nil {
				named = map[string]int64{}
			}
			named[k.String()] = c[k]
		}
	}
	return named
}

func (mc *modelCall) tier() string {
	if c := mc.shared.Caller(); c != nil {
		return c.Tier
	}
	return ""
}

// countUsage updates the counters. They are monotonic, so the per-kind and money counters omit
// background estimates and wait for actual usage.
func (mc *modelCall) countUsage(r *llm.Result) {
	route, tallies := mc.shared.Route.Name, &mc.plugin.Counters
	if mc.request.Endpoint != llm.Other || len(r.Parts) > 0 {
		name, _ := mc.pricer.servingModel(r, &llm.Part{})
		tallies.addUsage(route, name, mc.tier(), "", &money.Counts{}, &money.Counts{}, true)
		if amount, _ := mc.spending(); amount > mc.objectCharges.money && r.Basis != llm.Pending {
			tallies.addMoney(route, name, mc.tier(), amount-mc.objectCharges.money)
		}
	}
	for i := range r.Parts {
		p := &r.Parts[i]
		name, _ := mc.pricer.servingModel(r, p)
		mc.warnOfPriceGap(name, p, r)
		byKind := &p.Counts
		if r.Basis == llm.Pending && mc.route.countsTokens {
			byKind = &money.Counts{}
		}
		tallies.addUsage(route, name, mc.tier(), r.ServiceTier, &p.Counts, byKind, false)
	}
	reasons := [...]unreported{llm.Estimated: estimated, llm.Interrupted: interrupted, llm.Pending: pending, llm.Uncounted: uncounted}
	if why := reasons[r.Basis]; why != "" {
		tallies.addUnreported(route, mc.shared.Admission.Attributes.Path, why)
	}
}

// warnOfPriceGap logs if p needs a price that the model lacks.
func (mc *modelCall) warnOfPriceGap(model string, p *llm.Part, r *llm.Result) {
	if !mc.route.countsMoney {
		return
	}
	if gap := mc.pricer.missingPriceWarning(r, p); gap != "" {
		mc.plugin.services.Logger.Warn("prices are incomplete",
			"model", plugin.Clip(model), "service_tier", plugin.Clip(r.ServiceTier), "what", gap)
	}
}

// spending returns the finished call's net budget charge, which is negative if actual usage
// replaces a higher estimate. isKnown is false if there is no dollar cost.
func (mc *modelCall) spending() (amount int64, isKnown bool) {
	if !mc.route.countsMoney || !mc.isMetered && mc.objectCharges.money == 0 {
		return 0, false
	}
	isMoney := func(l verdict.Limit) bool { return l.Unit == verdict.Money }
	_, isUnpriced := mc.pricer.unpriced(mc.model())
	if isUnpriced && !slices.ContainsFunc(mc.shared.Verdict().Limits, isMoney) && !slices.ContainsFunc(mc.unreserved, isMoney) {
		return mc.objectCharges.money, mc.objectCharges.money != 0
	}
	const allModels = 1<<llm.MaxModels - 1
	amount = min(mc.pricer.moneyCost(allModels, &mc.result), mc.shared.MaxCost(verdict.Money)) + mc.objectCharges.money
	return amount, amount != 0 || mc.request.Endpoint != llm.Other
}

// reservedMoney returns the largest money reservation.
func (mc *modelCall) reservedMoney() (amount int64) {
	for _, a := range mc.shared.Reservations.All {
		if a.Unit == verdict.Money {
			amount = max(amount, a.Request.Cost)
		}
	}
	return amount
}
