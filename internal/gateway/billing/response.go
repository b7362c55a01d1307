package billing

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/noriahq/noria/internal/admit/verdict"
	"github.com/noriahq/noria/internal/gateway/lastevent"
	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/gateway/upstream"
	"github.com/noriahq/noria/internal/money"
	"github.com/noriahq/noria/internal/problem"
)

// This file meters LLM responses and writes their rate limit headers. mc.link keeps a metered call
// running after its client disconnects, mc.slices reserves a stream's output incrementally, and
// mc.amender undoes body edits that the upstream rejects. Sightings are usage reports of
// provider-side objects, such as batches.

// RoundTrip sends r and reports any added max_tokens in a response header.
func (mc *modelCall) RoundTrip(next http.RoundTripper, r *http.Request) (*http.Response, error) {
	if mc.isLookup(r) {
		return lookup{mc, next}.send(r)
	}
	res, err := mc.amender.conclude(next.RoundTrip(r))
	offers{mc}.onSent()
	if err == nil {
		err = routing{mc}.learn(res)
	}
	if err != nil {
		return nil, err
	}
	if most := mc.strict.maximum; most > 0 {
		res.Header.Set("X-Noria-Added-Max-Tokens", strconv.FormatInt(most, 10))
	}
	return res, nil
}

// Observe meters the body of res.
func (mc *modelCall) Observe(res *http.Response) error {
	if mc.isAccepted = mayHaveOutput(res); mc.isAccepted && (mc.link != nil || mc.request.IsMetered() && mc.route.countsTokens) {
		mc.meter = mc.request.NewMeter(res.Header, res.Body, func(r llm.Result) {
			mc.result, mc.isMetered = r, mc.link != nil
			if mc.isMetered && r.Exact && mc.shared.Route.Scheduler != nil {
				mc.route.typicalOutput.record(r.Usage().Output)
			}
		})
		res.Body = mc.plugin.shutdown.guard(mc, mc.slices.begin(res, mc.meter))
		if mc.request.Stream {
			// The gateway may filter out the usage event it requested.
			res.Header.Del("Content-Length")
			res.ContentLength = -1
		}
	} else if res.StatusCode >= http.StatusBadRequest && mc.link != nil {
		mc.meter = mc.request.Refused().NewMeter(res.Header, res.Body, func(r llm.Result) { mc.result, mc.isMetered = r, len(r.Parts) > 0 })
		res.Body = mc.meter
	}
	if mc.link != nil {
		mc.link.meter.Store(mc.meter)
	}
	return mc.slices.headerError()
}

func mayHaveOutput(res *http.Response) bool {
	return res.StatusCode/100 == 2 && res.StatusCode != http.StatusNoContent
}

// EndFinder implements plugin.Call.
func (mc *modelCall) EndFinder(_ *http.Response, mediaType string) *lastevent.Finder {
	if mediaType == "application/json" && !mc.request.Stream {
		return lastevent.New(lastevent.AtObject, false, 1)
	}
	return lastevent.New(lastevent.AtModel, mediaType == plugin.EventStream, 1)
}

// AfterRead charges stored objects' usage seen so far, if the request starts no work.
func (mc *modelCall) AfterRead(ctx context.Context) {
	if mc.link == nil && mc.meter != nil {
		mc.chargeSightings(ctx, &llm.Result{Sightings: mc.meter.TakeSightings()})
	}
}

// CloseBody closes body, after reading the usage if the client disconnected.
func (mc *modelCall) CloseBody(ctx context.Context, body io.Closer) error {
	if mc.link != nil && mc.meter != nil {
		mc.link.readRemaining(!mc.shared.IsBroken && (mc.slices == nil || mc.slices.rejected == nil))
	}
	defer mc.AfterRead(ctx)
	return body.Close()
}

