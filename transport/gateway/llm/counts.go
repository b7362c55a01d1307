package llm

import (
	"math"
	"net/http"
	"slices"
	"strconv"

	"github.com/noriahq/noria/bucket/usage"
)

// mostCounted is the largest count that is accepted. The sum of several such counts cannot overflow.
const mostCounted = math.MaxInt64 / 16

// counts are the numbers of one usage by key, as the provider wrote them.
type counts struct {
	numbers [keys - firstCount]int64
	stated  uint32 // bit i is set if the usage has numbers[i], even as 0
}

// get returns the count under k, or 0.
func (c *counts) get(k key) int64 { return c.numbers[k-firstCount] }

// has reports whether the usage states a count under k.
func (c *counts) has(k key) bool { return c.stated&(1<<(k-firstCount)) != 0 }

// set records that the count under k is n.
func (c *counts) set(k key, n int64) {
	c.numbers[k-firstCount] = n
	c.stated |= 1 << (k - firstCount)
}

// add adds n to the count under k.
func (c *counts) add(k key, n int64) { c.set(k, min(c.get(k)+n, mostCounted)) }

// addAll adds each count of other to c.
func (c *counts) addAll(other *counts) {
	for i, n := range other.numbers {
		c.numbers[i] = min(c.numbers[i]+n, mostCounted)
	}
	c.stated |= other.stated
}

// raise raises each count of c to that of other.
func (c *counts) raise(other *counts) {
	for i, n := range other.numbers {
		c.numbers[i] = max(c.numbers[i], n)
	}
	c.stated |= other.stated
}

// isZero reports whether all counts are 0.
func (c *counts) isZero() bool { return c.numbers == [keys - firstCount]int64{} }

// tokens returns the numbers of all input and all output tokens, without regard to the total.
func (c *counts) tokens() (in, out int64) {
	in = max(c.get(promptKey)+c.get(toolKey), c.get(inputKey), c.get(topInKey))
	// Anthropic counts cached tokens in addition to the input, and OpenAI as a part of it. Some proxies send the names
	// of both, and then count as OpenAI does.
	beside := c.get(readKey) + c.made()
	if c.get(promptKey)+c.get(topInKey)+c.get(cachedKey) == 0 || in < beside {
		in += beside
	}
	out = max(c.get(outKey)+c.get(thoughtsKey), c.get(topOutKey))
	if thoughts := c.get(reasoningKey); thoughts > out {
		out += thoughts // the output count cannot include them, because it is smaller
	}
	return in, out
}

// made returns the input tokens that were written to a cache, and that inputKey does not include.
func (c *counts) made() int64 {
	if c.has(storedKey) {
		return c.get(madeKey)
	}
	return max(c.get(madeKey), c.get(shortKey)+c.get(longKey))
}

// hasTokens reports whether c counts any tokens.
func (c *counts) hasTokens() bool {
	in, out := c.tokens()
	return in+out+c.get(totalKey) > 0
}

// isComplete reports whether c has both input and output.
func (c *counts) isComplete() bool {
	in, out := c.tokens()
	return in > 0 && (out > 0 || c.get(totalKey) > in)
}

// update replaces c by a later report of the same call if that is complete. Any other report only raises counts, because
// providers report zeros until the last event, or the input first and the output last.
func (c *counts) update(later *counts) {
	if !later.isComplete() {
		c.raise(later)
		return
	}
	earlier := *c
	*c = *later
	for _, k := range [...]key{readKey, madeKey, longKey} { // Anthropic's last event may leave these to its first
		if !c.has(k) && !c.has(promptKey) && earlier.has(k) && (k != longKey || c.made() > 0) {
			c.set(k, earlier.get(k))
		}
	}
}

// byKind returns c by kind. If c has only a total, prompt is the part of it that counts as input.
func (c *counts) byKind(prompt int64) (u usage.Counts) {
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
	u[usage.Cached] = take(&in, max(c.get(cachedKey), c.get(readKey)))
	u[usage.CacheWrite] = take(&in, max(c.get(storedKey), c.made()))
	u[usage.CacheWriteLong] = take(&u[usage.CacheWrite], c.get(longKey))
	u[usage.InputAudio] = take(&in, c.get(audioKey)-c.get(audioCachedKey))
	u[usage.Reasoning] = take(&out, max(c.get(thoughtsKey), c.get(reasoningKey)))
	u[usage.OutputAudio] = take(&out, c.get(audioOutKey))
	u[usage.Input], u[usage.Output] = in, out
	u[usage.Seconds], u[usage.Images], u[usage.Searches] = c.get(secondsKey), c.get(imagesKey), c.get(searchesKey)
	return u
}

// A tally collects the counts in one usage, at any depth.
type tally struct {
	plain    counts
	nested   counts // sums of the tokens in inner objects; they count if plain has none
	isBilled bool   // the tokens in plain are those that Cohere bills
}

// addCount records the number n under the key leaf. parent is the key of the object around it, and isDirect is set if that
// object is the usage itself.
func (t *tally) addCount(parent, leaf key, n int64, isDirect bool) {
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

// addAudio records n tokens of sound in the object under the key parent.
func (t *tally) addAudio(parent key, n int64) {
	switch parent {
	case outDetailsKey:
		t.plain.set(audioOutKey, n)
	case cachedDetailsKey:
		t.plain.set(audioCachedKey, n)
	default:
		t.plain.set(audioKey, n)
	}
}

// sum returns the counts of the usage.
func (t *tally) sum() counts {
	c := t.plain
	if t.isBilled {
		c.set(cachedKey, 0) // Cohere's cached tokens belong to a template that it does not bill
	}
	if !slices.ContainsFunc(c.numbers[:firstDetail-firstCount], func(n int64) bool { return n > 0 }) {
		c.raise(&t.nested)
	}
	return c
}

// A usageHeader is a header of an answer with a count.
type usageHeader struct {
	name string // in canonical form
	key  key
}

// countsOfHeader returns the usage that a provider reports in the headers of an answer, or nil.
func countsOfHeader(h http.Header) (c *counts) {
	for _, d := range dialects {
		for _, field := range d.usageHeaders {
			if n, err := strconv.ParseInt(h.Get(field.name), 10, 64); err == nil && n > 0 {
				if c == nil {
					c = new(counts)
				}
				c.set(field.key, min(n, mostCounted))
			}
		}
	}
	return c
}
