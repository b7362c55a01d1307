package billing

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
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// errUnknownFile is logged for a batch whose estimate is not known.
var errUnknownFile = errors.New("a batch file bypassed the gateway; the batch is charged only when its usage is fetched through it")

// maxObjectCells is the number of buckets that the objects of one caller may add in 15 days.
const maxObjectCells = 1_000_000

// objectCharges are what a call has done about objects that outlive their calls.
type objectCharges struct {
	isDone  bool
	instead []llm.Part // the parts to charge in place of the result's, or nil

	charged, replaced usage.Counts // usage of objects that the call has charged, and the estimates that it replaces
	money             int64        // what that has added to the first limit of money
}

// book records the objects in r, and charges those that the call has only read. It replaces r's parts if an earlier call has paid
// for some of them. A later call with the final result records nothing more.
func (mc *modelCall) book(ctx context.Context, r *llm.Result) {
	b := &mc.objectCharges
	ctx = context.WithoutCancel(ctx)
	if !b.isDone {
		switch {
		case !mc.rules.countsTokens:
		case r.File != "" || mc.request.Batch == llm.UploadsPart:
			b.isDone = true
			mc.noteError(mc.saveFile(ctx, r.File))
		case !mc.route.countsTokens:
		case mc.chargeSightings(ctx, r):
			b.isDone, b.instead = true, []llm.Part{}
		case r.Work != nil:
			b.isDone = true
			due, err := mc.plugin.objects.Start(ctx, mc.owner(ctx), mc.pricer.recordedModel(r), keysOf(mc.payingLimits()), r)
			mc.noteError(err)
			if due.Charge != r.Counts() {
				b.instead = []llm.Part{{Counts: due.Charge}}
			}
			due.Charge = usage.Counts{} // the reservations are settled with it
			mc.chargeDue(ctx, &due, r.ServiceTier)
		case len(r.Sightings) > 0: // the call has started work after all
			b.isDone = true
		}
	}
	if b.instead != nil {
		r.Parts = b.instead
	}
}

// noteError logs and counts err, an error of the book of objects, unless it is nil.
func (mc *modelCall) noteError(err error) {
	if err != nil {
		mc.plugin.services.Warn.Log("usage of a stored object may go uncharged", err.Error(), "route", mc.shared.Route.Name)
		mc.plugin.Tallies.addUnreported(mc.shared.Route.Name, mc.shared.Admission.Attributes.Path, unrecorded)
	}
}

// owner returns the owner of the objects of mc. Callers without an identity are told apart as their limits of tokens do it, or
// else by their addresses.
func (mc *modelCall) owner(ctx context.Context) objects.Owner {
	o := objects.Owner{Route: mc.shared.Route.Name}
	if c := mc.shared.Caller(); c != nil && c.ID != "" && !c.Anonymous {
		o.Caller = fmt.Sprintf("id %t %s", c.Namesake, c.ID)
		return o
	}
	o.Caller = cmp.Or(strings.Join(keysOf(mc.tokenLimits(ctx, "")), "\n"), mc.shared.Admission.Attributes.ClientIP.String())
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
func (mc *modelCall) payingLimits() []verdict.Limit {
	return slices.DeleteFunc(slices.Concat(mc.shared.Verdict().Limits, mc.unreserved), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Models&1 == 0
	})
}

// tokenLimits returns the limits of tokens and money that apply if the caller of mc starts work with a model.
func (mc *modelCall) tokenLimits(ctx context.Context, model string) []verdict.Limit {
	return slices.DeleteFunc(mc.shared.Admission.LimitsOfCall(ctx, model), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Request.Limit.Window == bucket.DenyAll
	})
}

// chargeSightings charges the usage in r's sightings that has not been charged yet. It reports whether the request has only read them.
func (mc *modelCall) chargeSightings(ctx context.Context, r *llm.Result) (isRead bool) {
	if len(r.Sightings) == 0 {
		return false
	}
	ctx = context.WithoutCancel(ctx)
	dues, isRead, err := mc.plugin.objects.Read(ctx, mc.owner(ctx), mc.shared.Admission.Attributes.Path, r)
	mc.noteError(err)
	for i := range dues {
		mc.chargeDue(ctx, &dues[i], r.ServiceTier)
	}
	return isRead
}

