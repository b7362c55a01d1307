package billing

import (
	"cmp"
	"sort"
	"strings"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/policy"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/admit"
	"github.com/noriahq/noria/transport/gateway/internal/objects"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/degraded"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// A pricer converts the usage of one call into weighted tokens and money. It changes nothing.
type pricer struct {
	prices    *money.Prices // those in force when the request arrived
	policy    *policy.Policy
	route     *policy.Route
	isStrict  bool
	admission *admit.Request // has the models and the limits
	request   *llm.Request
}

// batchTier is the service tier of a batch, whatever its answer names.
const batchTier = "batch"

// weightsOf returns the weights of a model under l, and reports whether the policy has an entry for that model.
func (pr *pricer) weightsOf(l *verdict.Limit, model string) (usage.Weights, bool) {
	return pr.route.WeightsOf(pr.admission.LimitNamed(l.Name), model)
}

// reservedWeights returns the weights with which the call reserves for a model under l.
func (pr *pricer) reservedWeights(l *verdict.Limit, model string) (w usage.Weights) {
	if l.Unit == verdict.Money {
		w = pr.dearestPrices(model)
	} else {
		w, _ = pr.weightsOf(l, model)
	}
	if pr.isStrict {
		return pr.request.Dearest(w)
	}
	return w
}

// mostCost returns the cost of c under l with the dearest of the models to which l applies. isFree is true if all of these are free.
func (pr *pricer) mostCost(l *verdict.Limit, c *usage.Counts) (cost int64, isFree bool) {
	isFree = true
	for i, model := range pr.admission.Models {
		if l.Models&(1<<i) != 0 {
			w := pr.reservedWeights(l, model)
			cost, isFree = max(cost, w.Cost(c)), isFree && w == usage.Weights{}
		}
	}
	return cost, isFree
}

// makerOf returns the policy's name of the model that made p, a part of r. It also returns the index of the model in the request
// whose limits pay for p. An answer may name a model more exactly than the request did, for example with a date. If the answer
// names a model that the request did not, the limits of the main model pay.
func (pr *pricer) makerOf(r *llm.Result, p *llm.Part) (name string, index int) {
	models, reported := pr.admission.Models, p.Model
	if reported == "" && (len(models) > 1 || models[0] == "") {
		reported = r.Model
	}
	if reported == "" {
		return models[0], 0
	}
	name, index = pr.policy.ModelName(reported), -1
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
func (pr *pricer) tokenCost(l *verdict.Limit, r *llm.Result) int64 {
	if l.Unit == verdict.Money {
		return pr.moneyCost(l.Models, r)
	}
	var total usage.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		name, index := pr.makerOf(r, p)
		if l.Models&(1<<index) == 0 {
			continue
		}
		w, isNamed := pr.weightsOf(l, name)
		if named := pr.admission.Models[index]; !isNamed && name != named {
			w, _ = pr.weightsOf(l, named)
		}
		total.Add(&w, &p.Counts)
	}
	return total.Cost()
}

// priceOf returns the price of the first of the models that has one of its own, or else the default price. Without a default it
// returns the highest price, so that usage which could not be refused in advance is never free. It returns nil if there are no prices.
func (pr *pricer) priceOf(models ...string) *money.Price {
	var byDefault *money.Price
	for _, model := range models {
		price, isNamed := pr.prices.Of(model)
		if isNamed {
			return price
		}
		byDefault = price
	}
	return cmp.Or(byDefault, pr.prices.Highest())
}

// dearestPrices returns the prices at which the call reserves for a model.
func (pr *pricer) dearestPrices(model string) usage.Weights {
	price := pr.priceOf(model)
	if price == nil {
		return usage.Weights{}
	}
	if pr.request.IsBatch() {
		return price.Weights(0, batchTier)
	}
	return price.Dearest(pr.request.Prompt, pr.request.ServiceTier)
}

// actualPrices returns the prices of c, which was used in the given service tier. The usage of a batch is the sum of many prompts,
// so it does not select the prices of long prompts.
func (pr *pricer) actualPrices(price *money.Price, c *usage.Counts, serviceTier string) usage.Weights {
	switch {
	case price == nil:
		return usage.Weights{}
	case pr.request.IsBatch():
		return price.Weights(0, batchTier)
	}
	return price.Weights(c.InputTokens(), serviceTier)
}

// moneyCost returns the price of the parts of r that belong to the given models, as in verdict.Limit.Models. It rounds once.
func (pr *pricer) moneyCost(models uint32, r *llm.Result) int64 {
	var total usage.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		name, index := pr.makerOf(r, p)
		if models&(1<<index) == 0 {
			continue
		}
		names, asked := pr.policy, pr.admission.Models[index]
		price, tier := pr.priceOf(names.ModelName(p.Model), name, asked, names.ModelName(r.Model)), cmp.Or(r.ServiceTier, pr.request.ServiceTier)
		if r.Basis == llm.Pending { // dueMoney has to find the same amount, and knows only the model that was asked for
			price, tier = pr.priceOf(asked), ""
		}
		w := pr.actualPrices(price, &p.Counts, tier)
		if r.ServiceTier == "" && tier != "" { // the provider may have ignored the tier, so a client gets no discount by naming one
			if standard := pr.actualPrices(price, &p.Counts, ""); standard.Cost(&p.Counts) > w.Cost(&p.Counts) {
				w = standard
			}
		}
		total.Add(&w, &p.Counts)
	}
	return total.Cost()
}

