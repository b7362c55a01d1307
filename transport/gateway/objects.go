package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/bucket/limit"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/objects"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// errUnknownFile is logged for a batch whose estimate is not known.
var errUnknownFile = errors.New("a file of the batch did not pass the gateway, so the batch is charged only when its usage does")

// maxObjectCells is the number of buckets that the objects of one caller may add in 15 days.
const maxObjectCells = 1_000_000

// A booking is what an exchange has done about objects that outlive their calls.
type booking struct {
	isDone  bool
	instead []llm.Part // the parts to charge in place of the result's, or nil

	charged, replaced usage.Counts // usage of objects that the exchange has charged, and the estimates that it replaces
	money             int64        // what that has added to the first limit of money
}

// book records the objects in r, and charges those that the call has only read. It replaces r's parts if an earlier call has paid
// for some of them. A later call with the final result records nothing more.
func (x *exchange) book(ctx context.Context, r *llm.Result) {
	b := &x.booking
	if ctx = context.WithoutCancel(ctx); !b.isDone {
		switch {
		case !x.rules.countsTokens:
		case r.File != "" || x.call.Batch == llm.UploadsPart:
			b.isDone = true
			x.noteError(x.saveFile(ctx, r.File))
		case !x.site.countsTokens:
		case x.chargeSightings(ctx, r):
			b.isDone, b.instead = true, []llm.Part{}
		case r.Work != nil:
			b.isDone = true
			due, err := x.gateway.objects.Start(ctx, x.owner(ctx), x.model(), keysOf(x.payingLimits()), r)
			if x.noteError(err); due.Charge != r.Counts() {
				b.instead = []llm.Part{{Counts: due.Charge}}
			}
			due.Charge = usage.Counts{} // the reservations are settled with it
			x.chargeDue(ctx, &due, r.ServiceTier)
		case len(r.Sightings) > 0: // the call has started work after all
			b.isDone = true
		}
	}
	if b.instead != nil {
		r.Parts = b.instead
	}
}

// noteError logs and counts err, an error of the book of objects, unless it is nil.
func (x *exchange) noteError(err error) {
	if err != nil {
		x.gateway.warn.Log("the usage of an object may be missed", err.Error(), "route", x.site.route.Name)
		x.gateway.tokens.addUnreported(x.site.route.Name, x.request.Attributes.Path, unrecorded)
	}
}

// owner returns the owner of the objects of x. Callers without an identity are told apart as their limits of tokens do it, or
// else by their addresses.
func (x *exchange) owner(ctx context.Context) objects.Owner {
	o := objects.Owner{Route: x.site.route.Name}
	if c := x.caller(); c != nil && c.ID != "" && !c.Anonymous {
		o.Caller = fmt.Sprintf("id %t %s", c.Namesake, c.ID)
		return o
	}
	o.Caller = cmp.Or(strings.Join(keysOf(x.tokenLimits(ctx, "")), "\n"), x.request.Attributes.ClientIP.String())
	return o
}

// keysOf returns the keys of the buckets of limits.
func keysOf(limits []verdict.Limit) (keys []string) {
	for i := range limits {
		keys = append(keys, limits[i].Request.Key)
	}
	return keys
}

// payingLimits returns the limits of tokens and money to which the call's main model is charged.
func (x *exchange) payingLimits() []verdict.Limit {
	return slices.DeleteFunc(slices.Concat(x.verdict().Limits, x.unreserved), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Models&1 == 0
	})
}

// tokenLimits returns the limits of tokens and money that apply if the caller of x starts work with a model.
func (x *exchange) tokenLimits(ctx context.Context, model string) []verdict.Limit {
	return slices.DeleteFunc(x.request.LimitsOfCall(ctx, model), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Request.Limit.Window == bucket.DenyAll
	})
}

// chargeSightings charges the usage in r's sightings that has not been charged yet. It reports whether the request has only read them.
func (x *exchange) chargeSightings(ctx context.Context, r *llm.Result) (isRead bool) {
	if len(r.Sightings) == 0 {
		return false
	}
	ctx = context.WithoutCancel(ctx)
	dues, isRead, err := x.gateway.objects.Read(ctx, x.owner(ctx), x.request.Attributes.Path, r)
	x.noteError(err)
	for i := range dues {
		x.chargeDue(ctx, &dues[i], r.ServiceTier)
	}
	return isRead
}

