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
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/objects"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/money"
)

// Background work is charged an estimate when it starts. Its actual usage appears later, when the
// caller polls the provider's object. An objects.Due is the usage not charged yet, with the
// estimate that it replaces.

var errUnknownFile = errors.New("a batch file bypassed the gateway; the batch is charged only when its usage is fetched through it")

// maxObjectCells limits the buckets that one caller's objects may add in 15 days.
const maxObjectCells = 1_000_000

// objectCharges tracks a call's charges for provider-side objects that outlive calls, such as
// batches and sessions.
type objectCharges struct {
	isDone        bool
	overrideParts []llm.Part // charged instead of the result's, or nil

	charged, replaced money.Counts // object usage, and the estimates it replaces
	money             int64        // net charge to the first budget
}

// recordObjects records the objects in r, once, and charges those that were only read. It replaces
// r's parts if an earlier call paid for some.
func (mc *modelCall) recordObjects(ctx context.Context, r *llm.Result) {
	b := &mc.objectCharges
	ctx = context.WithoutCancel(ctx)
	if !b.isDone {
		switch {
		case !mc.rules.countsTokens:
		case r.File != "" || mc.request.Batch == llm.UploadsPart:
			b.isDone = true
			mc.reportObjectError(mc.saveFile(ctx, r.File))
		case !mc.route.countsTokens:
		case mc.chargeSightings(ctx, r):
			b.isDone, b.overrideParts = true, []llm.Part{}
		case r.Work != nil:
			b.isDone = true
			due, err := mc.plugin.objects.Start(ctx, mc.owner(ctx), mc.pricer.recordedModel(r), mc.pricer.ownModel(), keysOf(mc.payingLimits()), r)
			mc.reportObjectError(err)
			if due.Charge != r.Counts() {
				b.overrideParts = []llm.Part{{Counts: due.Charge}}
			}
			due.Charge = money.Counts{} // settled through the reservations
			mc.chargeDue(ctx, &due, r.ServiceTier)
		case len(r.Sightings) > 0: // the call started work after all
			b.isDone = true
		}
	}
	if b.overrideParts != nil {
		r.Parts = b.overrideParts
	}
}

func (mc *modelCall) reportObjectError(err error) {
	if err != nil {
		mc.plugin.services.Warn.Log("usage of a stored object may go uncharged", err.Error(), "route", mc.shared.Route.Name)
		mc.plugin.Counters.addUnreported(mc.shared.Route.Name, mc.shared.Admission.Attributes.Path, unrecorded)
	}
}

// owner identifies anonymous callers by their token limit keys, or else by address. Namesake marks
// a token or proxy identity whose ID an API key also has.
func (mc *modelCall) owner(ctx context.Context) objects.Owner {
	o := objects.Owner{Route: mc.shared.Route.Name}
	if c := mc.shared.Caller(); c != nil && c.ID != "" && !c.Anonymous {
		o.Caller = fmt.Sprintf("id %t %s", c.Namesake, c.ID)
		return o
	}
	o.Caller = cmp.Or(strings.Join(keysOf(mc.tokenLimits(ctx, "")), "\n"), mc.shared.Admission.Attributes.ClientIP.String())
	return o
}

func keysOf(limits []verdict.Limit) (keys []string) {
	for i := range limits {
		keys = append(keys, limits[i].Request.Key)
	}
	return keys
}

// payingLimits returns the main model's token and money limits.
func (mc *modelCall) payingLimits() []verdict.Limit {
	return slices.DeleteFunc(slices.Concat(mc.shared.Verdict().Limits, mc.unreserved), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Models&1 == 0
	})
}

// tokenLimits returns the caller's token and money limits for model.
func (mc *modelCall) tokenLimits(ctx context.Context, model string) []verdict.Limit {
	return slices.DeleteFunc(mc.shared.Admission.LimitsOfCall(ctx, model), func(l verdict.Limit) bool {
		return !l.Unit.IsUsage() || l.Request.Limit.Window == bucket.DenyAll
	})
}

