package llm

import (
	"slices"
	"strconv"
	"strings"
)

// NewerMaximum replaces max_tokens for OpenAI's reasoning models, which reject that name. Other
// servers reject or ignore this one.
const NewerMaximum = "max_completion_tokens"

// minMaxTokens is the minimum of OpenAI's Responses API.
const minMaxTokens = 16

// An editSite is where a max tokens field can be written in a body.
type editSite struct {
	at, over      int    // as in Edit
	before, after string // the text around the number
	thinking      int64  // the request's reasoning budget
}

// Answers returns the number of completions requested, choices times prompts, or 0 if q has no
// output to bound.
func (q *Request) Answers() int64 { return q.choices }

// AssumeMaximum recomputes q.MaxOutput with tokens for each completion that has no maximum.
func (q *Request) AssumeMaximum(tokens int64) {
	q.MaxOutput = addCapped(q.statedOutput, multiplyCapped(tokens, q.unstated))
}

// WriteMaximum gives q, which states no output maximum, one per completion: the default plus any
// reasoning budget. It returns that value, or 0 if the body cannot carry it. MaximumEdit then
// returns the change. It needs Options.Strict.
func (q *Request) WriteMaximum() int64 {
	if q.maxSite == nil {
		return 0
	}
	most := max(addCapped(q.MaxOutput/q.unstated, q.maxSite.thinking), minMaxTokens)
	q.AssumeMaximum(most)
	q.Stated, q.written = true, most
	return most
}

// MaximumEdit returns WriteMaximum's body change. It uses the same offsets as q.Edit and does not
// overlap it. With newer, chat completions use NewerMaximum.
func (q *Request) MaximumEdit(newer bool) Edit {
	if q.written == 0 {
		return Edit{}
	}
	before := q.maxSite.before
	if newer && q.Endpoint == ChatCompletions {
		before = strings.Replace(before, "max_tokens", NewerMaximum, 1)
	}
	return Edit{At: q.maxSite.at, Over: q.maxSite.over, Text: before + strconv.FormatInt(q.written, 10) + q.maxSite.after}
}

// findMaxSite returns nil if the endpoint has no such field.
func (r *requestParser) findMaxSite() *editSite {
	e := r.endpoint
	name := e.maximum
	if e.maximumOf != nil {
		name = e.maximumOf(r.call.Model)
	}
	if name == "" {
		return nil
	}
	g := e.fields.maxSiteIn(&cursor{text: r.text, long: r.long}, "", name)
	if g != nil {
		g.thinking = thinkingBudget(&cursor{text: r.text, long: r.long}, "", 0)
	}
	return g
}

// maxSiteIn locates name in the object at c, whose path is under. Meaningless values such as null
// or -1 are replaced. It returns nil if another field conflicts.
func (f *fields) maxSiteIn(c *cursor, under, name string) (g *editSite) {
	c.peekByte()
	outer, inner, isNested := strings.Cut(name, ".")
	begin, isEmpty, isBlocked := c.at+1, true, false
	c.readObject(func(key string) {
		isEmpty = false
		first, at := c.peekByte(), c.at
		isOuter := isNested && normalize(key) == normalize(outer)
		if isOuter && first == '{' {
			g = f.maxSiteIn(c, key+".", inner)
			return
		}
		value := c.readRaw()
		_, as, _, isListed := f.findField(under + key)
		switch {
		case isOuter && first == 'n':
			g = &editSite{at: at, over: len(value), before: `{"` + inner + `":`, after: "}"}
		case isOuter:
			isBlocked = true
		case isListed && as == asMaxOutput && (first != 'n' || normalize(key) == normalize(name) && g == nil):
			g = &editSite{at: at, over: len(value)}
		}
	})
	switch {
	case isBlocked:
		return nil
	case g != nil:
		return g
	case isNested:
		g = &editSite{at: begin, before: `"` + outer + `":{"` + inner + `":`, after: "}"}
	default:
		g = &editSite{at: begin, before: `"` + name + `":`}
	}
	if !isEmpty {
		g.after += ","
	}
	return g
}

// thinkingBudget finds the reasoning budget in the named value. It counts toward the maximum, which
// Anthropic requires to be larger.
func thinkingBudget(c *cursor, name string, depth int) (tokens int64) {
	parents := []string{
		"", "thinking", "reasoning", "reasoningconfig", "generationconfig", "thinkingconfig",
		"additionalmodelrequestfields", "extrabody", "google",
	}
	if c.peekByte() != '{' || depth > maxWalkDepth || !slices.Contains(parents, name) {
		c.readRaw()
		return 0
	}
	c.readObject(func(key string) {
		if inner := normalize(key); inner == "budgettokens" || inner == "thinkingbudget" || inner == "maxtokens" && name == "reasoning" {
			tokens = max(tokens, c.readNumber(0))
		} else {
			tokens = max(tokens, thinkingBudget(c, inner, depth+1))
		}
	})
	return tokens
}

// readStrictly implements Options.Strict.
func (r *requestParser) readStrictly(q *Request) {
	if q.unstated > 0 && !r.batch {
		q.maxSite = r.findMaxSite()
	}
	q.Prompt, q.densePrompt = q.Prompt+q.densePrompt, 0
	q.Hidden = r.prompt.hidden
	q.Hidden.Continues = q.Endpoint == Responses && !r.noStore
	has := func(patterns ...string) bool { return slices.ContainsFunc(patterns, r.outline.contains) }
	q.wantsLongCache = has(`"ttl"`)
	q.hasAudio, q.wantsAudio = has(`"input_audio"`, `"audio_url"`, `"audio/`), has(`"audio"`, `"AUDIO"`)
}
