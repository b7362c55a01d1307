package llm

import (
	"path"
	"slices"
	"strings"
)

// A dialect is a provider's API, including compatible ones. To add one, give it a file, list it in
// dialects, and add samples to dialects_test.go.
type dialect struct {
	// The first matching endpoint wins.
	endpoints []endpoint

	// Field names in messages and responses, except those that another dialect lists.
	parts    partNames
	response responseNames

	usageHeaders []usageHeader

	// errorPaths, patterns as in endpoint.paths, use this dialect's error format regardless of route style.
	errorPaths []string
	errors     *errorFormat
}

// dialects lists all known APIs. The first match wins.
//
//nolint:gochecknoglobals // a table that is only read
var dialects = [...]*dialect{&anthropic, &bedrock, &openAI, &gemini, &ollama, &cohere, &servers}

type errorFormat struct {
	requestID string // header name
	body      func(d Refusal) any

	// typeHeader, if set, carries the result of typeOf.
	typeHeader string
	typeOf     func(status int) string
}

// An endpoint describes one kind of API call.
type endpoint struct {
	// paths are path suffixes. {model} and {id} match nonempty text.
	paths []string

	// anthropic lists extra paths for Anthropic-style routes.
	anthropic []string

	kind   Endpoint
	cost   cost
	fields fields // of the JSON or form body
	batch  BatchRole

	// maximum is the writable max tokens field, if any. maximumOf overrides it per model.
	maximum   string
	maximumOf func(model string) string

	streams          bool // by default
	background       bool // the response may precede the work or lack usage, so the estimate counts
	makesImages      bool // each choice is an image
	needsUsageOption bool // streams report usage only with stream_options
}

// A cost selects what a call reserves.
type cost uint8

const (
	promptAndOutput cost = iota
	promptOnly
	promptAndImages // Options.MediaTokens per choice
	unknown         // the body, and any maximum output that it names
	stored          // likewise, but usage is not expected: most providers run no model
	free            // nothing, but reported usage is charged
)

// fields lists up to 64 request field names by role, separated by spaces. Nested ones are written
// "object.field".
type fields [asRequests + 1]string

// A fieldRole selects how a field is parsed.
type fieldRole uint8

const (
	asModel fieldRole = iota
	asStream
	asStreamOptions
	asBackground
	asMaxOutput  // per choice
	asChoices    // choices to return
	asBestOf     // candidates to generate
	asMessages   // messages or text for the model
	asPrompts    // likewise, but each array element is completed separately
	asText       // other model input
	asDefinition // JSON passed verbatim, such as tools
	asFiles      // batch file IDs
	asObject     // an object whose fields are listed as well
	asRequests   // an array of requests, whose fields are listed as well
)

// findField looks up key, ignoring case.
func (f *fields) findField(key string) (name string, as fieldRole, number int, ok bool) {
	for as, names := range f {
		for name := range strings.FieldsSeq(names) {
			if strings.EqualFold(name, key) {
				return name, fieldRole(as), number, true
			}
			number++
		}
	}
	return "", 0, 0, false
}

// Fallback endpoints. unknownFreeEndpoint is for AllowUnknown.
//
//nolint:gochecknoglobals // part of the table
var (
	unknownEndpoint     = endpoint{kind: Unknown, cost: unknown, fields: plainFields}
	unknownFreeEndpoint = endpoint{kind: Other, cost: free, fields: plainFields}

	plainFields = fields{asModel: "model", asStream: "stream"}
)

// findEndpoint also returns any model in p. It ignores case, as some upstreams do.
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

// errorFormatOf accepts an empty p.
func errorFormatOf(s Style, p string) *errorFormat {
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

// matchPath matches pattern against the end of p.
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

func hasSuffixFold(s, suffix string) bool {
	return len(s) >= len(suffix) && strings.EqualFold(s[len(s)-len(suffix):], suffix)
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// deploymentOf extracts MODEL from Azure's /openai/deployments/MODEL/chat/completions.
func deploymentOf(p string) string {
	model, _ := findDeployment(p)
	return model
}

// findDeployment is deploymentOf, with the model's offset in p.
func findDeployment(p string) (model string, at int) {
	const before = "/deployments/"
	for i := range p {
		if hasPrefixFold(p[i:], before) {
			model, _, _ = strings.Cut(p[i+len(before):], "/")
			return model, i + len(before)
		}
	}
	return "", 0
}

// modelBeforeMethod extracts MODEL from Google's /v1/models/MODEL:predict.
func modelBeforeMethod(p string) string {
	p = path.Clean(p)
	if colon := strings.LastIndexByte(p, ':'); colon > strings.LastIndexByte(p, '/') {
		model, _ := matchPath("/models/{model}"+p[colon:], p)
		return model
	}
	return ""
}
