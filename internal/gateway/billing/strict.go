package billing

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/cluster/clock"
	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/objects"
	"github.com/noriahq/noria/internal/gateway/plugin"
)

// On a strict route, the gateway bounds each call's worst-case cost, adding max_tokens if needed.
// The request does not show the size of Hidden prompt content, such as a conversation stored at the
// provider, so that size is remembered from earlier calls.

// serialLimit runs a caller's calls of unknown size one at a time.
const serialLimit = "unknown-size"

// A strictBound keeps a call on a strict route from costing more than it reserves.
type strictBound struct {
	isOn           bool
	maximum        int64        // the max_tokens added to the request, or 0
	usesNewerField bool         // written as llm.NewerMaximum
	isUnbounded    bool         // nothing bounds the output
	stored         objects.Size // the provider-stored part of the prompt; included in Prompt
	isSerialized   bool         // the verdict has serialLimit
	isSaved        bool         // saveSizes has run
}

// boundCall makes the estimate an upper bound, if the route is strict and an enforced limit charges the call.
func (mc *modelCall) boundCall(r *http.Request) {
	isCharged := func(l verdict.Limit) bool {
		if !mc.sizer.isBounded(&l) || l.Shadow {
			return false
		}
		_, isFree := mc.pricer.maxCost(&l, new(mc.request.Estimate()))
		return !isFree
	}
	if !mc.route.options.Strict || mc.request.Endpoint == llm.Other || !slices.ContainsFunc(mc.shared.Verdict().Limits, isCharged) {
		return
	}
	mc.strict.isOn, mc.sizer.plainOutput = true, mc.request.MaxOutput
	if !mc.request.Stated && mc.request.Answers() > 0 {
		mc.boundOutput(r)
	}
	mc.addStoredPrompt(r.Context())
	mc.sizer.plan(r.Context())
}

// boundOutput handles a call without max_tokens. Incrementally reserved streams need no bound, and
// reserve: estimate only assumes one.
func (mc *modelCall) boundOutput(r *http.Request) {
	b := &mc.strict
	if most := mc.pricer.modelMaxOutput(); most > 0 {
		mc.request.AssumeMaximum(most)
		return
	}
	if mc.route.reservesLikely {
		if !mc.request.IsBatch() {
			mc.request.AssumeMaximum(max(assumedMaxOutput, mc.shared.Route.LLM.DefaultMaxTokens))
		}
		return
	}
	if mc.slices != nil {
		return
	}
	if !mc.isSigned(r) {
		b.maximum = mc.request.WriteMaximum()
	}
	b.isUnbounded = b.maximum == 0 && !mc.request.Background
	if b.maximum > 0 {
		mc.editMaximum(r, mc.amender.modelRejects(maxTokensField))
	}
}

// isSigned reports whether editing the body would break a signature.
func (mc *modelCall) isSigned(r *http.Request) bool {
	h := r.Header
	return strings.HasPrefix(h.Get("Authorization"), "AWS4-") && !mc.route.hasOwnKey ||
		h.Get("Content-Digest") != "" || h.Get("Digest") != "" || h.Get("Content-Md5") != ""
}

// editMaximum writes the reserved maximum into r.
func (mc *modelCall) editMaximum(r *http.Request, newer bool) {
	mc.strict.usesNewerField, mc.shared.Body.SecondEdit = newer, mc.request.MaximumEdit(newer)
	mc.shared.Body.SetBody(r, false)
}

func (mc *modelCall) warnIfTruncated(r *llm.Result) {
	if most := mc.strict.maximum; most > 0 && r.Exact && r.Usage().Output >= mc.request.MaxOutput {
		mc.plugin.truncations.Log("response truncated at the token maximum that the gateway added", "the request sets no maximum",
			"route", mc.shared.Route.Name, "model", plugin.Clip(mc.model()), "added_max_tokens", most,
			"help", "set a maximum in the request, set max_output in the model's price, or raise llm.default_max_tokens")
	}
}

// addStoredPrompt adds the provider-stored prompt to the estimate, if its size is known.
func (mc *modelCall) addStoredPrompt(ctx context.Context) {
	if name := mc.request.Hidden.Name; name != "" && mc.strict.stored.Tokens == 0 {
		mc.strict.stored = mc.plugin.objects.SizeOf(ctx, mc.owner(ctx), name)
		mc.request.Prompt += mc.strict.stored.Tokens
	}
}

// hasUnknownPrompt reports stored parts or documents of unknown size.
func (mc *modelCall) hasUnknownPrompt() bool {
	return mc.request.Hidden.Name != "" && mc.strict.stored.Tokens == 0
}

// serialize adds serialLimit, which fails open.
func (mc *modelCall) serialize(ctx context.Context) {
	v := mc.shared.Verdict()
	mc.strict.isSerialized = true
	v.Limits = append(v.Limits, verdict.Limit{Name: serialLimit, Unit: verdict.Slots, Request: bucket.Request{
		Key: mc.owner(ctx).SlotKey(), Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, OnLost: bucket.Allow,
	}})
}

