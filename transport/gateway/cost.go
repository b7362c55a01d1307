package gateway

import (
	"slices"
	"strings"

	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// nameModels gives the request the policy's names of all models that the call names, the main one first.
func (x *exchange) nameModels() {
	if _, speaks := x.site.speaksLLM(); !speaks {
		return
	}
	q, p := &x.request, x.rules.Policy
	q.Models = q.Models[:0]
	if x.call.Model != "" || len(x.call.Models) == 0 {
		q.Models = append(q.Models, p.ModelName(x.call.Model))
	}
	for _, named := range x.call.Models {
		if name := p.ModelName(named); !slices.Contains(q.Models, name) {
			q.Models = append(q.Models, name)
		}
	}
	q.Attributes.Model = q.Models[0]
}

// model returns the policy's name of the call's main model, or "".
func (x *exchange) model() string { return x.request.Attributes.Model }

// weightsOf returns the weights of a model under l, and reports whether the policy has an entry for that model.
func (x *exchange) weightsOf(l *verdict.Limit, model string) (usage.Weights, bool) {
	return x.site.route.WeightsOf(x.request.LimitNamed(l.Name), model)
}

// reservedWeights returns the weights with which the call reserves for a model under l.
func (x *exchange) reservedWeights(l *verdict.Limit, model string) (w usage.Weights) {
	if l.Unit == verdict.Money {
		w = x.dearestPrices(model)
	} else {
		w, _ = x.weightsOf(l, model)
	}
	if x.site.options.Strict {
		return x.call.Dearest(w)
	}
	return w
}

// mostCost returns the cost of c under l with the dearest of the models to which l applies. isFree is true if all of these are free.
func (x *exchange) mostCost(l *verdict.Limit, c *usage.Counts) (cost int64, isFree bool) {
	isFree = true
	for i, model := range x.request.Models {
		if l.Models&(1<<i) != 0 {
			w := x.reservedWeights(l, model)
			cost, isFree = max(cost, w.Cost(c)), isFree && w == usage.Weights{}
		}
	}
	return cost, isFree
}

// reservedUsage returns the usage to reserve for the call. Coding agents set max_tokens to their model's maximum and use a small part
// of it, so the policy can limit the reservation.
func (x *exchange) reservedUsage() usage.Counts {
	c := x.call.Estimate()
	if x.slices != nil {
		c[usage.Output] = x.slices.size
	}
	if most := x.site.route.LLM.ReserveAtMost; most > 0 {
		c[usage.Output] = min(c[usage.Output], most)
	}
	return c
}

// makerOf returns the policy's name of the model that made p, a part of r. It also returns the index of the model in the request
// whose limits pay for p. An answer may name a model more exactly than the request did, for example with a date. If the answer
// names a model that the request did not, the limits of the main model pay.
func (x *exchange) makerOf(r *llm.Result, p *llm.Part) (name string, index int) {
	models, reported := x.request.Models, p.Model
	if reported == "" && (len(models) > 1 || models[0] == "") {
		reported = r.Model
	}
	if reported == "" {
		return models[0], 0
	}
	name, index = x.rules.Policy.ModelName(reported), -1
	for i, named := range models {
		if named != "" && strings.HasPrefix(name, named) && (index < 0 || len(named) > len(models[index])) {
			index = i
		}
	}
	switch {
	case index >= 0:
		return models[index], index
	case p.Model == "" && models[0] != "":
		return models[0], 0
	}
	return name, 0
}

// tokenCost returns the cost of r under l, in its unit. Each part has the weights of its model, or those of the main model if the policy has no
// entry for a model that only the answer names.
func (x *exchange) tokenCost(l *verdict.Limit, r *llm.Result) int64 {
	if l.Unit == verdict.Money {
		return x.moneyCost(l.Models, r)
	}
	var total usage.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		name, index := x.makerOf(r, p)
		if l.Models&(1<<index) == 0 {
			continue
		}
		w, isNamed := x.weightsOf(l, name)
		if named := x.request.Models[index]; !isNamed && name != named {
			w, _ = x.weightsOf(l, named)
		}
		total.Add(&w, &p.Counts)
	}
	return total.Cost()
}

// countUsage adds r, the result of the call, to the gateway's counters. A counter cannot fall, so those of kinds and money wait for
// the usage of background work and leave its estimate out.
func (x *exchange) countUsage(r *llm.Result) {
	route, tallies := x.site.route.Name, &x.gateway.tokens
	if x.call.Endpoint != llm.Other || len(r.Parts) > 0 {
		name, _ := x.makerOf(r, &llm.Part{})
		tallies.addUsage(route, name, x.tier(), "", &usage.Counts{}, &usage.Counts{}, true)
		if amount, _ := x.spending(); amount > x.booking.money && r.Basis != llm.Pending {
			tallies.addMoney(route, name, x.tier(), amount-x.booking.money)
		}
	}
	for i := range r.Parts {
		p := &r.Parts[i]
		name, _ := x.makerOf(r, p)
		x.warnOfPriceGap(name, &p.Counts, r)
		byKind := &p.Counts
		if r.Basis == llm.Pending && x.site.countsTokens {
			byKind = &usage.Counts{}
		}
		tallies.addUsage(route, name, x.tier(), r.ServiceTier, &p.Counts, byKind, false)
	}
	reasons := [...]unreported{llm.Estimated: estimated, llm.Interrupted: interrupted, llm.Pending: pending, llm.Uncounted: uncounted}
	if why := reasons[r.Basis]; why != "" {
		tallies.addUnreported(route, x.request.Attributes.Path, why)
	}
}
