package order

import (
	"math"
	"time"

	"github.com/noriahq/noria/bucket"
)

// A call's real cost, such as an LLM response's tokens, is known only when it ends. So its turn,
// the permission to check its limits, relies on estimates: of the tokens for each limit (Demand),
// and of its price for fair queuing, in seconds of upstream capacity.

const (
	firstDuration   = 50 * time.Millisecond // a longer guess would advance the fair queue's virtual clock, and come back as credit
	smoothing       = 0.2                   // the weight of the latest call in a history
	maxRatio        = 2                     // so that one tiny request with a long response does not inflate the next ones
	maxRatios       = 64                    // keys in a history; reloads can change them
	maxPricedBursts = 1000
)

// A history predicts a tenant's next call from its recent ones.
type history struct {
	ratios   map[string]float64 // used per requested token, by key
	duration time.Duration
	measured bool // duration comes from completed calls

	running   int
	busySince bucket.Instant // since when running is positive
}

// start notes a turn. Until a call completes, calls are assumed to last as long as the first has run.
func (h *history) start(now bucket.Instant) {
	h.running++
	if h.running == 1 {
		h.busySince = now
	}
	if !h.measured {
		h.duration = now.Sub(h.busySince)
	}
}

// record notes a call that the upstream served.
func (h *history) record(c *call, used []int64, took time.Duration) {
	if !h.measured {
		h.duration, h.measured = took, true
	}
	h.duration += time.Duration(smoothing * float64(took-h.duration))
	if !usedTokens(c, used) {
		return // a failed call says nothing about the next one
	}
	if h.ratios == nil || len(h.ratios) > maxRatios {
		h.ratios = map[string]float64{}
	}
	for i, tokens := range used {
		if d := &c.Demands[i]; isEstimated(d) {
			ratio := min(float64(max(tokens, 0))/float64(d.Cost), maxRatio)
			if old, ok := h.ratios[d.Key]; ok {
				ratio = old + smoothing*(ratio-old)
			}
			h.ratios[d.Key] = ratio
		}
	}
}

func usedTokens(c *call, used []int64) bool {
	for i, tokens := range used {
		if tokens > 0 && isEstimated(&c.Demands[i]) {
			return true
		}
	}
	return false
}

func isEstimated(d *Demand) bool {
	return d.Estimate && d.Cost > 0 && d.Limit.Window != bucket.Concurrency
}

// cost returns the tokens that d is expected to use.
func (h *history) cost(d *Demand) int64 {
	if ratio, ok := h.ratios[d.Key]; ok && isEstimated(d) {
		return max(int64(math.Ceil(float64(d.Cost)*ratio)), 1)
	}
	if d.Initial > 0 && isEstimated(d) {
		return min(d.Initial, d.Cost)
	}
	return d.Cost
}

func (h *history) price(c *call) float64 {
	took := h.duration
	if !h.measured {
		took = max(took, firstDuration)
	}
	return c.priceOf(took, func(i int) int64 { return h.cost(&c.Demands[i]) })
}

// priceOf returns the seconds for which c occupies the limit that it burdens most. It counts
// the limits of all upstreams, so that a tenant's share does not depend on where its calls go.
func (c *call) priceOf(took time.Duration, cost func(demand int) int64) float64 {
	price := 1e-9 // free calls take turns too
	for i := range c.Demands {
		l, tokens := c.limit(i), cost(i)
		amount, period, _ := l.Supply()
		if l.Window == bucket.Concurrency {
			tokens, amount, period = c.Demands[i].Cost, l.Burst, took
		} else if period == 0 {
			amount, period = l.Burst, time.Second
		}
		// The cap keeps an absurd cost from exhausting the precision of the counters.
		price = max(price, min(float64(tokens), maxPricedBursts*float64(l.Burst))/float64(max(amount, 1))*period.Seconds())
	}
	return price
}

// need returns the level at which demand i of c gets its turn. It leaves room for a wrong estimate,
// as after a miss in an LLM provider's prompt cache.
func (c *call) need(i int) float64 {
	d, burst := &c.Demands[i], c.limit(i).Burst
	need := max(c.tenant.history.cost(d), min(d.Cost, burst/2))
	if c.Low && c.Spare > 0 {
		need += int64(min(c.Spare, 1) * float64(burst))
	}
	return float64(min(need, burst))
}
