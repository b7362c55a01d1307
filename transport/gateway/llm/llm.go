// Package llm finds the cost of a call to a language model. It estimates the cost from the request, and reads the actual cost
// from the answer while that is forwarded.
//
// This package is for building servers. Applications use transport/noria.
//
// It knows the APIs of OpenAI, Anthropic, Google, Amazon, Ollama, Cohere and the common self-hosted servers. Each is a dialect
// in a file of its own, with its paths, its fields and its errors: see dialects.go. Headers with limits have the forms that the
// SDKs of OpenAI and Anthropic read. The package opens no connections.
//
// The package has its own JSON parser, because an answer that breaks off is counted up to its last byte, and encoding/json
// cannot read incomplete values. encoding/json also takes more than ten times as long for an event of an answer, and twice as
// long for a request (BenchmarkJSON).
package llm

import "fmt"

// A Style is the family of model APIs that a route speaks. The zero value is OpenAI.
type Style uint8

// The styles.
const (
	OpenAI    Style = iota // chat completions, completions, responses, embeddings
	Anthropic              // messages
)

// String returns the name of s in a policy.
func (s Style) String() string {
	switch s {
	case OpenAI:
		return "openai"
	case Anthropic:
		return "anthropic"
	}
	return fmt.Sprintf("style(%d)", uint8(s))
}

// An Endpoint is a kind of call whose answers are read in the same way. The zero value is Other.
type Endpoint uint8

// The endpoints.
const (
	Other           Endpoint = iota // calls that cost no tokens, such as counting the tokens of a prompt, or uploading a file
	ChatCompletions                 // OpenAI: /v1/chat/completions
	Completions                     // OpenAI: /v1/completions
	Responses                       // OpenAI: /v1/responses
	Embeddings                      // embeddings and scores of all APIs, which have no output to charge
	Messages                        // Anthropic: /v1/messages
	Generation                      // any other call that runs a model, such as Gemini's generateContent
	Unknown                         // a path that this package does not know; charged by the usage that the answer reports
)

// EndpointOf returns the kind of the calls at path on a route of style s. It compares only the end of path, so an API
// may have a prefix. It ignores case, because some upstreams do.
//
// Servers of one style often have other APIs at other paths. EndpointOf knows these too, because their tokens would
// otherwise not be charged.
func EndpointOf(s Style, path string) Endpoint {
	e, _ := findEndpoint(s, path)
	return e.is
}

// hasStreamOptions reports whether streams of e have usage only if stream_options ask for it.
func (e Endpoint) hasStreamOptions() bool { return e == ChatCompletions || e == Completions }

// A Call has the parts of a request to a model that determine its cost.
type Call struct {
	Endpoint Endpoint

	// Model is the name of the model, of at most 256 bytes. It is empty if the request names none.
	Model string

	// Stream reports whether the answer will be streamed, usually as server-sent events.
	Stream bool

	// IncludeUsage reports whether the client gets the usage at the end of the stream. It matters for OpenAI streams
	// only. If it is false and Stream is true, ReadCall has asked for usage on its own, and NewMeter removes the usage from
	// the stream.
	IncludeUsage bool

	// Prompt is the estimate of the input tokens. MaxOutput is the maximum number of output tokens, summed over all choices
	// and prompts.
	Prompt, MaxOutput int64

	// Stated reports whether the client set a maximum number of output tokens. If not, MaxOutput comes from
	// Options.MaxOutput, and the upstream may exceed it.
	Stated bool

	// Background reports whether an answer without usage is charged by the estimate. It is set for calls whose answer may
	// come before the work is done, or may have no text to count, such as an image.
	Background bool

	// CharsPerToken is Options.CharsPerToken of the request.
	CharsPerToken int64
}

// Usage is the number of tokens that a call has used.
type Usage struct {
	// Input counts all input tokens. Cached counts those that were read from a cache, and is at most Input.
	Input, Cached int64

	// Output counts all output tokens, including reasoning tokens that the client does not see.
	Output int64

	// Exact reports whether the upstream reported all counts. If not, some are estimates.
	Exact bool
}