// chargeDue charges d to the limits of its model, less the estimate that it replaces.
func (x *exchange) chargeDue(ctx context.Context, d *objects.Due, serviceTier string) {
	if d.Charge == (usage.Counts{}) && d.Estimate == (usage.Counts{}) {
		return
	}
	maker := cmp.Or(d.Model, x.rules.Policy.ModelName(d.Maker))
	limits := x.tokenLimits(ctx, d.Model)
	havePaid, isUnsure := make([]bool, len(limits)), false
	if d.Estimate != (usage.Counts{}) {
		var err error
		havePaid, err = x.gateway.objects.HavePaid(ctx, d, keysOf(limits))
		isUnsure = err != nil
		x.noteError(err)
	}
	isBooked := false
	for i := range limits {
		l, most := &limits[i], maxCostOf(limits, limits[i].Unit)
		whole, paid := x.dueCost(l, d, maker, serviceTier)
		whole, paid = min(whole, most), min(paid, most)
		cost := whole
		switch {
		case havePaid[i] && cost < paid:
			cost = -min(paid-cost, stillOwed(l.Request.Limit, paid, d.Since))
		case havePaid[i] || isUnsure:
			cost = max(cost-paid, 0)
		}
		x.correctCharge(ctx, l.Request, cost)
		if l.Unit == verdict.Money && !isBooked {
			x.booking.money, isBooked = x.booking.money+cost, true
			x.gateway.tokens.addMoney(x.site.route.Name, maker, x.tier(), whole)
		}
	}
	x.booking.charged.Add(&d.Charge)
	x.booking.replaced.Add(&d.Estimate)
	beyond := objects.Growth(&d.Estimate, &d.Charge) // the counters of tokens have the estimate already
	x.gateway.tokens.addUsage(x.site.route.Name, maker, x.tier(), "", &beyond, &d.Charge, false)
}

// dueCost returns the cost of d's usage under l, and that of the estimate which it replaces.
func (x *exchange) dueCost(l *verdict.Limit, d *objects.Due, maker, serviceTier string) (cost, paid int64) {
	if l.Unit == verdict.Money {
		return x.dueMoney(d, serviceTier)
	}
	now, _ := x.weightsOf(l, maker)
	then, _ := x.weightsOf(l, d.Model)
	return now.Cost(&d.Charge), then.Cost(&d.Estimate)
}

// stillOwed returns the part of a charge at the time since that l has not refilled yet. Only that part may be given back, or a
// caller could move tokens from one period to the next.
func stillOwed(l bucket.Limit, charge int64, since time.Time) int64 {
	plan, err := limit.NewPlan(l, since)
	if err != nil {
		return 0 // cannot happen: the limit comes from a policy
	}
	var empty, b limit.Bucket
	empty.Charge(0, plan, l.Burst+charge)
	b.Charge(0, plan, max(plan.Tokens(empty.Owed(0, plan))-l.Burst, 0)) // a bucket drops the part of a charge beyond its largest debt
	return plan.Tokens(b.Owed(limit.Instant(max(time.Since(since), 0)), plan))
}

// prepareBatch changes the call if it has a role in a batch. An upload costs nothing, and each run costs the estimate of its files.
func (x *exchange) prepareBatch(ctx context.Context) {
	switch c := &x.call; c.Batch {
	case llm.UploadsFile, llm.UploadsPart:
		c.Endpoint = llm.Other
	case llm.RunsFiles:
		if !x.rules.countsTokens {
			return
		}
		files, err := x.gateway.objects.Files(ctx, c.Files)
		if err == nil && len(files) < len(c.Files) && x.site.countsTokens {
			err = errUnknownFile
		}
		if x.noteError(err); len(files) > 0 {
			c.Prompt = 0
		}
		sum := c.Estimate()
		for i := range files {
			sum.Add(&files[i].Estimate)
			if model := files[i].Model; c.Model == "" {
				c.Model = model
			} else if model != "" && !slices.Contains(c.Models, model) && len(c.Models) < llm.MaxModels-1 {
				c.Models = append(c.Models, model)
			}
		}
		c.Prompt, c.MaxOutput = sum[usage.Input], sum[usage.Output]
	case llm.NoBatch, llm.JoinsParts:
	}
}

// saveFile records the estimate of the file that the call has made or added to. id is that of a new file, or "" for a part.
func (x *exchange) saveFile(ctx context.Context, id string) error {
	book, f := x.gateway.objects, objects.File{Model: x.call.Model, Estimate: x.call.Estimate()}
	switch x.call.Batch {
	case llm.UploadsPart:
		return book.AddFile(ctx, x.owner(ctx), x.call.Files[0], &f, true)
	case llm.JoinsParts:
		parts, err := book.Files(ctx, x.call.Files)
		if len(parts) == 0 {
			return err // the upload has no requests
		}
		f = parts[0]
	default:
	}
	return book.AddFile(ctx, x.owner(ctx), id, &f, false)
}
