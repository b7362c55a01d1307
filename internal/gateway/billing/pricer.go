package billing

import (
	"cmp"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/noriahq/noria/internal/admit"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/objects"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/policy"
	"github.com/noriahq/noria/internal/problem"
)

// A group is a model's name in the policy, which may cover several provider names. A part is one
// model's usage within a call. An objects.Due is the uncharged usage of background work, with the
// estimate that it replaces.

// A pricer converts one call's usage into weighted tokens and money, without side effects.
type pricer struct {
	prices    *money.Prices // as of the request's arrival
	policy    *policy.Policy
	route     *policy.Route
	isStrict  bool // reserve at the most expensive token kinds that may apply
	admission *admit.Request
	request   *llm.Request
	offers    []offer // replace request.Model, unless nil
}

// batchTier overrides the service tier in a batch's response.
const batchTier = "batch"

// weightsOf also reports whether the policy lists the model.
func (pr *pricer) weightsOf(l *verdict.Limit, model string) (money.Weights, bool) {
	return pr.route.WeightsOf(pr.admission.LimitNamed(l.Name), model)
}

func (pr *pricer) reservedWeights(l *verdict.Limit, model string) (w money.Weights) {
	if l.Unit == verdict.Money {
		w = pr.highestPrices(model)
	} else {
		w, _ = pr.weightsOf(l, model)
	}
	if pr.isStrict && !l.Scheduled {
		return pr.request.Dearest(w)
	}
	return w
}

// maxCost prices c for the most expensive model under l. isFree means that all are free.
func (pr *pricer) maxCost(l *verdict.Limit, c *money.Counts) (cost int64, isFree bool) {
	isFree = true
	for i, model := range pr.admission.Models {
		if l.Models&(1<<i) != 0 {
			w := pr.reservedWeights(l, model)
			cost, isFree = max(cost, w.Cost(c)), isFree && w == money.Weights{}
		}
	}
	return cost, isFree
}

