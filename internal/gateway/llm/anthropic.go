package llm

import "net/http"

// anthropic is Anthropic's API, also on Vertex. Bedrock uses the same bodies.
//
//nolint:gochecknoglobals // a table that is only read
var anthropic = dialect{
	endpoints: []endpoint{
		{paths: []string{"/messages/count_tokens", "/count-tokens:rawPredict"}, kind: Other, cost: free, fields: plainFields},
		{paths: []string{"/v1/messages"}, anthropic: []string{"/messages"}, kind: Messages, fields: messageFields, maximum: "max_tokens"},
		{paths: []string{"/messages/batches"}, kind: Messages, background: true, fields: fields{
			asRequests: "requests", asObject: "requests.params", asModel: "requests.params.model",
			asMaxOutput: "requests.params.max_tokens",
			asMessages:  "requests.params.messages", asText: "requests.params.system", asDefinition: "requests.params.tools",
		}},
		{paths: []string{"/v1/complete"}, kind: Generation, fields: fields{
			asModel: "model", asStream: "stream", asMaxOutput: "max_tokens_to_sample", asText: "prompt",
		}},
		{paths: []string{"/{model}:rawPredict"}, kind: Messages, fields: messageFields, maximum: "max_tokens"},
		{paths: []string{"/{model}:streamRawPredict"}, kind: Messages, fields: messageFields, maximum: "max_tokens", streams: true},
	},
	parts: partNames{labels: "tool_use_id media_type ttl signature encrypted_index", files: "data", urls: "source"},
	response: responseNames{
		textKey: "partial_json", anyTextKey: "completion", repeatedKey: "thinking",
		stepsKey: "iterations", cacheReadKey: "cache_read_input_tokens", cacheWriteKey: "cache_creation_input_tokens",
		stepUsageKey: "model_usage", shortCacheKey: "ephemeral_5m_input_tokens", longCacheKey: "ephemeral_1h_input_tokens",
		reasoningKey: "thinking_tokens", searchesKey: "web_search_requests", statusKey: "processing_status",
		speedKey: "speed", regionKey: "inference_geo",
	},
	errorPaths: []string{"/v1/messages", "/v1/messages/count_tokens", "/v1/messages/batches"},
	errors:     &errorFormat{requestID: "Request-Id", body: func(d Refusal) any { return anthropicBody(d) }},
}

//nolint:gochecknoglobals // part of the table
var messageFields = fields{
	asModel: "model", asStream: "stream", asMaxOutput: "max_tokens", asMessages: "messages", asText: "system", asDefinition: "tools",
}

type anthropicError struct {
	Type  string `json:"type"`
	Error struct {
		Type    string `json:"type"`
		Message string `json:"message"`
	} `json:"error"`
	RequestID string `json:"request_id,omitempty"`
}

func anthropicBody(d Refusal) anthropicError {
	body := anthropicError{Type: "error", RequestID: d.RequestID}
	body.Error.Message = d.Message
	body.Error.Type = anthropicType(d.Status)
	return body
}

func anthropicType(status int) string {
	switch status {
	case http.StatusUnauthorized:
		return "authentication_error"
	case http.StatusForbidden:
		return "permission_error"
	case http.StatusNotFound:
		return "not_found_error"
	case http.StatusRequestEntityTooLarge:
		return "request_too_large"
	case http.StatusTooManyRequests:
		return "rate_limit_error"
	case http.StatusGatewayTimeout:
		return "timeout_error"
	}
	if status >= http.StatusInternalServerError {
		return "api_error"
	}
	return "invalid_request_error"
}
