package billing

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/internal/objects"
	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/sleep"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// aloneLimit is the name of the limit that lets a caller's calls of unknown size run one at a time.
const aloneLimit = "unknown-size"

// A strictBound is what the gateway has done so that a call on a strict route costs no more than it reserves.
type strictBound struct {
	isOn      bool
	maximum   int64        // the maximum of output tokens that was written into the request, or 0
	isNewer   bool         // it was written as llm.NewerMaximum
	isEndless bool         // nothing bounds the output
	hidden    objects.Size // of the stored part of the prompt; the call's Prompt includes it
	isAlone   bool         // the verdict has aloneLimit
	isSaved   bool         // saveSizes has run
}

// boundCall makes the estimate of the call an upper bound, if its route is strict and an enforced limit charges it.
func (mc *modelCall) boundCall(r *http.Request) {
	isCharged := func(l verdict.Limit) bool {
		if !mc.sizer.isBounded(&l) || l.Shadow {
			return false
		}
		_, isFree := mc.pricer.mostCost(&l, new(mc.request.Estimate()))
		return !isFree
	}
	if !mc.route.options.Strict || mc.request.Endpoint == llm.Other || !slices.ContainsFunc(mc.shared.Verdict().Limits, isCharged) {
		return
	}
	mc.strict.isOn, mc.sizer.plainOutput = true, mc.request.MaxOutput
	if !mc.request.Stated && mc.request.Answers() > 0 {
		mc.boundOutput(r)
	}
	mc.findHidden(r.Context())
	mc.sizer.plan(r.Context())
}

// boundOutput bounds the output of a call that states no maximum. A stream in slices needs no bound.
func (mc *modelCall) boundOutput(r *http.Request) {
	b := &mc.strict
	if most := mc.pricer.longestAnswer(); most > 0 {
		mc.request.AssumeMaximum(most)
		return
	}
	if mc.slices != nil {
		return
	}
	if !mc.isSigned(r) {
		b.maximum = mc.request.WriteMaximum()
	}
	b.isEndless = b.maximum == 0 && !mc.request.Background
	if b.maximum > 0 {
		mc.editMaximum(r, mc.amender.modelRejects(maximumField))
	}
}

// isSigned reports whether the upstream would refuse r if its body changed.
func (mc *modelCall) isSigned(r *http.Request) bool {
	h := r.Header
	return strings.HasPrefix(h.Get("Authorization"), "AWS4-") && !mc.route.hasOwnKey ||
		h.Get("Content-Digest") != "" || h.Get("Digest") != "" || h.Get("Content-Md5") != ""
}

// editMaximum makes r carry the maximum that the call has reserved.
func (mc *modelCall) editMaximum(r *http.Request, newer bool) {
	mc.strict.isNewer, mc.shared.Body.SecondEdit = newer, mc.request.MaximumEdit(newer)
	mc.shared.Body.SetBody(r, false)
}

// warnIfCutOff logs if r, the result of the call, has reached the maximum that the gateway wrote into the request.
func (mc *modelCall) warnIfCutOff(r *llm.Result) {
	if most := mc.strict.maximum; most > 0 && r.Exact && r.Usage().Output >= mc.request.MaxOutput {
		mc.plugin.cutOffs.Log("response truncated at the token maximum that the gateway added", "the request sets no maximum",
			"route", mc.shared.Route.Name, "model", plugin.Clip(mc.model()), "added_max_tokens", most,
			"help", "set a maximum in the request, set max_output in the model's price, or raise llm.default_max_tokens")
	}
}

// findHidden adds the stored part of the prompt to the call's estimate, if the fleet has seen its size.
func (mc *modelCall) findHidden(ctx context.Context) {
	if name := mc.request.Hidden.Name; name != "" && mc.strict.hidden.Tokens == 0 {
		mc.strict.hidden = mc.plugin.objects.SizeOf(ctx, mc.owner(ctx), name)
		mc.request.Prompt += mc.strict.hidden.Tokens
	}
}

// hasUnknownPrompt reports whether the prompt has stored parts or documents whose size the cluster has not seen.
func (mc *modelCall) hasUnknownPrompt() bool {
	return mc.request.Hidden.Name != "" && mc.strict.hidden.Tokens == 0
}

// runAlone adds aloneLimit to the verdict. If its holder is lost, the other limits decide.
func (mc *modelCall) runAlone(ctx context.Context) {
	v := mc.shared.Verdict()
	mc.strict.isAlone = true
	v.Limits = append(v.Limits, verdict.Limit{Name: aloneLimit, Unit: verdict.Slots, Request: bucket.Request{
		Key: mc.owner(ctx).SlotKey(), Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, OnLost: bucket.Allow,
	}})
}

