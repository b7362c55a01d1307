package llm

import (
	"bytes"
	"fmt"
	"strings"
)

// maxModel limits model names, in bytes, because they become part of keys.
const maxModel = 256

// unset marks an absent number.
const unset = -1

type requestParser struct {
	cursor
	outline  outline
	options  Options // with defaults
	endpoint *endpoint
	prefix   string // enclosing object names, each followed by a dot
	prompt   *prompt
	call     Call
	err      error // the first error

	seen            uint64 // bitmap of the endpoint's fields
	output          int64  // maximum per choice, or unset
	choices, bestOf int64  // per prompt, or unset
	prompts         int64
	usageEdit       Edit // requests stream usage

	models []string // besides call.Model
	files  []string
	input  inputEvidence

	speed, region string
	imageModel    string
	tools         BilledTools
	searches      int64 // see Request.searches

	serviceTier   string
	noStore       bool // store: false
	declinesStore bool // likewise, at an endpoint whose fields are not listed

	batch                                    bool  // the request contains other requests
	batchChoices, batchUnstated, batchOutput int64 // sums of their countChoices results
}

// newRequestParser requires defaults in o.
func newRequestParser(e *endpoint, body []byte, o Options) *requestParser {
	return &requestParser{
		text: body, options: o, endpoint: e, prompt: newPrompt(o),
		call:   Call{Endpoint: e.kind, Stream: e.streams, Background: e.background, CharsPerToken: o.CharsPerToken},
		output: unset, choices: unset, bestOf: unset, prompts: 1,
	}
}

// readAll fails if a required JSON object is missing or invalid.
func (r *requestParser) readAll() error {
	object := startsObject(r.text)
	if !object && r.endpoint.cost >= unknown {
		if len(r.text) > 0 {
			r.input = mayBeInput
		}
		r.outline.short = r.text
		return nil
	}
	var isValid bool
	if r.outline, isValid = readOutline(r.text); !isValid {
		return explainInvalidJSON(r.text)
	}
	r.long, r.prompt.long = r.outline.long, r.outline.long
	if !object {
		return &RequestError{Reason: "the body is not a JSON object"}
	}
	r.readObject(r.readField)
	return nil
}

func (r *requestParser) readField(key string) {
	name, as, i, ok := r.endpoint.fields.findField(r.prefix + key)
	switch {
	case r.err != nil:
		r.readRaw()
		return
	case !ok:
		r.readUnlisted(key)
		return
	}
	key = r.prefix + key
	if name != key || r.seen&(1<<i) != 0 {
		// Upstreams differ on duplicate fields and case, so the gateway could read a different
		// value than they do.
		r.setError(name, "field %q appears twice in the body, or differs in case from %q", key, name)
		r.readRaw()
		return
	}
	r.seen |= 1 << i
	r.readAs(name, as)
}

func (r *requestParser) readAs(name string, as fieldRole) {
	switch as {
	case asModel:
		r.readModel(name)
	case asStream:
		r.call.Stream = r.readBoolean(r.call.Stream)
	case asBackground:
		r.call.Background = r.readBoolean(false)
	case asStreamOptions:
		r.readStreamOptions()
	case asMaxOutput:
		r.output = max(r.output, r.readNumber(0))
	case asChoices:
		r.choices = max(r.choices, r.readNumber(1))
	case asBestOf:
		r.bestOf = r.readNumber(1)
	case asDefinition:
		raw := r.readRaw()
		r.prompt.addDefinition(raw)
		if strings.HasSuffix(name, "tools") {
			r.walk(&cursor{text: raw, long: r.long}, "tools", 0)
			r.imageModel = imageModelIn(raw)
			if r.imageModel != "" {
				r.tools.ImageModel = r.imageModel
			}
		}
	case asFiles:
		r.readFiles(name)
	case asMessages:
		r.prompt.addMessages(&r.cursor)
	case asPrompts:
		r.prompts = r.prompt.addMessages(&r.cursor)
	case asText:
		r.prompt.addValue(&r.cursor, name[strings.LastIndexByte(name, '.')+1:])
	case asObject:
		r.readInner(name)
	case asRequests:
		r.readRequests(name)
	}
}

