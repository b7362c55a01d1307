package llm

import (
	"bytes"
	"strings"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// A key classifies a field name in a response.
type key uint8

const (
	noKey key = iota // irrelevant

	// Objects that contain output.
	choicesKey // OpenAI
	deltaKey   // the new output of an event
	messageKey // contains usage in Anthropic's first event, and output with Ollama and Cohere
	responseKey
	outputKey
	candidateKey // Gemini

	// Fields with text.
	contentKey   // the whole output, or a part of it
	textKey      // output text, if it is inside one of the fields above
	anyTextKey   // output text anywhere
	repeatedKey  // output text, except at an event's top level, where it is a repeat
	argumentsKey // model-written JSON, such as tool arguments
	inFieldKey   // like argumentsKey, but a number in usage counts input tokens
	echoKey      // client-written JSON, such as a tool schema

	metadataKey // may contain usage, but its strings are often those of a client

	// Labels: strings that describe the enclosing object.
	idKey
	otherIDKey // any name that ends in _id
	modelKey
	typeKey
	statusKey
	tierKey     // the service tier
	speedKey    // in usage: standard or fast
	regionKey   // in usage: where the model ran
	modalityKey // the kind of a sibling count

	// Other fields that describe a response.
	indexKey     // of a choice
	errorKey     // reports an error unless it is null or empty
	finishKey    // a string in it ends the output
	queriesKey   // a list of searches
	traceKey     // a request or event ID or time; neither output nor an object ID
	durationKey  // the seconds of a transcribed file
	imageToolKey // the image model's tool usage

	// Objects that contain counts.
	usageKey
	stepUsageKey     // not a running total
	extraKey         // any other name ending in usage; adds to a sibling usageKey
	stepsKey         // partial usages, each possibly with a model
	inDetailsKey     // input breakdown
	outDetailsKey    // output breakdown
	cachedDetailsKey // cached input breakdown
	billedKey        // Cohere
	tokensKey        // nested counts, or the sibling of modalityKey

	// Counts.
	promptKey        // all input, including cached
	inputKey         // excludes cacheReadKey and cacheWriteKey
	toolKey          // tool results; not in promptKey
	outKey           // output tokens
	thoughtsKey      // reasoning; not in outKey
	totalKey         // input plus output
	topInKey         // input, outside a usage object
	topOutKey        // output, outside a usage object
	cacheReadKey     // not in inputKey
	cacheWriteKey    // not in inputKey
	shortCacheKey    // the part of cacheWriteKey kept for minutes
	longCacheKey     // the part of either write count kept for an hour or more
	cachedKey        // cache reads included in promptKey or inputKey
	includedWriteKey // cache writes included in promptKey or inputKey
	reasoningKey     // included in outKey, unless larger
	audioKey         // in counts: input audio
	audioOutKey      // only in counts
	audioCachedKey   // only in counts: the cached part of audioKey
	secondsKey
	imagesKey
	searchesKey

	numKeys
)

const (
	firstLabel  = idKey
	firstCount  = promptKey
	firstDetail = cacheReadKey // counts from here on mean the same at any depth of a usage
)

func (k key) isLabel() bool { return k >= firstLabel && k <= modalityKey }

func (k key) splitsCount() bool { return k >= inDetailsKey && k <= cachedDetailsKey }

// responseNames lists space-separated field names by key, each at most jsonscan.NameLen bytes.
type responseNames [numKeys]string

// commonNames are shared by many APIs, including unknown ones.
//
//nolint:gochecknoglobals // a table that is only read
var commonNames = responseNames{
	outputKey: "outputs", echoKey: "parameters schema input_schema json_schema properties variables",
	idKey: "id", modelKey: "model model_name model_version", typeKey: "type event event_type", statusKey: "status state",
	errorKey: "error errors last_error", indexKey: "index", tokensKey: "tokens",
	traceKey: "request_id event_id trace_id created created_at timestamp time", metadataKey: "metadata attributes labels",
	tierKey: "service_tier", finishKey: "finish_reason stop_reason",
	usageKey:  "usage total_usage cumulative_usage usage_info usage_stats",
	promptKey: "prompt", inputKey: "tokens_in in_tokens input_token_count",
	outKey:     "tokens_out out_tokens output_token_count completion_token_count",
	secondsKey: "seconds audio_seconds video_seconds duration_seconds",
	imagesKey:  "images image_count generated_images", searchesKey: "searches search_count",
}

// keyOf classifies a name of at most jsonscan.NameLen bytes. It treats input_tokens and inputTokens alike.
func keyOf(name []byte) key {
	var buffer [jsonscan.NameLen]byte
	plain := appendNormalized(buffer[:0], name)
	if k := responseKeys[string(plain)]; k != noKey {
		return k
	}
	switch {
	case bytes.HasSuffix(plain, []byte("usage")):
		return extraKey
	case bytes.HasSuffix(name, []byte("_id")), bytes.HasSuffix(name, []byte("Id")):
		return otherIDKey
	}
	return noKey
}

// appendNormalized lowercases name and drops _ and -.
func appendNormalized(dst, name []byte) []byte {
	for _, b := range name {
		switch {
		case b == '_' || b == '-':
			continue
		case b >= 'A' && b <= 'Z':
			b += 'a' - 'A'
		}
		dst = append(dst, b)
	}
	return dst
}

// responseKeys has the common names, and those of all dialects, in normalized form.
//
//nolint:gochecknoglobals // a table that is only read
var responseKeys = newResponseKeys()

func newResponseKeys() map[string]key {
	keys := map[string]key{}
	add := func(all *responseNames) {
		for k, names := range all {
			for name := range strings.FieldsSeq(names) {
				keys[string(appendNormalized(nil, []byte(name)))] = key(k)
			}
		}
	}
	add(&commonNames)
	for _, d := range dialects {
		add(&d.response)
	}
	return keys
}