func isSerialLimit(l *verdict.Limit) bool { return l.Name == serialLimit && l.Models == 0 }

func (mc *modelCall) setSerialized(ctx context.Context, on bool) {
	switch v := mc.shared.Verdict(); {
	case on == mc.strict.isSerialized:
	case on:
		mc.serialize(ctx)
	default:
		v.Limits, mc.strict.isSerialized = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return isSerialLimit(&l) }), false
	}
}

// saveSizes records the stored prompt sizes that r reveals, for later calls to reserve.
func (mc *modelCall) saveSizes(ctx context.Context, r *llm.Result) {
	b, h := &mc.strict, &mc.request.Hidden
	if !b.isOn || b.isSaved || r.Basis != llm.Reported || len(r.Parts) == 0 {
		return
	}
	b.isSaved = true
	store, c := mc.plugin.objects, &r.Parts[0].Counts
	switch {
	case h.Grows:
		store.RaiseSize(ctx, mc.owner(ctx), h.Name, b.stored, c.Tokens())
	case h.Name != "" && b.stored.Tokens == 0:
		store.RaiseSize(ctx, mc.owner(ctx), h.Name, b.stored, max(c.InputTokens()-mc.request.Prompt, 1))
	}
	if h.Continues && !h.Grows && r.ID != "" {
		store.RaiseSize(ctx, mc.owner(ctx), llm.HiddenName(r.ID), objects.Size{}, c.Tokens())
	}
}

// A call blocked by other reservations polls with exponential backoff.
const (
	maxRefundWait = 5 * time.Second // or the route's queue wait, if shorter
	minRefundPoll = 40 * time.Millisecond
	maxRefundPoll = 500 * time.Millisecond
)

// MayWait reports whether only in-flight reservations deny the call, on a strict route or under
// token quotas. Policy concurrency limits still reject immediately.
func (mc *modelCall) MayWait() bool {
	v, isDenied := mc.shared.Verdict(), false
	if v.Unknown != nil {
		return false
	}
	for i := range v.Applied {
		d, l := &v.Applied[i].Decision, &v.Limits[i]
		if d.Allowed {
			continue
		}
		isAwaited := mc.route.options.Strict && l.Unit.IsUsage() || isSerialLimit(l) || mc.sizer.isQuota(l)
		if !isAwaited || !d.MayReturn(l.Request.Cost) {
			return false
		}
		isDenied = true
	}
	return isDenied
}

// Reconsider resizes the call, or limits it to free accounts, and then briefly retries the check while
// MayWait holds. That needs a place in the route's queue, which the caller frees; otherwise the denial
// stands. Results are as for verdict.Verdict.Check.
func (mc *modelCall) Reconsider(r *http.Request) (allowed bool, err error) {
	ctx, v, began := r.Context(), mc.shared.Verdict(), time.Now()
	longest := min(maxRefundWait, mc.shared.Route.Queue.Wait)
	if allowed, err = mc.checkResized(ctx); !allowed && err == nil {
		allowed, err = offers{mc}.checkWhereFree(ctx)
	}
	mc.sizer.restateDenials()
	if allowed || err != nil || !mc.MayWait() || !v.EnterQueue(longest) {
		return allowed, err
	}
	for pause := minRefundPoll; err == nil && mc.MayWait() && mc.shared.Waited < longest; pause = min(2*pause, maxRefundPoll) {
		clock.Pause(ctx, min(pause/2+rand.N(pause/2), longest-mc.shared.Waited)) //nolint:gosec // it only spreads the checks
		mc.shared.Waited = time.Since(began)
		if ctx.Err() != nil {
			return false, nil //nolint:nilerr // the client is gone, so the denial stands
		}
		mc.sizer.dropRests()
		mc.sizer.replan(ctx)
		if allowed, err = mc.checkAgain(ctx); !allowed && err == nil {
			allowed, err = mc.checkResized(ctx)
		}
		mc.sizer.restateDenials()
	}
	return allowed, err
}

// checkResized retries if the denial changes the reservation size.
func (mc *modelCall) checkResized(ctx context.Context) (allowed bool, err error) {
	const maxResizes = 3 // concurrent calls may keep changing the levels
	for i := 0; i < maxResizes && !allowed && err == nil; i++ {
		if takesRest := mc.sizer.takeRests(); !mc.sizer.replan(ctx) && !takesRest {
			break
		}
		allowed, err = mc.checkAgain(ctx)
	}
	return allowed, err
}

func (mc *modelCall) checkAgain(ctx context.Context) (allowed bool, err error) {
	mc.shared.Reservations.Plan() // a new ID, or the holder could replay its decision
	return mc.shared.Verdict().CheckWithin(ctx, mc.plugin.services.Limiter, bucket.Never)
}
