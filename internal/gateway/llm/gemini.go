package llm

import (
	"net/http"
	"strconv"
	"time"
)

// gemini is Google's API, also at Vertex.
//
//nolint:gochecknoglobals // a table that is only read
var gemini = dialect{
	endpoints: []endpoint{
		{paths: []string{"/{model}:countTokens"}, kind: Other, cost: free, fields: plainFields},
		{paths: []string{"/{model}:generateContent"}, kind: Generation, fields: geminiFields, maximum: geminiMaximum},
		{paths: []string{"/{model}:streamGenerateContent"}, kind: Generation, fields: geminiFields, maximum: geminiMaximum, streams: true},
		{paths: []string{"/{model}:batchGenerateContent"}, kind: Generation, background: true, fields: fields{asMessages: "batch"}},
		{
			paths: []string{"/{model}:embedContent", "/{model}:batchEmbedContents"}, kind: Embeddings, cost: promptOnly,
			fields: fields{asText: "content requests"},
		},
	},
	parts: partNames{
		labels: "mimeType mime_type thoughtSignature thought_signature", files: "fileUri file_uri", stored: "fileUri file_uri",
	},
	response: responseNames{
		usageKey: "usageMetadata statistics", stepUsageKey: "step_usage", candidateKey: "candidates",
		argumentsKey: "args", queriesKey: "webSearchQueries",
		tierKey: "trafficType", modalityKey: "modality", inDetailsKey: "input_tokens_by_modality",
		outDetailsKey:    "candidatesTokensDetails responseTokensDetails output_tokens_by_modality",
		cachedDetailsKey: "cacheTokensDetails cached_tokens_by_modality",
		promptKey:        "promptTokenCount total_input_tokens", inputKey: "token_count",
		toolKey: "toolUsePromptTokenCount total_tool_use_tokens",
		outKey:  "candidatesTokenCount responseTokenCount total_output_tokens", thoughtsKey: "thoughtsTokenCount total_thought_tokens",
		totalKey: "totalTokenCount", cachedKey: "cachedContentTokenCount total_cached_tokens", secondsKey: "total_audio_seconds",
	},
	errorPaths: []string{
		"/{model}:generateContent", "/{model}:streamGenerateContent", "/{model}:batchGenerateContent", "/{model}:countTokens",
		"/{model}:embedContent", "/{model}:batchEmbedContents",
	},
	errors: &errorFormat{requestID: "X-Request-Id", body: func(d Refusal) any { return googleBody(d) }},
}

const geminiMaximum = "generationConfig.maxOutputTokens"

// Google's servers accept both spellings of each name.
//
//nolint:gochecknoglobals // part of the table
var geminiFields = fields{
	asObject: "generationConfig generation_config",
	asMaxOutput: "generationConfig.maxOutputTokens generationConfig.max_output_tokens " +
		"generation_config.maxOutputTokens generation_config.max_output_tokens",
	asChoices: "generationConfig.candidateCount generationConfig.candidate_count " +
		"generation_config.candidateCount generation_config.candidate_count",
	asMessages: "contents", asText: "systemInstruction system_instruction", asDefinition: "tools",
}

type googleError struct {
	Error struct {
		Code    int         `json:"code"`
		Message string      `json:"message"`
		Status  string      `json:"status"`
		Details []retryInfo `json:"details,omitempty"`
	} `json:"error"`
}

// retryInfo is a google.rpc.RetryInfo.
type retryInfo struct {
	Type       string `json:"@type"`
	RetryDelay string `json:"retryDelay"` // in seconds, followed by s
}

func googleBody(d Refusal) googleError {
	var body googleError
	e := &body.Error
	e.Code, e.Message, e.Status = d.Status, d.Message, googleStatus(d.Status)
	if d.RetryAfter > 0 && d.RetryAfter < never && !d.Hard {
		e.Details = []retryInfo{{
			Type:       "type.googleapis.com/google.rpc.RetryInfo",
			RetryDelay: strconv.FormatInt(roundUp(d.RetryAfter, time.Second), 10) + "s",
		}}
	}
	return body
}

func googleStatus(status int) string {
	switch status {
	case http.StatusUnauthorized:
		return "UNAUTHENTICATED"
	case http.StatusForbidden:
		return "PERMISSION_DENIED"
	case http.StatusNotFound:
		return "NOT_FOUND"
	case http.StatusTooManyRequests:
		return "RESOURCE_EXHAUSTED"
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return "UNAVAILABLE"
	case http.StatusGatewayTimeout:
		return "DEADLINE_EXCEEDED"
	}
	if status >= http.StatusInternalServerError {
		return "INTERNAL"
	}
	return "INVALID_ARGUMENT"
}
