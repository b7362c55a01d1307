package llm

import (
	"path"
	"slices"
	"strings"
)

// A dialect is the API of one provider, and of others that copy it. Each dialect is a value in a file of its own. To add one,
// write its file, add it to dialects, and add samples to dialects_test.go.
type dialect struct {
	// endpoints are the kinds of calls. The first one that matches a path counts.
	endpoints []endpoint

	// parts lists the field names in messages, and answer lists those in answers. Names that another dialect lists already
	// are left out.
	parts  partNames
	answer answerNames

	// usageHeaders are the headers of answers that report usage.
	usageHeaders []usageHeader

	// At errorPaths, errors have this dialect's format, whatever the style of the route. errorPaths use the same patterns as
	// endpoint.paths. At all other paths, the route's style determines the form.
	errorPaths []string
	errors     *errorForm
}

// dialects are all known APIs. If paths of two dialects match, the first one counts.
//
//nolint:gochecknoglobals // a table that is only read
var dialects = [...]*dialect{&anthropic, &bedrock, &openAI, &gemini, &ollama, &cohere, &servers}

// An errorForm is the form in which an API reports errors.
type errorForm struct {
	requestID string // the header with the ID of the request
	body      func(d Refusal) any

	// typeHeader, unless it is empty, is the header with the type that typeOf returns for a status.
	typeHeader string
	typeOf     func(status int) string
}

// An endpoint describes one kind of call of a provider's API.
type endpoint struct {
	// paths are suffixes of the request paths. {model} stands for the name of the model, and {id} for the ID of an object. Neither is empty.
	paths []string

	// anthropic lists further paths that belong to this endpoint only on routes of Anthropic style.
	anthropic []string

	is     Endpoint // how answers are read
	cost   cost
	fields fields // fields of the body, which is a JSON object or a form
	batch  BatchRole

	// maximum is the one of fields in which a maximum of output tokens can be written, or empty. maximumOf replaces it if the field
	// depends on the model.
	maximum   string
	maximumOf func(model string) string

	streams     bool // answers stream unless the body turns that off
	background  bool // an answer may come before the work is done, or never report usage, so the estimate counts
	makesImages bool // each choice is an image
	asksUsage   bool // upstreams report the usage of a stream only if stream_options ask for it
}

// A cost is the way in which a call is charged before its usage is known.
type cost uint8

const (
	promptAndOutput cost = iota // the prompt and the maximum output
	promptOnly                  // the prompt: the output is not charged
	promptAndImages             // the prompt, and Options.MediaTokens for each choice
	unknown                     // the body, and any maximum output that it names
	stored                      // the same, but an answer without usage is expected: most providers run no model there
	free                        // nothing, but usage in the answer is charged
)

// fields has the names of fields in requests, by their meaning. Blanks separate several names with the same meaning. A field within
// an object is written as "object.field". There are at most 64 names.
type fields [asRequests + 1]string

// A meaning selects the way in which the value of a field is read.
type meaning uint8

const (
	asModel         meaning = iota // the name of the model
	asStream                       // whether the answer streams
	asStreamOptions                // OpenAI's stream_options
	asBackground                   // whether the answer is sent before the work is done
	asMostOutput                   // the maximum number of output tokens for each choice
	asChoices                      // the number of answers to return
	asTries                        // the number of answers to generate, of which the best are returned
	asMessages                     // messages or text for the model
	asPrompts                      // the same, but each element of an array gets its own answer
	asText                         // other text for the model, or parts of it
	asDefinition                   // JSON that is passed to the model unchanged, such as tools
	asFiles                        // the IDs of the files of a batch
	asObject                       // an object whose fields are listed as well
	asRequests                     // an array of requests, whose fields are listed as well
)