// OnFailure responds to a call interrupted by its client, a limit or shutdown.
func (mc *modelCall) OnFailure(w http.ResponseWriter, r *http.Request, err error) bool {
	if errors.Is(err, errRetryRejected) {
		mc.shared.Proxy.Reject(w, r, mc.amender.rejection)
		return true
	}
	if errors.Is(err, upstream.ErrNoAccount) {
		mc.shared.Proxy.Reject(w, r, problem.New("upstream-unavailable", http.StatusServiceUnavailable, "Upstream unavailable",
			"No upstream account that can serve this call became available within the maximum wait").RetryIn(time.Second))
		return true
	}
	if errors.Is(err, errConversationElsewhere) {
		mc.shared.Proxy.Reject(w, r, conversationElsewhere())
		return true
	}
	if errors.Is(err, errRestRejected) {
		mc.slices.rejectRest(w, r)
		return true
	}
	if isCanceled := errors.Is(r.Context().Err(), context.Canceled) ||
		mc.link.clientGone() && (mc.link.finishWait == 0 || mc.link.drains); !isCanceled {
		return false
	}
	if mc.shared.Upstream.Server() != nil && mc.request.Endpoint != llm.Other { // the upstream may be working on it
		c := mc.reservedUsage()
		c[money.Output] = min(c[money.Output], mc.request.Unanswered().Output)
		mc.result, mc.isMetered = llm.Result{Parts: []llm.Part{{Counts: c}}, Basis: llm.Interrupted}, true
	}
	if mc.link != nil && !mc.link.clientGone() && mc.plugin.shutdown.isAborting.Load() {
		mc.shared.Proxy.RejectLate(w, r, shuttingDown())
	} else {
		w.WriteHeader(problem.ClientGone)
	}
	return true
}

// WriteHeaders also writes provider-style headers, showing the tighter of the gateway's and
// upstream's limits.
func (mc *modelCall) WriteHeaders(h, theirs http.Header) {
	v := mc.shared.Verdict()
	llm.WriteHeaders(h, mc.route.style, time.Now(), mc.llmBudgets()) // first, because it deletes writeBudget's headers
	if mc.route.countsMoney {
		problem.WriteHeaders(h, inMicros(v.Visible()))
		v.WriteShadowed(h)
		v.WriteWait(h)
		writeBudget(h, v.Applied)
	} else {
		v.WriteHeaders(h)
	}
	if theirs != nil {
		llm.KeepTighter(h, theirs)
	}
}

// llmBudgets returns the tightest request and token limits.
func (mc *modelCall) llmBudgets() (b llm.Budgets) {
	v := mc.shared.Verdict()
	for i := range v.Applied {
		a := &v.Applied[i]
		d := &a.Decision
		if problem.WasSkipped(d) || d.Degraded {
			continue
		}
		left := &llm.Budget{Limit: a.Limit.Burst, Remaining: d.Remaining, Reset: d.ResetAfter}
		to := &b.Requests
		switch v.Limits[i].Unit {
		case verdict.Tokens:
			to = &b.Tokens
		case verdict.Requests:
		case verdict.Slots, verdict.Bytes, verdict.Money:
			continue
		}
		if *to == nil || left.Remaining < (*to).Remaining {
			*to = left
		}
	}
	return b
}

// microUSD is the unit in integer headers, because raw amounts may overflow a structured field.
const (
	microUSD = "micro-usd"
	perMicro = money.One / 1_000_000
)

// inMicros rounds down.
func inMicros(applied []problem.Applied) []problem.Applied {
	applied = slices.Clone(applied)
	for i := range applied {
		if a := &applied[i]; a.Unit == string(verdict.Money) {
			a.Unit, a.Decision.Remaining, a.Limit.Burst = microUSD, a.Decision.Remaining/perMicro, a.Limit.Burst/perMicro
			a.Limit.Tokens = max(a.Limit.Tokens/perMicro, min(a.Limit.Tokens, 1)) // with 0, a rate would become a quota
		}
	}
	return applied
}

// writeBudget sets dollar headers for the tightest budget.
func writeBudget(h http.Header, applied []problem.Applied) {
	var least *problem.Applied
	for i := range applied {
		a := &applied[i]
		isKnown := a.Unit == string(verdict.Money) && !a.Decision.Degraded && !problem.WasSkipped(&a.Decision)
		if isKnown && (least == nil || a.Decision.Remaining < least.Decision.Remaining) {
			least = a
		}
	}
	if least != nil {
		h.Set("X-Ratelimit-Limit-Usd", money.Format(least.Limit.Burst))
		h.Set("X-Ratelimit-Remaining-Usd", money.Format(least.Decision.Remaining))
	}
}
