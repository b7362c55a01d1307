package llm

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
)

// NewerMaximum is the name that OpenAI's reasoning models want for the maximum of a chat completion. They refuse max_tokens, whereas
// other servers refuse or ignore this name.
const NewerMaximum = "max_completion_tokens"

// leastMaximum is the smallest maximum that OpenAI's Responses accept.
const leastMaximum = 16

// A gap is the place in a body where a maximum of output tokens can be written.
type gap struct {
	at, over      int    // as in Edit
	before, after string // the text around the number
	thinking      int64  // the tokens that the request sets aside for reasoning
}

// Answers returns the number of answers that q asks for: its choices for each of its prompts. It is 0 if q has no output to bound.
func (q *Request) Answers() int64 { return q.answers }

// AssumeMaximum changes q.MaxOutput so that each answer without a stated maximum counts with that many tokens.
func (q *Request) AssumeMaximum(tokens int64) {
	q.MaxOutput = addCapped(q.statedOutput, multiplyCapped(tokens, q.unstated))
}

// WriteMaximum gives q, which states no maximum, one that leaves its default for each answer after any budget for reasoning. It
// returns that maximum, or 0 if the body has no place for it. MaximumEdit then returns the change to the body. It needs Options.Strict.
func (q *Request) WriteMaximum() int64 {
	if q.gap == nil {
		return 0
	}
	most := max(addCapped(q.MaxOutput/q.unstated, q.gap.thinking), leastMaximum)
	q.AssumeMaximum(most)
	q.Stated, q.written = true, most
	return most
}

// MaximumEdit returns the change that writes the result of WriteMaximum into the body. It does not overlap q.Edit, and counts
// bytes in the same way. If newer is set, a chat completion gets the field NewerMaximum.
func (q *Request) MaximumEdit(newer bool) Edit {
	if q.written == 0 {
		return Edit{}
	}
	before := q.gap.before
	if newer && q.Endpoint == ChatCompletions {
		before = strings.Replace(before, "max_tokens", NewerMaximum, 1)
	}
	return Edit{At: q.gap.at, Over: q.gap.over, Text: before + strconv.FormatInt(q.written, 10) + q.gap.after}
}

// findGap returns the place for a maximum in the body that r has read, or nil if its endpoint has none.
func (r *reader) findGap() *gap {
	e := r.endpoint
	name := e.maximum
	if e.maximumOf != nil {
		name = e.maximumOf(r.call.Model)
	}
	if name == "" {
		return nil
	}
	g := e.fields.gapIn(&cursor{text: r.text}, "", name)
	if g != nil {
		g.thinking = thinkingBudget(&cursor{text: r.text}, "", 0)
	}
	return g
}

// gapIn returns the place for the field called name in the object at c, whose own name is under. If the object has a maximum
// without a meaning, such as null or -1, that value is replaced. It returns nil if a field is in the way.
func (f *fields) gapIn(c *cursor, under, name string) (g *gap) {
	c.peekByte()
	outer, inner, isNested := strings.Cut(name, ".")
	begin, isEmpty, isBlocked := c.at+1, true, false
	c.readObject(func(key string) {
		isEmpty = false
		first, at := c.peekByte(), c.at
		isOuter := isNested && plainName(key) == plainName(outer)
		if isOuter && first == '{' {
			g = f.gapIn(c, key+".", inner)
			return
		}
		value := c.readRaw()
		_, as, _, isListed := f.findField(under + key)
		switch {
		case isOuter && first == 'n':
			g = &gap{at: at, over: len(value), before: `{"` + inner + `":`, after: "}"}
		case isOuter:
			isBlocked = true
		case isListed && as == asMostOutput && (first != 'n' || plainName(key) == plainName(name) && g == nil):
			g = &gap{at: at, over: len(value)}
		}
	})
	switch {
	case isBlocked:
		return nil
	case g != nil:
		return g
	case isNested:
		g = &gap{at: begin, before: `"` + outer + `":{"` + inner + `":`, after: "}"}
	default:
		g = &gap{at: begin, before: `"` + name + `":`}
	}
	if !isEmpty {
		g.after += ","
	}
	return g
}

// thinkingBudget returns the tokens that the value at c, of a field with that plain name, sets aside for reasoning. They count
// towards the maximum, and Anthropic refuses a maximum that is not above them.
func thinkingBudget(c *cursor, name string, depth int) (tokens int64) {
	holders := []string{"", "thinking", "reasoning", "reasoningconfig", "generationconfig", "thinkingconfig", "additionalmodelrequestfields", "extrabody", "google"}
	if c.peekByte() != '{' || depth > maxWalked || !slices.Contains(holders, name) {
		c.readRaw()
		return 0
	}
	c.readObject(func(key string) {
		if inner := plainName(key); inner == "budgettokens" || inner == "thinkingbudget" || inner == "maxtokens" && name == "reasoning" {
			tokens = max(tokens, c.readNumber(0))
		} else {
			tokens = max(tokens, thinkingBudget(c, inner, depth+1))
		}
	})
	return tokens
}

// readStrictly adds to q, which r has read, what Options.Strict asks for.
func (r *reader) readStrictly(q *Request) {
	if q.unstated > 0 && !r.batch {
		q.gap = r.findGap()
	}
	q.Prompt, q.densePrompt = q.Prompt+q.densePrompt, 0
	q.Hidden = r.prompt.hidden
	q.Hidden.Continues = q.Endpoint == Responses && !r.isUnstored
	has := func(texts ...string) bool { // a quote within a string has a backslash before it, so that a prompt does not match
		return slices.ContainsFunc(texts, func(text string) bool { return bytes.Contains(r.text, []byte(text)) })
	}
	q.asksLongCache = has(`"ttl"`)
	q.hasAudio, q.asksAudio = has(`"input_audio"`, `"audio_url"`, `"audio/`), has(`"audio"`, `"AUDIO"`)
}