// findField returns the name in f that equals key, ignoring case, with its meaning and its index.
func (f *fields) findField(key string) (name string, as meaning, number int, ok bool) {
	for as, names := range f {
		for name := range strings.FieldsSeq(names) {
			if strings.EqualFold(name, key) {
				return name, meaning(as), number, true
			}
			number++
		}
	}
	return "", 0, 0, false
}

// These endpoints stand for all other paths. unknownFreeEndpoint is used if Options.UnknownPaths is AllowUnknown.
//
//nolint:gochecknoglobals // part of the table
var (
	unknownEndpoint     = endpoint{is: Unknown, cost: unknown, fields: plainFields}
	unknownFreeEndpoint = endpoint{is: Other, cost: free, fields: plainFields}

	plainFields = fields{asModel: "model", asStream: "stream"}
)

// findEndpoint returns the endpoint of path p, and the model that p names or "". It ignores case, because some upstreams do.
func findEndpoint(s Style, p string) (e *endpoint, model string) {
	p = path.Clean(p)
	for _, d := range dialects {
		for i := range d.endpoints {
			if model, ok := d.endpoints[i].match(s, p); ok {
				return &d.endpoints[i], model
			}
		}
	}
	return &unknownEndpoint, deploymentOf(p)
}

// match reports whether path p belongs to e on a route of style s, and returns the model that p names.
func (e *endpoint) match(s Style, p string) (model string, ok bool) {
	for _, pattern := range e.paths {
		if model, ok := matchPath(pattern, p); ok {
			return model, true
		}
	}
	if s == Anthropic && slices.ContainsFunc(e.anthropic, func(pattern string) bool { return hasSuffixFold(p, pattern) }) {
		return deploymentOf(p), true
	}
	return "", false
}

// errorFormOf returns the form of errors at path p on a route of style s. p may be empty.
func errorFormOf(s Style, p string) *errorForm {
	clean := path.Clean(p)
	for _, d := range dialects {
		if slices.ContainsFunc(d.errorPaths, func(pattern string) bool { _, ok := matchPath(pattern, clean); return ok }) {
			return d.errors
		}
	}
	if s == Anthropic {
		return anthropic.errors
	}
	return openAI.errors
}

// matchPath reports whether the end of path p matches pattern, and returns the model that p names.
func matchPath(pattern, p string) (model string, ok bool) {
	before, after, named := strings.Cut(pattern, "{")
	if !named {
		if !hasSuffixFold(p, pattern) {
			return "", false
		}
		return deploymentOf(p), true
	}
	variable, after, _ := strings.Cut(after, "}")
	if !hasSuffixFold(p, after) {
		return "", false
	}
	rest := p[:len(p)-len(after)]
	for i := len(rest) - len(before); i >= 0; i-- {
		if hasPrefixFold(rest[i:], before) {
			value := rest[i+len(before):]
			if variable == "id" {
				return "", value != "" && !strings.Contains(value, "/")
			}
			return value, value != ""
		}
	}
	return "", false
}

// hasSuffixFold is strings.HasSuffix without regard to case.
func hasSuffixFold(s, suffix string) bool {
	return len(s) >= len(suffix) && strings.EqualFold(s[len(s)-len(suffix):], suffix)
}

// hasPrefixFold is strings.HasPrefix without regard to case.
func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// deploymentOf returns the model in an Azure path such as /openai/deployments/MODEL/chat/completions, or "".
func deploymentOf(p string) string {
	const before = "/deployments/"
	for i := range p {
		if hasPrefixFold(p[i:], before) {
			model, _, _ := strings.Cut(p[i+len(before):], "/")
			return model
		}
	}
	return ""
}

// modelBeforeMethod returns the model in a path of Google's such as /v1/models/MODEL:predict, or "".
func modelBeforeMethod(p string) string {
	p = path.Clean(p)
	if colon := strings.LastIndexByte(p, ':'); colon > strings.LastIndexByte(p, '/') {
		model, _ := matchPath("/models/{model}"+p[colon:], p)
		return model
	}
	return ""
}
