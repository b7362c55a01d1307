package llm

import (
	"math"
	"net/http"
	"strconv"
)

// mostCounted is the largest count that is accepted. The sum of several such counts cannot overflow.
const mostCounted = math.MaxInt64 / 16

// counts are the counts of one usage by key.
type counts [keys - firstCount]int64

// get returns the count under k, or 0.
func (c *counts) get(k key) int64 { return c[k-firstCount] }

// set records that the count under k is n.
func (c *counts) set(k key, n int64) { c[k-firstCount] = n }

// add adds n to the count under k.
func (c *counts) add(k key, n int64) { c[k-firstCount] = min(c[k-firstCount]+n, mostCounted) }

// toUsage returns c as Usage, without regard to the total. Missing counts are 0.
func (c *counts) toUsage() Usage {
	in := max(c.get(promptKey)+c.get(toolKey), c.get(inputKey), c.get(topInKey))
	// Anthropic counts cached tokens in addition to the input, and OpenAI as a part of it. Some proxies send the names
	// of both, and then count as OpenAI does.
	beside := c.get(readKey) + c.get(madeKey)
	if c.get(promptKey)+c.get(topInKey)+c.get(cachedKey) == 0 || in < beside {
		in += beside
	}
	out := max(c.get(outKey)+c.get(thoughtsKey), c.get(topOutKey))
	if thoughts := c.get(reasoningKey); thoughts > out {
		out += thoughts // the output count cannot include them, because it is smaller
	}
	return Usage{Input: in, Cached: min(max(c.get(cachedKey), c.get(readKey)), in), Output: out}
}

// reported is the usage in one event, or in an answer that is not a stream.
type reported struct {
	plain counts
	spare counts // used if the field plain has no counts
	steps counts // sums over parts of the call, some of which the field plain may leave out
}

// countsFor returns the counts to which the scanner's current number belongs, or nil if it is not part of usage. It ignores
// places where text of a model or a client may be, such as the arguments of a tool.
func (r *reported) countsFor(s *scanner) *counts {
	leaf := s.leafKey()
	if s.level == 0 || leaf < firstCount {
		return nil
	}
	level := 1
	for level < s.level && mayHoldUsage(s.keyAt(level)) {
		level++
	}
	top, holder, below := leaf == topInKey || leaf == topOutKey, s.keyAt(level), s.level-level
	switch {
	case below == 0 && top:
		return &r.plain
	case below == 1 && holder == statsKey:
		return &r.steps
	case top || holder != usageKey:
		return nil
	case below == 1:
		return &r.plain
	case below != 2:
		return nil
	}
	switch s.keyAt(level + 1) {
	case detailsKey:
		if leaf == cachedKey || leaf == reasoningKey {
			return &r.plain
		}
	case billedKey:
		return &r.plain
	case tokensKey:
		return &r.spare
	case stepsKey:
		return &r.steps
	default:
	}
	return nil
}

// mayHoldUsage reports whether an object under k may contain usage.
func mayHoldUsage(k key) bool { return k >= choicesKey && k <= envelopeKey }

// addCount records n, the scanner's current number, and reports whether it is part of usage.
func (r *reported) addCount(s *scanner, n int64) bool {
	c := r.countsFor(s)
	switch {
	case c == nil:
		return false
	case c == &r.steps:
		c.add(s.leafKey(), n)
	default:
		c.set(s.leafKey(), n)
	}
	return true
}

// isComplete reports whether r has both input and output.
func (r *reported) isComplete() bool {
	u, _ := r.toUsage()
	return u.Input > 0 && u.Output > 0
}

// toUsage returns the usage in r, and the total of input and output or 0.
func (r *reported) toUsage() (u Usage, total int64) {
	u = r.plain.toUsage()
	if u.Input+u.Output == 0 {
		u = r.spare.toUsage()
	}
	if steps := r.steps.toUsage(); steps.Input+steps.Output > u.Input+u.Output {
		u = steps
	}
	return u, r.plain.get(totalKey)
}

// A usageHeader is a header of an answer with a count.
type usageHeader struct {
	name string // in canonical form
	key  key
}

// usageOfHeader returns the usage that a provider reports in the headers of an answer, or zero.
func usageOfHeader(h http.Header) Usage {
	var c counts
	for _, d := range dialects {
		for _, field := range d.usageHeaders {
			if n, err := strconv.ParseInt(h.Get(field.name), 10, 64); err == nil && n > 0 {
				c.set(field.key, min(n, mostCounted))
			}
		}
	}
	return c.toUsage()
}