// dueMoney returns the price of d's usage, and that of the estimate which it replaces.
func (pr *pricer) dueMoney(d *objects.Due, serviceTier string) (cost, paid int64) {
	now := pr.actualPrices(pr.priceOf(d.Model, pr.policy.ModelName(d.Maker)), &d.Charge, serviceTier)
	then := pr.actualPrices(pr.priceOf(d.Model), &d.Estimate, "")
	return now.Cost(&d.Charge), then.Cost(&d.Estimate)
}

// dueCost returns the cost of d's usage under l, and that of the estimate which it replaces.
func (pr *pricer) dueCost(l *verdict.Limit, d *objects.Due, maker, serviceTier string) (cost, paid int64) {
	if l.Unit == verdict.Money {
		return pr.dueMoney(d, serviceTier)
	}
	now, _ := pr.weightsOf(l, maker)
	then, _ := pr.weightsOf(l, d.Model)
	return now.Cost(&d.Charge), then.Cost(&d.Estimate)
}

// longestAnswer returns the tokens in the longest answer of the call's models, or 0 if that is unknown for one of them.
func (pr *pricer) longestAnswer() (most int64) {
	for _, model := range pr.admission.Models {
		price, _ := pr.prices.Of(model)
		if price == nil || price.MaxOutput == 0 {
			return 0
		}
		most = max(most, price.MaxOutput)
	}
	return most
}

// fitsWithLess reports whether a request exceeds the burst of l only because of the maximum output that the client has set.
func (pr *pricer) fitsWithLess(l *verdict.Limit) bool {
	if !l.Unit.IsUsage() || !l.ExceedsBurst() || !pr.request.Stated {
		return false
	}
	prompt, _ := pr.mostCost(l, &usage.Counts{usage.Input: pr.request.Prompt})
	return prompt < l.Request.Limit.Burst
}

// fittingMaximum returns the largest maximum of output tokens with which the denied call would fit into what its limits have left.
// It returns 0 if there is none that is worth asking for.
func (pr *pricer) fittingMaximum() int64 {
	const least, most = 16, 1 << 30
	v, answers := &pr.admission.Verdict, pr.request.Answers()
	if answers == 0 || answers > most {
		return 0
	}
	isTooMuch := func(tokens int) bool {
		c := pr.request.Estimate()
		c[usage.Output] = int64(tokens) * answers
		for i := range v.Applied {
			d, l := &v.Applied[i].Decision, &v.Limits[i]
			if !l.Unit.IsUsage() || d.Degraded || degraded.WasSkipped(d) {
				if !d.Allowed {
					return true
				}
			} else if cost, _ := pr.mostCost(l, &c); max(cost, 1) > d.Remaining {
				return true
			}
		}
		return false
	}
	if fits := int64(sort.Search(most, isTooMuch)) - 1; fits >= least && fits < pr.request.MaxOutput/answers {
		return fits
	}
	return 0
}
