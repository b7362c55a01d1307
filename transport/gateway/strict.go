package gateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/noriahq/noria/bucket"
	"github.com/noriahq/noria/transport/gateway/internal/objects"
	"github.com/noriahq/noria/transport/gateway/llm"
	"github.com/noriahq/noria/transport/internal/verdict"
)

// aloneLimit is the name of the limit that lets a caller's calls of unknown size run one at a time.
const aloneLimit = "unknown-size"

// A bound is what the gateway has done so that a call on a strict route costs no more than it reserves.
type bound struct {
	isOn      bool
	maximum   int64        // the maximum of output tokens that was written into the request, or 0
	isNewer   bool         // it was written as llm.NewerMaximum
	isEndless bool         // nothing bounds the output
	hidden    objects.Size // of the stored part of the prompt; the call's Prompt includes it
	isAlone   bool         // the verdict has aloneLimit
	isSaved   bool         // saveSizes has run
}

// boundCall makes the estimate of the call an upper bound, if its route is strict and an enforced limit charges it.
func (x *exchange) boundCall(r *http.Request) {
	isCharged := func(l verdict.Limit) bool {
		if !l.Unit.IsUsage() || l.Shadow {
			return false
		}
		_, isFree := x.mostCost(&l, new(x.call.Estimate()))
		return !isFree
	}
	if !x.site.options.Strict || x.call.Endpoint == llm.Other || !slices.ContainsFunc(x.verdict().Limits, isCharged) {
		return
	}
	x.bound.isOn = true
	if !x.call.Stated && x.call.Answers() > 0 {
		x.boundOutput(r)
	}
	x.findHidden(r.Context())
	if x.hasUnknownSize() {
		x.runAlone(r.Context())
	}
}

// boundOutput bounds the output of a call that states no maximum. A stream in slices needs no bound.
func (x *exchange) boundOutput(r *http.Request) {
	b := &x.bound
	if most := x.longestAnswer(); most > 0 {
		x.call.AssumeMaximum(most)
		return
	}
	if x.slices != nil {
		return
	}
	if !x.isSigned(r) {
		b.maximum = x.call.WriteMaximum()
	}
	if b.isEndless = b.maximum == 0 && !x.call.Background; b.maximum > 0 {
		x.editMaximum(r, x.site.wantsNewerMaximum.Load())
	}
}

// longestAnswer returns the tokens in the longest answer of the call's models, or 0 if that is unknown for one of them.
func (x *exchange) longestAnswer() (most int64) {
	for _, model := range x.request.Models {
		price, _ := x.prices.Of(model)
		if price == nil || price.MaxOutput == 0 {
			return 0
		}
		most = max(most, price.MaxOutput)
	}
	return most
}

// isSigned reports whether the upstream would refuse r if its body changed.
func (x *exchange) isSigned(r *http.Request) bool {
	h := r.Header
	return strings.HasPrefix(h.Get("Authorization"), "AWS4-") && !x.site.hasOwnKey() ||
		h.Get("Content-Digest") != "" || h.Get("Digest") != "" || h.Get("Content-Md5") != ""
}

// editMaximum makes r carry the maximum that the call has reserved.
func (x *exchange) editMaximum(r *http.Request, newer bool) {
	x.bound.isNewer, x.payload.maximum = newer, x.call.MaximumEdit(newer)
	x.payload.setBody(r, false)
}

// labelMaximum adds the maximum that the gateway wrote into the request to h, the header of the answer.
func (x *exchange) labelMaximum(h http.Header) {
	if most := x.bound.maximum; most > 0 {
		h.Set("X-Noria-Added-Max-Tokens", strconv.FormatInt(most, 10))
	}
}

// warnIfCutOff logs if r, the result of the call, has reached the maximum that the gateway wrote into the request.
func (x *exchange) warnIfCutOff(r *llm.Result) {
	if most := x.bound.maximum; most > 0 && r.Exact && r.Usage().Output >= x.call.MaxOutput {
		x.gateway.cutOffs.Log("answer cut off at the maximum that the gateway added", "the call names no maximum",
			"route", x.site.route.Name, "model", clipText(x.model()), "added_max_tokens", most,
			"help", "set a maximum in the request, set max_output in the model's price, or raise llm.default_max_tokens")
	}
}

