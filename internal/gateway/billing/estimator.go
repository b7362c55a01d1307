package billing

import (
	"context"

	"github.com/noriahq/noria/internal/gateway/llm"
	"github.com/noriahq/noria/internal/money"
)

// A strict call is one whose worst-case cost the gateway bounds. Hidden tokens are reasoning that
// the provider bills but does not stream.

// An estimator predicts usage from recent calls, for reservations and for streams that end before
// their usage report.
type estimator struct {
	mc *modelCall

	recent   HistorySummary
	isLoaded bool
	isOwn    bool // recent describes this caller's calls
}

func (e *estimator) subject(ctx context.Context) HistorySubject {
	o := e.mc.owner(ctx)
	return HistorySubject{Route: o.Route, Model: e.mc.request.Model, Caller: o.Caller}
}

// load reads the caller's history once. Without one, as when every stream is abandoned, it uses
// other callers' output but not their cache hits.
func (e *estimator) load(ctx context.Context) {
	if e.isLoaded {
		return
	}
	e.isLoaded = true
	h, of := e.mc.plugin.history, e.subject(ctx)
	if e.recent, e.isOwn = h.Recent(ctx, of); !e.isOwn {
		of.Caller = ""
		all, _ := h.Recent(ctx, of)
		e.recent = HistorySummary{Output: all.Output, Hidden: all.Hidden}
	}
}

// likelyUsage returns the expected usage of a call that uses at most c.
func (e *estimator) likelyUsage(c money.Counts) money.Counts {
	choices, output := e.mc.request.Answers(), e.recent.Output
	if !e.isOwn {
		output = max(output, e.mc.shared.Route.LLM.DefaultMaxTokens)
	}
	c[money.Output] = min(c[money.Output]/choices, output) * choices
	e.discountCacheHits(&c)
	return c
}

func (e *estimator) discountCacheHits(c *money.Counts) {
	hits := e.recent.CacheHits(c[money.Input])
	c[money.Input] -= hits
	c[money.Cached] += hits
}

// drains reports whether an abandoned stream is read to its usage report.
func (e *estimator) drains() bool {
	mc := e.mc
	switch l := &mc.shared.Route.LLM; {
	case mc.request.Background, l.OnDisconnect == "abort":
		return false
	case l.OnDisconnect == "drain":
		return true
	default: // an estimate needs a completed call of this caller
		return mc.strict.isOn && (l.Reserve == "strict" || mc.route.reservesLikely && !e.isOwn)
	}
}

// finishesUnstreamed reports whether the call is not a stream, and runs to its end if abandoned.
func (e *estimator) finishesUnstreamed() bool {
	mc, q := e.mc, &e.mc.request
	// Canceling does not stop a background job, and would lose the ID by which it is settled.
	startsJob := q.Background && q.Estimate()[money.Images] == 0
	return mc.strict.isOn && !q.Stream && (startsJob || mc.shared.Route.LLM.OnDisconnect != "abort")
}

// conclude records reported usage in the history, or completes an interrupted stream's estimate.
func (e *estimator) conclude(ctx context.Context, r *llm.Result) {
	mc := e.mc
	if !mc.route.options.Strict || len(r.Parts) == 0 || mc.request.Answers() == 0 || mc.request.Background {
		return
	}
	var seen llm.Evidence
	if mc.meter != nil {
		seen = mc.meter.Evidence()
	}
	ctx = context.WithoutCancel(ctx)
	switch c, l := &r.Parts[0].Counts, &mc.shared.Route.LLM; {
	case r.Exact && (l.Reserve != "strict" || l.OnDisconnect == "abort"):
		mc.plugin.history.Record(e.subject(ctx), summarize(c, seen.Output, mc.request.Answers()))
	case r.Basis == llm.Interrupted && mc.request.Stream:
		e.load(ctx)
		if !seen.HasPromptUsage {
			e.discountCacheHits(c)
		}
		c[money.Reasoning] += e.hiddenReasoning(c, seen)
	}
}

// hiddenReasoning estimates the reasoning tokens that preceded an interrupted stream's output.
func (e *estimator) hiddenReasoning(c *money.Counts, seen llm.Evidence) int64 {
	const maxChoices = 128 // prevents overflow
	q := &e.mc.request
	tokens := e.recent.Hidden * min(q.Answers(), maxChoices)
	switch {
	case c[money.Reasoning] > 0, seen.Output == 0 && !e.mc.link.clientGone():
		return 0
	case seen.Output == 0: // disconnected while reasoning
		tokens /= 2
	}
	if q.Stated {
		tokens = min(tokens, max(q.MaxOutput-c.OutputTokens(), 0))
	}
	return tokens
}

// summarize computes per-choice history from usage c and the visible output tokens.
func summarize(c *money.Counts, visible, choices int64) HistorySummary {
	output := c.OutputTokens()
	hidden := min(c[money.Reasoning], output-visible) // some providers stream their reasoning
	if c[money.Reasoning] == 0 {
		hidden = c[money.Output] - 2*visible // others do not itemize it; visible is accurate within a factor of two
	}
	return HistorySummary{
		CachedPercent: int64(100 * float64(c[money.Cached]) / float64(max(c.InputTokens(), 1))), Cached: c[money.Cached],
		Output: output / choices, Hidden: max(hidden, 0) / choices,
	}
}