// servingModel returns the policy name of the model that produced p, and the index of the requested
// model whose limits pay. Responses may add a suffix such as a date. The main model pays for
// unrequested ones.
func (pr *pricer) servingModel(r *llm.Result, p *llm.Part) (name string, index int) {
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

// tokenCost returns r's cost in l's unit. Unlisted models named only in the response use the main
// model's weights.
func (pr *pricer) tokenCost(l *verdict.Limit, r *llm.Result) int64 {
	if l.Unit == verdict.Money {
		return pr.moneyCost(l.Models, r)
	}
	var total money.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		name, index := pr.servingModel(r, p)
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

func (pr *pricer) lookup() priceLookup { return priceLookup{pr.prices, pr.policy} }

// requested yields the names that price the call's models in group.
func (pr *pricer) requested(group string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for model := range pr.lookup().requested(pr.request, group) {
			if model != pr.request.Model || pr.offers == nil {
				if !yield(model) {
					return
				}
				continue
			}
			for _, o := range pr.offers {
				if !yield(o.name) || o.responded != "" && !yield(o.responded) {
					return
				}
			}
		}
	}
}

// unpriced finds a requested model in group that has no price, under its own name or all its accounts' names.
func (pr *pricer) unpriced(group string) (_ string, found bool) {
	l := pr.lookup()
	isUnpriced := func(o offer) bool { return l.find(o.name, "") == nil }
	for model := range l.requested(pr.request, group) {
		hasOffers := model == pr.request.Model && pr.offers != nil && !slices.ContainsFunc(pr.offers, isUnpriced)
		if !hasOffers && l.find(model, "") == nil {
			return model, true
		}
	}
	return "", false
}

// unpricedTool finds a model in group whose entry lacks the price of a tool that it may use. kind is
// money.Searches or money.Images.
func (pr *pricer) unpricedTool(group string) (model string, kind money.Kind, found bool) {
	l, q := pr.lookup(), pr.request
	if !q.Tools.Searches && q.Tools.ImageModel == "" {
		return "", 0, false
	}
	has := func(p *money.Price, k money.Kind) bool { return p != nil && p.Has(k) }
	needsImages := q.Tools.ImageModel != "" && !has(l.directOrGroup(q.Tools.ImageModel), money.Images)
	for model := range l.requested(q, group) {
		if model != q.Model && !slices.Contains(q.Tools.Fallbacks, model) {
			continue // it belongs to a tool, such as an advisor
		}
		offers := []offer{{name: model}}
		if model == q.Model && pr.offers != nil {
			offers = pr.offers
		}
		for _, o := range offers {
			switch price := l.find(o.name, ""); {
			case q.Tools.Searches && !has(price, money.Searches):
				return model, money.Searches, true
			case needsImages && !has(price, money.Images):
				return model, money.Images, true
			}
		}
	}
	return "", 0, false
}

// nameToPrice returns an account's own name for the main model. If that has no entry, it returns the
// requested one, unless that would make the account free.
func (pr *pricer) nameToPrice(own string) string {
	l, requested := pr.lookup(), pr.request.Model
	if own == requested || l.directOrGroup(own) != nil {
		return own
	}
	if price := l.find(requested, ""); price != nil && price.Weights(0, "") != (money.Weights{}) {
		return requested
	}
	return own
}

// findMain is priceLookup.find for the name of an offer.
func (pr *pricer) findMain(name, responded string) *money.Price {
	if name == pr.request.Model {
		return pr.lookup().find(name, responded)
	}
	return pr.lookup().findOwn(name, responded)
}

// ownModel returns the serving account's own name that prices the main model, or "".
func (pr *pricer) ownModel() string {
	if len(pr.offers) == 0 || pr.offers[0].name == pr.request.Model {
		return ""
	}
	return pr.offers[0].name
}

// highestPrices returns the reservation prices for the call's models in group.
func (pr *pricer) highestPrices(group string) (most money.Weights) {
	q := pr.request
	for model := range pr.requested(group) {
		var w money.Weights
		switch price := pr.lookup().charged(model, ""); {
		case price == nil:
		case q.IsBatch():
			w = price.Weights(0, batchTier)
		default:
			w = price.MaxWeightsIn(q.Prompt, money.Mode{Tier: q.ServiceTier, Speed: q.Speed, Region: q.Region})
		}
		for k := range w {
			most[k] = max(most[k], w[k])
		}
	}
	return q.WithAudioSeconds(most)
}

// billed returns the prices and billable part of c. A batch sums many prompts, so long-prompt
// prices do not apply.
func (pr *pricer) billed(price *money.Price, c money.Counts, mode money.Mode) (money.Weights, money.Counts) {
	switch {
	case price == nil:
		return money.Weights{}, c
	case pr.request.IsBatch():
		return price.WeightsIn(0, money.Mode{Tier: batchTier, Region: mode.Region}), c
	case price.SearchesPerPrompt:
		c[money.Searches] = min(c[money.Searches], 1)
	}
	return price.WeightsIn(c.InputTokens(), mode), c
}

// recordedModel returns the name for recording and pricing background work. That is the group,
// unless its price differs.
func (pr *pricer) recordedModel(r *llm.Result) string {
	l, group := pr.lookup(), pr.admission.Models[0]
	model := l.firstRequested(pr.request, group)
	if model == "" && pr.request.MakesVideo() { // a remix has the model of its source
		model = r.Model
	}
	if l.charged(model, "") == l.charged(group, "") {
		return group
	}
	return model
}

// priceOfPart takes index from servingModel. The price is nil without a matching entry or default.
func (pr *pricer) priceOfPart(r *llm.Result, p *llm.Part, index int) (*money.Price, money.Mode) {
	l, q := pr.lookup(), pr.request
	if r.Basis == llm.Pending || r.Work != nil && r.Basis != llm.Reported && q.Model != "" { // must match dueMoney
		return l.find(cmp.Or(pr.ownModel(), pr.recordedModel(r)), ""), money.Mode{}
	}
	mode := money.Mode{Tier: cmp.Or(r.ServiceTier, q.ServiceTier), Speed: cmp.Or(r.Speed, q.Speed), Region: cmp.Or(r.Region, q.Region)}
	requested := l.firstRequested(q, pr.admission.Models[index])
	switch {
	case p.Model == "":
	case index > 0 || l.direct(p.Model) != nil:
		return l.find(requested, p.Model), mode
	case pr.policy.ModelName(p.Model) != pr.admission.Models[0] && l.directOrGroup(p.Model) != nil:
		return l.directOrGroup(p.Model), mode
	}
	if requested == q.Model && len(pr.offers) > 0 {
		return pr.findMain(pr.offers[0].name, cmp.Or(r.Model, pr.offers[0].responded)), mode
	}
	return l.find(requested, r.Model), mode
}

// moneyCost prices the parts selected by the bitmask models (see verdict.Limit.Models), rounding once.
func (pr *pricer) moneyCost(models uint32, r *llm.Result) int64 {
	var total money.Total
	for i := range r.Parts {
		p := &r.Parts[i]
		_, index := pr.servingModel(r, p)
		if models&(1<<index) == 0 {
			continue
		}
		price, mode := pr.priceOfPart(r, p, index)
		price = cmp.Or(price, pr.prices.Highest())
		w, c := pr.billed(price, p.Counts, mode)
		if r.ServiceTier == "" && mode.Tier != "" { // no discount for a tier that the provider did not confirm
			mode.Tier = ""
			if standard, _ := pr.billed(price, c, mode); standard.Cost(&c) > w.Cost(&c) {
				w = standard
			}
		}
		if r.Basis != llm.Reported {
			w = pr.request.WithAudioSeconds(w)
		}
		total.Add(&w, &c)
	}
	return total.Cost()
}

// missingPriceWarning describes, once, a price that p needs and its model lacks. Otherwise it returns "".
func (pr *pricer) missingPriceWarning(r *llm.Result, p *llm.Part) string {
	_, index := pr.servingModel(r, p)
	price, mode := pr.priceOfPart(r, p, index)
	if price == nil || r.Basis == llm.Pending && !pr.request.MakesVideo() {
		return ""
	}
	w, c := pr.billed(price, p.Counts, mode)
	if r.Basis != llm.Reported && w[money.Seconds] == 0 && !pr.request.MakesVideo() {
		c[money.Seconds] = 0 // they are priced as tokens
	}
	if gap := price.NewGap(&c, pr.request.ServiceTier, r.ServiceTier); gap != "" {
		return gap
	}
	return price.NewModeGap(money.Mode{Tier: mode.Tier, Speed: r.Speed, Region: r.Region})
}

// dueMoney prices d's usage and the estimate it replaces.
func (pr *pricer) dueMoney(d *objects.Due, serviceTier string) (cost, paid int64) {
	l := pr.lookup()
	price := l.charged(d.Model, d.ServedModel)
	if d.OwnModel != "" {
		price = cmp.Or(l.findOwn(d.OwnModel, d.ServedModel), l.prices.Highest())
	}
	now, charge := pr.billed(price, d.Charge, money.Mode{Tier: serviceTier, Region: d.Region})
	then, estimate := pr.billed(l.charged(cmp.Or(d.OwnModel, d.Model), ""), d.Estimate, money.Mode{})
	return now.Cost(&charge), then.Cost(&estimate)
}

// dueCost is like dueMoney, in l's unit.
func (pr *pricer) dueCost(l *verdict.Limit, d *objects.Due, servedModel, serviceTier string) (cost, paid int64) {
	if l.Unit == verdict.Money {
		return pr.dueMoney(d, serviceTier)
	}
	now, _ := pr.weightsOf(l, servedModel)
	then, _ := pr.weightsOf(l, pr.policy.ModelName(d.Model))
	return now.Cost(&d.Charge), then.Cost(&d.Estimate)
}

// modelMaxOutput returns the largest output limit of the call's models, or 0 if any is unknown.
func (pr *pricer) modelMaxOutput() (most int64) {
	if pr.prices == nil {
		return 0
	}
	for _, group := range pr.admission.Models {
		for model := range pr.requested(group) {
			price := pr.lookup().find(model, "")
			if price == nil || price.MaxOutput == 0 {
				return 0
			}
			most = max(most, price.MaxOutput)
		}
	}
	return most
}

// fitsWithLess reports whether only the client's max_tokens makes the request exceed l's burst.
func (pr *pricer) fitsWithLess(l *verdict.Limit) bool {
	if !l.Unit.IsUsage() || !l.ExceedsBurst() || !pr.request.Stated {
		return false
	}
	prompt, _ := pr.maxCost(l, &money.Counts{money.Input: pr.request.Prompt})
	return prompt < l.Request.Limit.Burst
}

// fittingMaxTokens returns the largest max_tokens with which the denied call would fit, or 0 if
// none is useful.
func (pr *pricer) fittingMaxTokens() int64 {
	const least, most = 16, 1 << 30
	v, choices := &pr.admission.Verdict, pr.request.Answers()
	if choices == 0 || choices > most {
		return 0
	}
	isTooMuch := func(tokens int) bool {
		c := pr.request.Estimate()
		c[money.Output] = int64(tokens) * choices
		for i := range v.Applied {
			d, l := &v.Applied[i].Decision, &v.Limits[i]
			if !l.Unit.IsUsage() || d.Degraded || problem.WasSkipped(d) {
				if !d.Allowed {
					return true
				}
			} else if cost, _ := pr.maxCost(l, &c); max(cost, 1) > d.Remaining {
				return true
			}
		}
		return false
	}
	if fits := int64(sort.Search(most, isTooMuch)) - 1; fits >= least && fits < pr.request.MaxOutput/choices {
		return fits
	}
	return 0
}