// withOtherMaximum returns r with the other name for the maximum that the gateway wrote, if res is an error about that name.
// Otherwise it returns nil, and res can still be forwarded.
func (x *exchange) withOtherMaximum(r *http.Request, res *http.Response) (_ *http.Request, onAccepted func()) {
	if x.bound.maximum <= 0 || x.call.MaximumEdit(true) == x.call.MaximumEdit(false) {
		return nil, nil
	}
	start, _ := io.ReadAll(io.LimitReader(res.Body, 4<<10)) // after an error, the next Read fails too
	res.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(start), res.Body), res.Body}
	if !bytes.Contains(start, []byte(llm.NewerMaximum)) {
		return nil, nil
	}
	r = r.Clone(r.Context())
	x.editMaximum(r, !x.bound.isNewer)
	return r, func() { x.site.wantsNewerMaximum.Store(x.bound.isNewer) }
}

// findHidden adds the stored part of the prompt to the call's estimate, if the fleet has seen its size.
func (x *exchange) findHidden(ctx context.Context) {
	if name := x.call.Hidden.Name; name != "" && x.bound.hidden.Tokens == 0 {
		x.bound.hidden = x.gateway.objects.SizeOf(ctx, x.owner(ctx), name)
		x.call.Prompt += x.bound.hidden.Tokens
	}
}

// hasUnknownSize reports whether the call may cost far more than it reserves.
func (x *exchange) hasUnknownSize() bool {
	return x.bound.isEndless || x.call.Hidden.Name != "" && x.bound.hidden.Tokens == 0
}

// runAlone adds aloneLimit to the verdict. If its holder is lost, the other limits decide.
func (x *exchange) runAlone(ctx context.Context) {
	v := x.verdict()
	x.bound.isAlone = true
	v.Limits = append(v.Limits, verdict.Limit{Name: aloneLimit, Unit: verdict.Slots, Request: bucket.Request{
		Key: x.owner(ctx).SlotKey(), Limit: bucket.Limit{Burst: 1, Window: bucket.Concurrency}, Cost: 1, OnLost: bucket.Allow,
	}})
}

// isAloneLimit reports whether l is the limit that runAlone adds.
func isAloneLimit(l *verdict.Limit) bool { return l.Name == aloneLimit && l.Models == 0 }

// leaveLine lets a call that waits to run alone reserve like any other, if the call before it has shown the size of its prompt.
func (x *exchange) leaveLine(r *http.Request) {
	if !x.bound.isAlone || x.bound.isEndless {
		return
	}
	if x.findHidden(r.Context()); !x.hasUnknownSize() {
		v := x.verdict()
		v.Limits, x.bound.isAlone = slices.DeleteFunc(v.Limits, func(l verdict.Limit) bool { return isAloneLimit(&l) }), false
		x.setCosts(r)
	}
}

// saveSizes records the sizes of the stored prompts that r, the result of the call, shows. Later calls that refer to them reserve
// that much.
func (x *exchange) saveSizes(ctx context.Context, r *llm.Result) {
	b, h := &x.bound, &x.call.Hidden
	if !b.isOn || b.isSaved || r.Basis != llm.Reported || len(r.Parts) == 0 {
		return
	}
	b.isSaved = true
	book, c := x.gateway.objects, &r.Parts[0].Counts
	switch {
	case h.Grows:
		book.RaiseSize(ctx, x.owner(ctx), h.Name, b.hidden, c.Tokens())
	case h.Name != "" && b.hidden.Tokens == 0:
		book.RaiseSize(ctx, x.owner(ctx), h.Name, b.hidden, max(c.InputTokens()-x.call.Prompt, 1))
	}
	if h.Continues && !h.Grows && r.ID != "" {
		book.RaiseSize(ctx, x.owner(ctx), llm.HiddenName(r.ID), objects.Size{}, c.Tokens())
	}
}
