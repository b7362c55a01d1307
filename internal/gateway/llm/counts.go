package llm

import (
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/noriahq/noria/internal/money"
)

// maxCount keeps sums of several counts from overflowing.
const maxCount = math.MaxInt64 / 16

// counts holds one usage object's numbers, as the provider wrote them.
type counts struct {
	numbers [numKeys - firstCount]int64
	present uint32 // bitmap over numbers, including explicit zeros
}

func (c *counts) get(k key) int64 { return c.numbers[k-firstCount] }

func (c *counts) has(k key) bool { return c.present&(1<<(k-firstCount)) != 0 }

func (c *counts) set(k key, n int64) {
	c.numbers[k-firstCount] = n
	c.present |= 1 << (k - firstCount)
}

func (c *counts) add(k key, n int64) { c.set(k, min(c.get(k)+n, maxCount)) }

func (c *counts) addAll(other *counts) {
	for i, n := range other.numbers {
		c.numbers[i] = min(c.numbers[i]+n, maxCount)
	}
	c.present |= other.present
}

// raise takes the element-wise maximum.
func (c *counts) raise(other *counts) {
	for i, n := range other.numbers {
		c.numbers[i] = max(c.numbers[i], n)
	}
	c.present |= other.present
}

func (c *counts) isZero() bool { return c.numbers == [numKeys - firstCount]int64{} }

// tokens returns all input and output tokens, ignoring the total.
func (c *counts) tokens() (in, out int64) {
	in = max(c.get(promptKey)+c.get(toolKey), c.get(inputKey), c.get(topInKey))
	// Anthropic's input excludes cached tokens, and OpenAI's includes them. Proxies that send both
	// names follow OpenAI.
	cacheTokens := c.get(cacheReadKey) + c.cacheWrites()
	if c.get(promptKey)+c.get(topInKey)+c.get(cachedKey) == 0 || in < cacheTokens {
		in += cacheTokens
	}
	out = max(c.get(outKey)+c.get(thoughtsKey), c.get(topOutKey))
	if thoughts := c.get(reasoningKey); thoughts > out {
		out += thoughts // too many to be included
	}
	return in, out
}

// cacheWrites returns those that inputKey excludes.
func (c *counts) cacheWrites() int64 {
	if c.has(includedWriteKey) {
		return c.get(cacheWriteKey)
	}
	return max(c.get(cacheWriteKey), c.get(shortCacheKey)+c.get(longCacheKey))
}

func (c *counts) hasTokens() bool {
	in, out := c.tokens()
	return in+out+c.get(totalKey) > 0
}

// isComplete reports whether c has both input and output.
func (c *counts) isComplete() bool {
	in, out := c.tokens()
	return in > 0 && (out > 0 || c.get(totalKey) > in)
}

// update replaces c with a complete later report. Partial ones only raise counts, because providers
// report zeros until the end, or input first and output last.
func (c *counts) update(later *counts) {
	if !later.isComplete() {
		c.raise(later)
		return
	}
	earlier := *c
	*c = *later
	for _, k := range [...]key{cacheReadKey, cacheWriteKey, longCacheKey} { // Anthropic may send these only in its first event
		if !c.has(k) && !c.has(promptKey) && earlier.has(k) && (k != longCacheKey || c.cacheWrites() > 0) {
			c.set(k, earlier.get(k))
		}
	}
}

// byKind splits c into usage kinds. Of a bare total, prompt tokens count as input.
func (c *counts) byKind(prompt int64) (u money.Counts) {
	in, out := c.tokens()
	switch rest := c.get(totalKey) - in - out; {
	case rest <= 0:
	case in > 0:
		out += rest // reasoning tokens that the output count omits
	case out > 0:
		in = rest
	default:
		in = min(prompt, rest)
		out = rest - in
	}
	take := func(from *int64, n int64) int64 {
		n = min(max(n, 0), *from)
		*from -= n
		return n
	}
	u[money.Cached] = take(&in, max(c.get(cachedKey), c.get(cacheReadKey)))
	u[money.CacheWrite] = take(&in, max(c.get(includedWriteKey), c.cacheWrites()))
	u[money.CacheWriteLong] = take(&u[money.CacheWrite], c.get(longCacheKey))
	u[money.InputAudio] = take(&in, c.get(audioKey)-c.get(audioCachedKey))
	u[money.Reasoning] = take(&out, max(c.get(thoughtsKey), c.get(reasoningKey)))
	u[money.OutputAudio] = take(&out, c.get(audioOutKey))
	u[money.Input], u[money.Output] = in, out
	u[money.Seconds], u[money.Images], u[money.Searches] = c.get(secondsKey), c.get(imagesKey), c.get(searchesKey)
	return u
}

// A usageBuilder collects one usage object's counts, at any depth.
type usageBuilder struct {
	plain    counts
	nested   counts // fallback if plain has no tokens
	isBilled bool   // plain holds Cohere's billed units
}

// addCount records n under parent.leaf. isDirect means that parent is the usage object itself.
func (t *usageBuilder) addCount(parent, leaf key, n int64, isDirect bool) {
	switch {
	case leaf == audioKey:
		t.addAudio(parent, n)
	case isDirect || leaf >= firstDetail:
		t.plain.set(leaf, max(n, t.plain.get(leaf)))
	case parent == billedKey:
		t.plain.set(leaf, n)
		t.isBilled = true
	case !parent.splitsCount():
		t.nested.add(leaf, n)
	}
}

func (t *usageBuilder) addAudio(parent key, n int64) {
	switch parent {
	case outDetailsKey:
		t.plain.set(audioOutKey, n)
	case cachedDetailsKey:
		t.plain.set(audioCachedKey, n)
	default:
		t.plain.set(audioKey, n)
	}
}

func (t *usageBuilder) sum() counts {
	c := t.plain
	if t.isBilled {
		c.set(cachedKey, 0) // Cohere's cached tokens belong to a template that it does not bill
	}
	if !slices.ContainsFunc(c.numbers[:firstDetail-firstCount], func(n int64) bool { return n > 0 }) {
		c.raise(&t.nested)
	}
	return c
}

type usageHeader struct {
	name string // in canonical form
	key  key
}

// countsOfHeader returns the usage in response headers, or nil.
func countsOfHeader(h http.Header) (c *counts) {
	for _, d := range dialects {
		for _, field := range d.usageHeaders {
			if n, err := strconv.ParseInt(h.Get(field.name), 10, 64); err == nil && n > 0 {
				if c == nil {
					c = new(counts)
				}
				c.set(field.key, min(n, maxCount))
			}
		}
	}
	return c
}
