package billing

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/gateway/fleetstate"
)

// This file summarizes each caller's recent LLM calls, for estimates. All gateways share the
// summaries, which expire 30 to 60 minutes after the last call. Recording is best effort, so exact
// accounting must not depend on it.

const (
	holderTimeout = 500 * time.Millisecond // per read or update
	maxQueued     = 1024                   // further calls are dropped
	writers       = 4
	maxAdded      = 1000 // summaries that one caller may add in 30 minutes
	modelSample   = 16   // one in that many updates of a caller's summary also updates the model's
)

// A HistorySubject selects calls. An empty Caller selects a sample of all callers.
type HistorySubject struct{ Route, Model, Caller string }

// A HistorySummary describes one call, or a moving average of calls.
type HistorySummary struct {
	CachedPercent int64 // share of the prompt that was read from a cache
	Cached        int64 // tokens in that share
	Output        int64 // output tokens per choice
	Hidden        int64 // those of Output that the response did not show
}

// CacheHits returns the likely number of cached tokens in a prompt. Hits on short prompts do not
// discount a much longer one.
func (s HistorySummary) CacheHits(prompt int64) int64 {
	return min(prompt*s.CachedPercent/100, 2*s.Cached)
}

// add returns s after another call. Cache hits rise immediately, because only the first call of a conversation misses.
func (s HistorySummary) add(call HistorySummary) HistorySummary {
	average := func(old, next int64) int64 { return (3*old + next) / 4 }
	return HistorySummary{
		CachedPercent: max(call.CachedPercent, average(s.CachedPercent, call.CachedPercent)),
		Cached:        max(call.Cached, average(s.Cached, call.Cached)),
		Output:        average(s.Output, call.Output),
		Hidden:        average(s.Hidden, call.Hidden),
	}
}

// Token counts are stored as logarithms, within 0.4% up to 1.4 million, so that a summary fits in one register.
const (
	countBits        = 11
	countMask        = 1<<countBits - 1
	stepsPerDoubling = 100
)

func (s HistorySummary) encode() int64 {
	value := s.CachedPercent
	for _, n := range [...]int64{s.Cached, s.Output, s.Hidden} {
		value = value<<countBits | min(int64(math.Round(math.Log2(float64(n)+1)*stepsPerDoubling)), countMask)
	}
	return value
}

func decode(value int64) (s HistorySummary) {
	for _, n := range [...]*int64{&s.Hidden, &s.Output, &s.Cached} {
		*n = int64(math.Round(math.Exp2(float64(value&countMask)/stepsPerDoubling))) - 1
		value >>= countBits
	}
	s.CachedPercent = min(value, 100)
	return s
}

// A History reads and updates summaries. It is safe for concurrent use.
type History struct {
	limiter fleetstate.Limiter
	queue   chan sample
}

type sample struct {
	of   HistorySubject
	call HistorySummary
}

// NewHistory returns the history in the buckets of l. It records nothing until Run is called.
func NewHistory(l fleetstate.Limiter) *History { return &History{l, make(chan sample, maxQueued)} }

// Recent returns the summary of the subject's calls, and reports whether there is one. It blocks for up to 500 ms.
func (h *History) Recent(ctx context.Context, of HistorySubject) (HistorySummary, bool) {
	ctx, cancel := context.WithTimeout(ctx, holderTimeout)
	defer cancel()
	r, _ := h.read(ctx, of)
	return decode(r.Value), r.IsKnown
}

// Record adds a call whose usage was reported. It does not block.
func (h *History) Record(of HistorySubject, call HistorySummary) {
	select {
	case h.queue <- sample{of, call}:
	default:
	}
}

// Run writes the recorded calls until ctx ends.
func (h *History) Run(ctx context.Context) {
	var children sync.WaitGroup
	for range writers {
		children.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case s := <-h.queue:
					if h.update(ctx, s.of, s) {
						h.update(ctx, HistorySubject{Route: s.of.Route, Model: s.of.Model}, s)
					}
				}
			}
		})
	}
	children.Wait()
}

// update adds s to a summary, and reports whether s belongs to the sample of all callers.
func (h *History) update(ctx context.Context, of HistorySubject, s sample) bool {
	ctx, cancel := context.WithTimeout(ctx, holderTimeout)
	defer cancel()
	r, ok := h.read(ctx, of)
	if !ok {
		return false
	}
	if r.IsKnown {
		s.call = decode(r.Value).add(s.call)
	}
	r.Write(ctx, h.limiter, s.call.encode(), fleetstate.Key("histories", s.of.Caller), maxAdded)
	return r.Version()%modelSample == 0
}

func (h *History) read(ctx context.Context, of HistorySubject) (fleetstate.Register, bool) {
	return fleetstate.ReadRegister(ctx, h.limiter, time.Now(), fleetstate.Key("history", of.Route, of.Model, of.Caller))
}
