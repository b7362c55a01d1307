package llm

import (
	"net/http"
	"strings"
)

// bedrock is Amazon's API. frames.go reads its streams.
//
//nolint:gochecknoglobals // a table that is only read
var bedrock = dialect{
	endpoints: []endpoint{
		{paths: []string{"/model/{model}/count-tokens"}, kind: Other, cost: free, fields: plainFields},
		{paths: []string{"/model/{model}/invoke"}, kind: Messages, fields: invokeFields, maximumOf: invokeMaximum},
		{
			paths: []string{"/model/{model}/invoke-with-response-stream"}, kind: Messages, fields: invokeFields,
			maximumOf: invokeMaximum, streams: true,
		},
		{paths: []string{"/model/{model}/converse"}, kind: Generation, fields: converseFields, maximum: converseMaximum},
		{
			paths: []string{"/model/{model}/converse-stream"}, kind: Generation, fields: converseFields,
			maximum: converseMaximum, streams: true,
		},
	},
	parts: partNames{labels: "toolUseId", files: "bytes", stored: "uri"},
	response: responseNames{
		modalityKey: "ttl", usageKey: "amazon-bedrock-invocationMetrics", anyTextKey: "generation outputText",
		cacheReadKey: "cacheReadInputTokenCount", cacheWriteKey: "cacheWriteInputTokens cacheWriteInputTokenCount",
	},
	usageHeaders: []usageHeader{
		{"X-Amzn-Bedrock-Input-Token-Count", inputKey},
		{"X-Amzn-Bedrock-Output-Token-Count", outKey},
		{"X-Amzn-Bedrock-Cache-Read-Input-Token-Count", cacheReadKey},
		{"X-Amzn-Bedrock-Cache-Write-Input-Token-Count", cacheWriteKey},
	},
	errorPaths: []string{
		"/model/{model}/invoke", "/model/{model}/invoke-with-response-stream", "/model/{model}/converse", "/model/{model}/converse-stream",
		"/model/{model}/count-tokens",
	},
	errors: &errorFormat{
		requestID: "X-Amzn-Requestid", body: func(d Refusal) any { return bedrockError{d.Message, openAIBody(d)} },
		typeHeader: "X-Amzn-Errortype", typeOf: bedrockType,
	},
}

const converseMaximum = "inferenceConfig.maxTokens"

// invokeMaximum returns a model's max tokens field in InvokeModel, or "" for an unknown vendor.
func invokeMaximum(model string) string {
	switch {
	case strings.Contains(model, "amazon.nova"):
		return converseMaximum
	case strings.Contains(model, "amazon.titan-text"):
		return "textGenerationConfig.maxTokenCount"
	case strings.Contains(model, "meta."):
		return "max_gen_len"
	case containsAny(model, "mistral.", "cohere.command"):
		return "max_tokens"
	}
	return ""
}

// tierHeader carries InvokeModel's service tier.
const tierHeader = "X-Amzn-Bedrock-Service-Tier"

// bedrockError has a message for Amazon's SDKs, and OpenAI's fields for other clients.
type bedrockError struct {
	Message string `json:"message"`
	openAIError
}

func bedrockType(status int) string {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden:
		return "AccessDeniedException"
	case http.StatusNotFound:
		return "ResourceNotFoundException"
	case http.StatusTooManyRequests:
		return "ThrottlingException"
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return "ServiceUnavailableException"
	case http.StatusGatewayTimeout:
		return "ModelTimeoutException"
	}
	if status >= http.StatusInternalServerError {
		return "InternalServerException"
	}
	return "ValidationException"
}

//nolint:gochecknoglobals // part of the table
var (
	// InvokeModel fields differ by vendor: Anthropic, Amazon, Meta, Mistral, Cohere.
	invokeFields = fields{
		asObject:    "textGenerationConfig inferenceConfig",
		asMaxOutput: "max_tokens max_gen_len textGenerationConfig.maxTokenCount inferenceConfig.maxTokens inferenceConfig.max_new_tokens",
		asMessages:  "messages chat_history texts", asText: "system prompt message inputText", asDefinition: "tools",
	}
	converseFields = fields{
		asObject: "inferenceConfig", asMaxOutput: "inferenceConfig.maxTokens", asMessages: "messages",
		asText: "system", asDefinition: "toolConfig",
	}
)