// readInner parses a nested object, ignoring other values.
func (r *requestParser) readInner(name string) {
	if r.peekByte() != '{' {
		r.readRaw()
		return
	}
	under := r.prefix
	r.prefix = name + "."
	r.readObject(r.readField)
	r.prefix = under
}

func (r *requestParser) readRequests(name string) {
	if r.peekByte() != '[' {
		r.readRaw()
		return
	}
	r.batch = true
	r.readArray(func() {
		if r.peekByte() != '{' {
			r.readRaw()
			return
		}
		one := newRequestParser(r.endpoint, r.text, r.options)
		one.cursor, one.prefix, one.prompt = r.cursor, name+".", r.prompt
		one.readObject(one.readField)
		r.at = one.at
		r.addRequest(one)
	})
}

func (r *requestParser) addRequest(one *requestParser) {
	if r.err == nil {
		r.err = one.err
	}
	if r.call.Model == "" {
		r.call.Model = one.call.Model
	}
	if one.call.Model != r.call.Model {
		r.setError("model", "%v", errSeveralModels)
	}
	for _, name := range one.models {
		r.addModel(name)
	}
	r.tools.add(one.tools)
	all, unstated, output := one.countChoices()
	r.batchChoices, r.batchUnstated, r.batchOutput = addCapped(r.batchChoices, all), addCapped(r.batchUnstated,
		unstated), addCapped(r.batchOutput, output)
}

// setError keeps the first error.
func (r *requestParser) setError(param, format string, args ...any) {
	if r.err == nil {
		r.err = &RequestError{Reason: fmt.Sprintf(format, args...), Param: param}
	}
}

// readModel treats null as missing.
func (r *requestParser) readModel(param string) {
	if r.peekByte() == '{' && r.endpoint.cost >= unknown {
		r.walk(&r.cursor, "model", 0)
		return
	}
	if r.peekByte() != '"' {
		if !bytes.Equal(r.readRaw(), []byte("null")) {
			r.setError(param, "field model must be a string")
		}
		return
	}
	r.call.Model = unquoteJSON(r.readString())
}

// readBoolean accepts pydantic's spellings, as many servers do. Null yields the given default.
// Invalid values, which the upstream will reject, are false.
func (r *requestParser) readBoolean(otherwise bool) bool {
	switch value := r.readRaw(); strings.ToLower(strings.Trim(string(value), `"`)) {
	case "null":
		return otherwise
	case "true", "1", "on", "yes", "t", "y":
		return true
	}
	return false
}

// maxOutput also reports whether the request states the maximum.
func (r *requestParser) maxOutput() (most int64, stated bool) {
	_, unstated, output := r.countChoices()
	return addCapped(output, multiplyCapped(unstated, r.options.MaxOutput)), unstated == 0
}

// countChoices returns all completions, those without a maximum, and the sum of the others' maximums.
func (r *requestParser) countChoices() (all, unstated, output int64) {
	if r.batch {
		return r.batchChoices, r.batchUnstated, r.batchOutput
	}
	all = multiplyCapped(max(r.choices, r.bestOf, 1), r.prompts)
	if r.output == unset {
		return all, all, 0
	}
	return all, 0, multiplyCapped(all, r.output)
}

func (r *requestParser) finishCall() {
	c := &r.call
	if len(c.Model) > maxModel {
		r.setError("model", "field model exceeds %d bytes", maxModel)
	}
	if r.endpoint.cost == unknown || r.endpoint.cost == stored {
		r.prompt.addBody(r.text)
	}
	c.Prompt = r.prompt.estimate()
	switch r.endpoint.cost {
	case promptAndOutput:
		c.MaxOutput, c.Stated = r.maxOutput()
	case promptOnly:
		c.Stated = true
	case promptAndImages:
		c.MaxOutput, c.Stated = multiplyCapped(r.options.MediaTokens, max(r.choices, 1)), true
	case unknown, stored:
		c.MaxOutput, c.Stated = multiplyCapped(max(r.output, 0), max(r.choices, 1)), r.output != unset
	case free:
		*c = Call{Model: c.Model, CharsPerToken: c.CharsPerToken}
	}
}
