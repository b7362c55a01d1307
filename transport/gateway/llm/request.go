package llm

import (
	"bytes"
	"fmt"
	"strings"
)

// maxModel is the maximum length of a model's name in bytes. The name becomes part of keys, whose length is limited.
const maxModel = 256

// unset stands for a number that a request does not have.
const unset = -1

// A reader reads the fields of a request.
type reader struct {
	cursor
	options  Options // with defaults
	endpoint *endpoint
	under    string // the names of the enclosing objects, with a dot after each
	prompt   *prompt
	call     Call
	err      error // the first error

	seen           uint64 // bit i is set after field i of endpoint was read
	output         int64  // maximum of output tokens for one choice, or unset
	choices, tries int64  // numbers of answers for each prompt, or unset
	prompts        int64  // number of prompts to answer
	usageEdit      Edit   // the edit that asks for usage, if the call streams

	models []string // besides call.Model
	files  []string
	input  input

	speed, region string
	imageModel    string

	serviceTier string
	isUnstored  bool // the request asks the provider not to store the answer

	batch                                    bool  // the request contains other requests
	batchAnswers, batchUnstated, batchOutput int64 // the sums of their results of countAnswers
}

// newReader returns a reader of body, a request to e. The defaults of o must be filled in.
func newReader(e *endpoint, body []byte, o Options) *reader {
	return &reader{
		cursor: cursor{text: body}, options: o, endpoint: e, prompt: newPrompt(o),
		call:   Call{Endpoint: e.is, Stream: e.streams, Background: e.background, CharsPerToken: o.CharsPerToken},
		output: unset, choices: unset, tries: unset, prompts: 1,
	}
}

// readAll reads the fields of the body. It returns an error if the body has to be a JSON object and is not.
func (r *reader) readAll() error {
	object := startsObject(r.text)
	if !object && r.endpoint.cost >= unknown {
		if len(r.text) > 0 {
			r.input = mayBeInput
		}
		return nil
	}
	if err := checkJSON(r.text); err != nil {
		return err
	}
	if !object {
		return &RequestError{Reason: "the body is not a JSON object"}
	}
	r.readObject(r.readField)
	return nil
}

// readField reads the value of the field key.
func (r *reader) readField(key string) {
	name, as, i, ok := r.endpoint.fields.findField(r.under + key)
	switch {
	case r.err != nil:
		r.readRaw()
		return
	case !ok:
		r.readUnlisted(key)
		return
	}
	key = r.under + key
	if name != key || r.seen&(1<<i) != 0 {
		// If a field occurs twice, upstreams differ in which one they use. They also differ in whether case matters.
		// The gateway could therefore read a different value from the one that the upstream uses.
		r.setError(name, "field %q appears twice in the body, or differs in case from %q", key, name)
		r.readRaw()
		return
	}
	r.seen |= 1 << i
	r.readAs(name, as)
}

// readAs reads the value of the field called name, according to the given meaning.
func (r *reader) readAs(name string, as meaning) {
	switch as {
	case asModel:
		r.readModel(name)
	case asStream:
		r.call.Stream = r.readBoolean(r.call.Stream)
	case asBackground:
		r.call.Background = r.readBoolean(false)
	case asStreamOptions:
		r.readStreamOptions()
	case asMostOutput:
		r.output = max(r.output, r.readNumber(0))
	case asChoices:
		r.choices = max(r.choices, r.readNumber(1))
	case asTries:
		r.tries = r.readNumber(1)
	case asDefinition:
		raw := r.readRaw()
		r.prompt.addDefinition(raw)
		if strings.HasSuffix(name, "tools") {
			r.walk(&cursor{text: raw}, "tools", 0)
			r.imageModel = imageModelIn(raw)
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

// readInner reads the fields of the object in the named field. It ignores a value that is not an object.
func (r *reader) readInner(name string) {
	if r.peekByte() != '{' {
		r.readRaw()
		return
	}
	under := r.under
	r.under = name + "."
	r.readObject(r.readField)
	r.under = under
}

// readRequests reads the array in the named field, whose elements are requests.
func (r *reader) readRequests(name string) {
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
		one := newReader(r.endpoint, r.text, r.options)
		one.at, one.under, one.prompt = r.at, name+".", r.prompt
		one.readObject(one.readField)
		r.at = one.at
		r.addRequest(one)
	})
}

// addRequest adds a nested request to the totals of r.
func (r *reader) addRequest(one *reader) {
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
	all, unstated, output := one.countAnswers()
	r.batchAnswers, r.batchUnstated, r.batchOutput = addCapped(r.batchAnswers, all), addCapped(r.batchUnstated, unstated), addCapped(r.batchOutput, output)
}

// setError records an error in the field param, unless there was an error before.
func (r *reader) setError(param, format string, args ...any) {
	if r.err == nil {
		r.err = &RequestError{Reason: fmt.Sprintf(format, args...), Param: param}
	}
}

// readModel reads the name of the model. null counts as missing.
func (r *reader) readModel(param string) {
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

// readBoolean reads a boolean in any spelling that Python's pydantic accepts, because many servers use it. For null it
// returns the given default. For an invalid value, which the upstream will refuse, the result is false.
func (r *reader) readBoolean(otherwise bool) bool {
	switch value := r.readRaw(); strings.ToLower(strings.Trim(string(value), `"`)) {
	case "null":
		return otherwise
	case "true", "1", "on", "yes", "t", "y":
		return true
	}
	return false
}

// mostOutput returns the maximum number of output tokens, and reports whether the request sets it.
func (r *reader) mostOutput() (most int64, stated bool) {
	_, unstated, output := r.countAnswers()
	return addCapped(output, multiplyCapped(unstated, r.options.MaxOutput)), unstated == 0
}

// countAnswers returns the number of answers, the number of those without a maximum, and the sum of the maximums of the others.
func (r *reader) countAnswers() (all, unstated, output int64) {
	if r.batch {
		return r.batchAnswers, r.batchUnstated, r.batchOutput
	}
	all = multiplyCapped(max(r.choices, r.tries, 1), r.prompts)
	if r.output == unset {
		return all, all, 0
	}
	return all, 0, multiplyCapped(all, r.output)
}

// finishCall completes r.call after all fields were read.
func (r *reader) finishCall() {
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
		c.MaxOutput, c.Stated = r.mostOutput()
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