// chargeDue charges d to the limits of its model, less the estimate that it replaces.
func (mc *modelCall) chargeDue(ctx context.Context, d *objects.Due, serviceTier string) {
	if d.Charge == (usage.Counts{}) && d.Estimate == (usage.Counts{}) {
		return
	}
	maker := mc.rules.policy.ModelName(cmp.Or(d.Model, d.Maker))
	limits := mc.tokenLimits(ctx, mc.rules.policy.ModelName(d.Model))
	havePaid, isUnsure := make([]bool, len(limits)), false
	if d.Estimate != (usage.Counts{}) {
		var err error
		havePaid, err = mc.plugin.objects.HavePaid(ctx, d, keysOf(limits))
		isUnsure = err != nil
		mc.noteError(err)
	}
	isBooked := false
	for i := range limits {
		l, most := &limits[i], plugin.MaxCostOf(limits, limits[i].Unit)
		whole, paid := mc.pricer.dueCost(l, d, maker, serviceTier)
		whole, paid = min(whole, most), min(paid, most)
		cost := whole
		switch {
		case havePaid[i] && cost < paid:
			cost = -min(paid-cost, stillOwed(l.Request.Limit, paid, d.Since))
		case havePaid[i] || isUnsure:
			cost = max(cost-paid, 0)
		}
		mc.shared.Reservations.Correct(ctx, l.Request, cost)
		if l.Unit == verdict.Money && !isBooked {
			mc.objectCharges.money, isBooked = mc.objectCharges.money+cost, true
			mc.plugin.Tallies.addMoney(mc.shared.Route.Name, maker, mc.tier(), whole)
		}
	}
	mc.objectCharges.charged.Add(&d.Charge)
	mc.objectCharges.replaced.Add(&d.Estimate)
	beyond := objects.Growth(&d.Estimate, &d.Charge) // the counters of tokens have the estimate already
	mc.plugin.Tallies.addUsage(mc.shared.Route.Name, maker, mc.tier(), "", &beyond, &d.Charge, false)
}

// stillOwed returns the part of a charge at the time since that l has not refilled yet. Only that part may be given back, or a
// caller could move tokens from one period to the next.
func stillOwed(l bucket.Limit, charge int64, since time.Time) int64 {
	if l.Window == bucket.Sliding && time.Since(since) >= l.Per {
		return 0
	}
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
func (mc *modelCall) prepareBatch(ctx context.Context) {
	switch c := &mc.request; c.Batch {
	case llm.UploadsFile, llm.UploadsPart:
		c.Endpoint = llm.Other
	case llm.RunsFiles:
		if !mc.rules.countsTokens {
			return
		}
		files, err := mc.plugin.objects.Files(ctx, c.Files)
		if err == nil && len(files) < len(c.Files) && mc.route.countsTokens {
			err = errUnknownFile
		}
		mc.noteError(err)
		if len(files) > 0 {
			c.Prompt = 0
		}
		sum := c.Estimate()
		for i := range files {
			sum.Add(&files[i].Estimate)
			model := files[i].Model
			if c.Model == "" {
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
func (mc *modelCall) saveFile(ctx context.Context, id string) error {
	book, f := mc.plugin.objects, objects.File{Model: mc.request.Model, Estimate: mc.request.Estimate()}
	switch mc.request.Batch {
	case llm.UploadsPart:
		return book.AddFile(ctx, mc.owner(ctx), mc.request.Files[0], &f, true)
	case llm.JoinsParts:
		parts, err := book.Files(ctx, mc.request.Files)
		if len(parts) == 0 {
			return err // the upload has no requests
		}
		f = parts[0]
	default:
	}
	return book.AddFile(ctx, mc.owner(ctx), id, &f, false)
}
