// Package llm estimates the cost of an LLM call from its request, and reads the actual cost from
// the response as it is forwarded.
//
// It supports OpenAI, Anthropic, Google, Amazon, Ollama, Cohere and common self-hosted servers; see
// dialects.go. Rate limit headers follow the OpenAI and Anthropic SDKs. It opens no connections.
//
// It has its own JSON parser, because truncated responses must be counted to the last byte.
// encoding/json cannot do that, and takes over ten times as long per event and twice as long per
// request (BenchmarkJSON).
package llm

import "fmt"

// A Style is a route's API family. The zero value is OpenAI.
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

// An Endpoint is a class of calls whose responses are parsed alike. The zero value is Other.
type Endpoint uint8

// The endpoints.
const (
	Other           Endpoint = iota // free calls, such as token counting and uploads
	ChatCompletions                 // OpenAI: /v1/chat/completions
	Completions                     // OpenAI: /v1/completions
	Responses                       // OpenAI: /v1/responses
	Embeddings                      // embeddings and scores, which have no output
	Messages                        // Anthropic: /v1/messages
	Generation                      // any other call that runs a model, such as Gemini's generateContent
	Unknown                         // an unrecognized path, charged by reported usage
)

// EndpointOf classifies path by its suffix, ignoring case as some upstreams do. It also recognizes
// APIs of other styles, which servers often offer and which would otherwise go uncharged.
func EndpointOf(s Style, path string) Endpoint {
	e, _ := findEndpoint(s, path)
	return e.kind
}

// hasStreamOptions reports whether stream usage must be requested.
func (e Endpoint) hasStreamOptions() bool { return e == ChatCompletions || e == Completions }

// A Call is the part of a request that determines its cost.
type Call struct {
	Endpoint Endpoint

	// Model has at most 256 bytes, and may be empty.
	Model string

	// Stream reports whether the response will be streamed, usually as server-sent events.
	Stream bool

	// IncludeUsage reports whether the client of an OpenAI stream gets the final usage event. If
	// not, ReadCall has requested it and NewMeter strips it.
	IncludeUsage bool

	// Prompt estimates input tokens. MaxOutput bounds output tokens across all choices and prompts.
	Prompt, MaxOutput int64

	// Stated reports whether the client set MaxOutput. Otherwise it comes from Options.MaxOutput,
	// and the upstream may exceed it.
	Stated bool

	// Background charges the estimate if usage is missing. It is set if the response may precede
	// the work or lack text, as for images.
	Background bool

	// CharsPerToken is Options.CharsPerToken of the request.
	CharsPerToken int64
}

// Usage is the number of tokens that a call has used.
type Usage struct {
	// Input counts all input tokens, including the Cached ones read from a cache.
	Input, Cached int64

	// Output counts all output tokens, including hidden reasoning.
	Output int64

	// Exact reports whether the upstream reported all counts. If not, some are estimates.
	Exact bool
}