// chargeSightings charges new usage in r's sightings (usage reports of stored objects). It reports
// whether the request was read-only.
func (mc *modelCall) chargeSightings(ctx context.Context, r *llm.Result) (isRead bool) {
	if len(r.Sightings) == 0 {
		return false
	}
	ctx = context.WithoutCancel(ctx)
	dues, isRead, err := mc.plugin.objects.Read(ctx, mc.owner(ctx), mc.shared.Admission.Attributes.Path, r)
	mc.reportObjectError(err)
	for i := range dues {
		mc.chargeDue(ctx, &dues[i], r.ServiceTier)
	}
	return isRead
}

// chargeDue charges d, minus the estimate it replaces, to its model's limits.
func (mc *modelCall) chargeDue(ctx context.Context, d *objects.Due, serviceTier string) {
	if d.Charge == (money.Counts{}) && d.Estimate == (money.Counts{}) {
		return
	}
	servedModel := mc.rules.policy.ModelName(cmp.Or(d.Model, d.ServedModel))
	limits := mc.tokenLimits(ctx, mc.rules.policy.ModelName(d.Model))
	havePaid, isUnknown := make([]bool, len(limits)), false
	if d.Estimate != (money.Counts{}) {
		var err error
		havePaid, err = mc.plugin.objects.HavePaid(ctx, d, keysOf(limits))
		isUnknown = err != nil
		mc.reportObjectError(err)
	}
	isBooked := false
	for i := range limits {
		l, most := &limits[i], plugin.MaxCostOf(limits, limits[i].Unit)
		whole, paid := mc.pricer.dueCost(l, d, servedModel, serviceTier)
		whole, paid = min(whole, most), min(paid, most)
		cost := whole
		switch {
		case havePaid[i] && cost < paid:
			cost = -min(paid-cost, refundable(l.Request.Limit, paid, d.Since))
		case havePaid[i] || isUnknown:
			cost = max(cost-paid, 0)
		}
		mc.shared.Reservations.Correct(ctx, l.Request, cost)
		if l.Unit == verdict.Money && !isBooked {
			mc.objectCharges.money, isBooked = mc.objectCharges.money+cost, true
			mc.plugin.Counters.addMoney(mc.shared.Route.Name, servedModel, mc.tier(), whole)
		}
	}
	mc.objectCharges.charged.Add(&d.Charge)
	mc.objectCharges.replaced.Add(&d.Estimate)
	beyond := objects.Growth(&d.Estimate, &d.Charge) // the token counters already include the estimate
	mc.plugin.Counters.addUsage(mc.shared.Route.Name, servedModel, mc.tier(), "", &beyond, &d.Charge, false)
}

// refundable returns the part of a charge made at since that l has not refilled. Refunding more
// would carry tokens into the next period.
func refundable(l bucket.Limit, charge int64, since time.Time) int64 {
	if l.Window == bucket.Sliding && time.Since(since) >= l.Per {
		return 0
	}
	plan, err := bucket.NewPlan(l, since)
	if err != nil {
		return 0 // unreachable for a policy's limit
	}
	// Replay the charge on a scratch bucket. plan is l compiled; Owed is what has not refilled.
	var empty, b bucket.Bucket
	empty.Charge(0, plan, l.Burst+charge)
	b.Charge(0, plan, max(plan.Tokens(empty.Owed(0, plan))-l.Burst, 0)) // buckets cap their overdraft
	return plan.Tokens(b.Owed(bucket.Instant(max(time.Since(since), 0)), plan))
}

// prepareBatch makes batch uploads free, and charges each run its files' estimate.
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
		mc.reportObjectError(err)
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
		c.Prompt, c.MaxOutput = sum[money.Input], sum[money.Output]
	case llm.NoBatch, llm.JoinsParts:
	}
}

// saveFile records an uploaded file's estimate. id is "" for a part.
func (mc *modelCall) saveFile(ctx context.Context, id string) error {
	store, f := mc.plugin.objects, objects.File{Model: mc.request.Model, Estimate: mc.request.Estimate()}
	switch mc.request.Batch {
	case llm.UploadsPart:
		return store.AddFile(ctx, mc.owner(ctx), mc.request.Files[0], &f, true)
	case llm.JoinsParts:
		parts, err := store.Files(ctx, mc.request.Files)
		if len(parts) == 0 {
			return err // the upload has no requests
		}
		f = parts[0]
	default:
	}
	return store.AddFile(ctx, mc.owner(ctx), id, &f, false)
}
