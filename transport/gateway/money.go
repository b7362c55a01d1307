package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/objects"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// batchTier is the service tier of a batch, whatever its answer names.
const batchTier = "batch"

// priceOf returns the price of the first of the models that has one of its own, or else the default price. Without a default it
// returns the highest price, so that usage which could not be refused in advance is never free. It returns nil if there are no prices.
func (x *exchange) priceOf(models ...string) *money.Price {
	var byDefault *money.Price
	for _, model := range models {
		price, isNamed := x.prices.Of(model)
		if isNamed {
			return price
		}
		byDefault = price
	}
	return cmp.Or(byDefault, x.prices.Highest())
}

// dearestPrices returns the prices at which the call reserves for a model.
func (x *exchange) dearestPrices(model string) usage.Weights {
	price := x.priceOf(model)
	if price == nil {
		return usage.Weights{}
	}
	if x.call.IsBatch() {
		return price.Weights(0, batchTier)
	}
	return price.Dearest(x.call.Prompt, x.call.ServiceTier)
}

// actualPrices returns the prices of c, which was used in the given service tier. The usage of a batch is the sum of many prompts,
// so it does not select the prices of long prompts.
func (x *exchange) actualPrices(price *money.Price, c *usage.Counts, serviceTier string) usage.Weights {
	switch {
	case price == nil:
		return usage.Weights{}
	case x.call.IsBatch():
		return price.Weights(0, batchTier)
	}
	return price.Weights(c.InputTokens(), serviceTier)
}

// moneyCost returns the price of the parts of r that belong to the given models, as in verdict.Limit.Models. It rounds once.
func (x *exchange) moneyCost(models uint32, r *llm.Result) int64 {
	var total usage.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		name, index := x.makerOf(r, p)
		if models&(1<<index) == 0 {
			continue
		}
		policy, asked := x.rules.Policy, x.request.Models[index]
		price, tier := x.priceOf(policy.ModelName(p.Model), name, asked, policy.ModelName(r.Model)), cmp.Or(r.ServiceTier, x.call.ServiceTier)
		if r.Basis == llm.Pending { // dueMoney has to find the same amount, and knows only the model that was asked for
			price, tier = x.priceOf(asked), ""
		}
		w := x.actualPrices(price, &p.Counts, tier)
		if r.ServiceTier == "" && tier != "" { // the provider may have ignored the tier, so a client gets no discount by naming one
			if standard := x.actualPrices(price, &p.Counts, ""); standard.Cost(&p.Counts) > w.Cost(&p.Counts) {
				w = standard
			}
		}
		total.Add(&w, &p.Counts)
	}
	return total.Cost()
}

// warnOfPriceGap logs a warning if the price of a model lacks something that c, a part of r, needed.
func (x *exchange) warnOfPriceGap(model string, c *usage.Counts, r *llm.Result) {
	if !x.site.countsMoney || r.Basis == llm.Pending {
		return
	}
	if price, _ := x.prices.Of(model); price != nil {
		if gap := price.NewGap(c, x.call.ServiceTier, r.ServiceTier); gap != "" {
			x.rules.logger.Warn("prices are incomplete", "model", clipText(model), "service_tier", clipText(r.ServiceTier), "what", gap)
		}
	}
}

// dueMoney returns the price of d's usage, and that of the estimate which it replaces.
func (x *exchange) dueMoney(d *objects.Due, serviceTier string) (cost, paid int64) {
	now := x.actualPrices(x.priceOf(d.Model, x.rules.Policy.ModelName(d.Maker)), &d.Charge, serviceTier)
	then := x.actualPrices(x.priceOf(d.Model), &d.Estimate, "")
	return now.Cost(&d.Charge), then.Cost(&d.Estimate)
}

// refuseUnpriced refuses r if a limit of money applies to a model that has no price. It reports whether it refused r. A call to an
// unknown path may name no model, because most such calls run none.
func (x *exchange) refuseUnpriced(w http.ResponseWriter, r *http.Request) bool {
	if !x.site.countsMoney || x.call.Endpoint == llm.Other {
		return false
	}
	for i, model := range x.request.Models {
		if price, _ := x.prices.Of(model); price != nil || model == "" && x.call.Endpoint == llm.Unknown {
			continue
		}
		limits := x.verdict().Limits
		by := slices.IndexFunc(limits, func(l verdict.Limit) bool { return l.Unit == verdict.Money && !l.Shadow && l.Models&(1<<i) != 0 })
		if by >= 0 {
			f := noPrice(model, limits[by].Name)
			x.deniedBy = limits[by].Name
			x.verdict().Record(f.Problem, by)
			x.refuse(w, r, f)
			return true
		}
	}
	return false
}

// noPrice returns the refusal of a call whose model has no price, and to which the named limit of money applies.
func noPrice(model, limit string) refusal {
	detail := fmt.Sprintf("Budget %q requires a price for model %q, and the gateway has none. Use "+
		"another model, or ask the gateway operator to add it to the price file", limit, model)
	if model == "" {
		detail = fmt.Sprintf("Budget %q requires a model to price the request. Specify one, or ask the gateway operator to set a default price", limit)
	}
	f := newRefusal("no-price", http.StatusBadRequest, "Unknown model price", detail)
	f.param = "model"
	return f
}

// spending returns the money that x, which has ended, adds to its budgets. It is negative if the usage of an object replaces a
// higher estimate. isKnown is false if x has no cost in money.
func (x *exchange) spending() (amount int64, isKnown bool) {
	if !x.site.countsMoney || !x.outcome.metered && x.booking.money == 0 {
		return 0, false
	}
	isMoney := func(l verdict.Limit) bool { return l.Unit == verdict.Money }
	if price, _ := x.prices.Of(x.model()); price == nil && !slices.ContainsFunc(x.verdict().Limits, isMoney) && !slices.ContainsFunc(x.unreserved, isMoney) {
		return x.booking.money, x.booking.money != 0
	}
	const allModels = 1<<llm.MaxModels - 1
	amount = min(x.moneyCost(allModels, &x.outcome.result), x.maxCost(verdict.Money)) + x.booking.money
	return amount, amount != 0 || x.call.Endpoint != llm.Other
}

// reservedMoney returns the largest of x's reservations of money, or 0.
func (x *exchange) reservedMoney() (amount int64) {
	for _, a := range x.reservations {
		if a.Unit == verdict.Money {
			amount = max(amount, a.Request.Cost)
		}
	}
	return amount
}