// isAloneLimit reports whether l is the limit that runAlone adds.
func isAloneLimit(l *verdict.Limit) bool { return l.Name == aloneLimit && l.Models == 0 }

// setAlone adds or removes aloneLimit.
func (mc *modelCall) setAlone(ctx context.Context, isAlone bool) {
	switch v := mc.shared.Verdict(); {
	case isAlone == mc.strict.isAlone:
	case isAlone:
		mc.runAlone(ctx)
	default:
		v.Limits, mc.strict.isAlone = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return isAloneLimit(&l) }), false
	}
}

// saveSizes records the sizes of the stored prompts that r, the result of the call, shows. Later calls that refer to them reserve
// that much.
func (mc *modelCall) saveSizes(ctx context.Context, r *llm.Result) {
	b, h := &mc.strict, &mc.request.Hidden
	if !b.isOn || b.isSaved || r.Basis != llm.Reported || len(r.Parts) == 0 {
		return
	}
	b.isSaved = true
	book, c := mc.plugin.objects, &r.Parts[0].Counts
	switch {
	case h.Grows:
		book.RaiseSize(ctx, mc.owner(ctx), h.Name, b.hidden, c.Tokens())
	case h.Name != "" && b.hidden.Tokens == 0:
		book.RaiseSize(ctx, mc.owner(ctx), h.Name, b.hidden, max(c.InputTokens()-mc.request.Prompt, 1))
	}
	if h.Continues && !h.Grows && r.ID != "" {
		book.RaiseSize(ctx, mc.owner(ctx), llm.HiddenName(r.ID), objects.Size{}, c.Tokens())
	}
}

// A call that waits for the reservations of others asks again after pauses that double.
const (
	returnWait      = 5 * time.Second // the longest wait, unless that of the route's queue is shorter
	firstReturnPoll = 40 * time.Millisecond
	lastReturnPoll  = 500 * time.Millisecond
)

// MayWait reports whether the route is strict, and only the reservations of running calls deny the request. A limit of concurrency in
// the policy refuses at once, as on other routes.
func (mc *modelCall) MayWait() bool {
	v, isDenied := mc.shared.Verdict(), false
	if !mc.route.options.Strict || v.Unknown != nil {
		return false
	}
	for i := range v.Applied {
		d, l := &v.Applied[i].Decision, &v.Limits[i]
		if d.Allowed {
			continue
		}
		if !d.MayReturn(l.Request.Cost) || !l.Unit.IsUsage() && !isAloneLimit(l) {
			return false
		}
		isDenied = true
	}
	return isDenied
}

// Reconsider checks the limits of r again and again, while MayWait is true and for a short time. The request takes a place in the
// route's queue, which the caller frees. If there is none, the denial stands. The results are those of verdict.Verdict.Check.
func (mc *modelCall) Reconsider(r *http.Request) (allowed bool, err error) {
	ctx, v, began := r.Context(), mc.shared.Verdict(), time.Now()
	longest := min(returnWait, mc.shared.Route.Queue.Wait)
	if allowed, err = mc.checkResized(ctx); allowed || err != nil || !mc.MayWait() || !v.EnterQueue(longest) {
		return allowed, err
	}
	for pause := firstReturnPoll; err == nil && mc.MayWait() && mc.shared.Waited < longest; pause = min(2*pause, lastReturnPoll) {
		sleep.For(ctx, min(pause/2+rand.N(pause/2), longest-mc.shared.Waited)) //nolint:gosec // it only spreads the checks
		mc.shared.Waited = time.Since(began)
		if ctx.Err() != nil {
			return false, nil //nolint:nilerr // the client is gone, so the denial stands
		}
		mc.sizer.replan(ctx)
		if allowed, err = mc.checkAgain(ctx); !allowed && err == nil {
			allowed, err = mc.checkResized(ctx)
		}
	}
	return allowed, err
}

// checkResized checks a denied call again if the denial changes what it should reserve.
func (mc *modelCall) checkResized(ctx context.Context) (allowed bool, err error) {
	const maxResizes = 3 // concurrent calls may keep changing the levels
	for i := 0; i < maxResizes && !allowed && err == nil && mc.sizer.replan(ctx); i++ {
		allowed, err = mc.checkAgain(ctx)
	}
	return allowed, err
}

func (mc *modelCall) checkAgain(ctx context.Context) (allowed bool, err error) {
	mc.shared.Reservations.Plan() // with the same ID, a holder could repeat its answer
	return mc.shared.Verdict().CheckWithin(ctx, mc.plugin.services.Limiter, bucket.Never)
}
