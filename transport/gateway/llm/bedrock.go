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
		{paths: []string{"/model/{model}/count-tokens"}, is: Other, cost: free, fields: plainFields},
		{paths: []string{"/model/{model}/invoke"}, is: Messages, fields: invokeFields, maximumOf: invokeMaximum},
		{paths: []string{"/model/{model}/invoke-with-response-stream"}, is: Messages, fields: invokeFields, maximumOf: invokeMaximum, streams: true},
		{paths: []string{"/model/{model}/converse"}, is: Generation, fields: converseFields, maximum: converseMaximum},
		{paths: []string{"/model/{model}/converse-stream"}, is: Generation, fields: converseFields, maximum: converseMaximum, streams: true},
	},
	parts: partNames{labels: "toolUseId", files: "bytes", stored: "uri"},
	answer: answerNames{
		modalityKey: "ttl", usageKey: "amazon-bedrock-invocationMetrics", writtenKey: "generation outputText",
		readKey: "cacheReadInputTokenCount", madeKey: "cacheWriteInputTokens cacheWriteInputTokenCount",
	},
	usageHeaders: []usageHeader{
		{"X-Amzn-Bedrock-Input-Token-Count", inputKey},
		{"X-Amzn-Bedrock-Output-Token-Count", outKey},
		{"X-Amzn-Bedrock-Cache-Read-Input-Token-Count", readKey},
		{"X-Amzn-Bedrock-Cache-Write-Input-Token-Count", madeKey},
	},
	errorPaths: []string{
		"/model/{model}/invoke", "/model/{model}/invoke-with-response-stream", "/model/{model}/converse", "/model/{model}/converse-stream",
		"/model/{model}/count-tokens",
	},
	errors: &errorForm{
		requestID: "X-Amzn-Requestid", body: func(d Refusal) any { return bedrockError{d.Message, openAIBody(d)} },
		typeHeader: "X-Amzn-Errortype", typeOf: bedrockType,
	},
}

const converseMaximum = "inferenceConfig.maxTokens"

// invokeMaximum returns the field for the maximum of a model in InvokeModel, or "" if the model's name does not show its vendor.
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

// tierHeader is the header with the service tier of an answer to InvokeModel.
const tierHeader = "X-Amzn-Bedrock-Service-Tier"

// bedrockError is the body of an error in Amazon's API. Its SDKs read the message. Other clients can read OpenAI's fields.
type bedrockError struct {
	Message string `json:"message"`
	openAIError
}

// bedrockType returns Amazon's name for an error with that HTTP status.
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
	// In InvokeModel each vendor of models has its own fields: Anthropic, Amazon, Meta, Mistral, Cohere.
	invokeFields = fields{
		asObject:     "textGenerationConfig inferenceConfig",
		asMostOutput: "max_tokens max_gen_len textGenerationConfig.maxTokenCount inferenceConfig.maxTokens inferenceConfig.max_new_tokens",
		asMessages:   "messages chat_history texts", asText: "system prompt message inputText", asDefinition: "tools",
	}
	converseFields = fields{
		asObject: "inferenceConfig", asMostOutput: "inferenceConfig.maxTokens", asMessages: "messages", asText: "system", asDefinition: "toolConfig",
	}
)
