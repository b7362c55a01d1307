package llm

import "net/http"

// openAI is OpenAI's API, also at Azure, Mistral, Groq, DeepSeek, vLLM, TGI, llama.cpp, Ollama and others.
//
//nolint:gochecknoglobals // a table that is only read
var openAI = dialect{
	endpoints: []endpoint{
		{
			paths: []string{"/responses/input_tokens", "/cancel", "/uploads", "/vector_stores", "/threads"}, kind: Other, cost: free,
			fields: plainFields,
		},
		{paths: []string{"/agents/completions"}, kind: ChatCompletions, fields: chatFields, maximum: "max_tokens"}, // Mistral
		{paths: []string{"/fim/completions"}, kind: Completions, fields: completionFields, maximum: "max_tokens"},  // Mistral
		{paths: []string{"/chat/completions"}, kind: ChatCompletions, fields: chatFields, maximum: "max_tokens", needsUsageOption: true},
		{
			paths: []string{"/engines/{model}/completions", "/completions"}, kind: Completions,
			fields: completionFields, maximum: "max_tokens", needsUsageOption: true,
		},
		{paths: []string{"/responses"}, kind: Responses, fields: responseFields, maximum: "max_output_tokens"},
		{paths: []string{"/responses/compact"}, kind: Responses, fields: responseFields},
		{paths: []string{"/threads/runs", "/runs", "/submit_tool_outputs"}, kind: Generation, background: true, fields: fields{
			asModel: "model", asStream: "stream", asMaxOutput: "max_completion_tokens",
			asMessages: "thread additional_messages tool_outputs", asText: "instructions additional_instructions", asDefinition: "tools",
		}},
		{
			paths: []string{"/images/generations", "/images/edits", "/images/variations"}, kind: Generation,
			cost: promptAndImages, background: true,
			fields: imageFields, makesImages: true,
		},
		{paths: []string{"/videos"}, kind: Generation, cost: promptAndImages, background: true, fields: imageFields},
		{
			paths: []string{"/audio/speech", "/audio/transcriptions", "/audio/translations"}, kind: Generation, cost: promptOnly,
			fields: fields{asModel: "model", asStream: "stream", asText: "input instructions prompt " + formFiles},
		},
		{paths: []string{"/files"}, kind: Other, cost: free, fields: plainFields, batch: UploadsFile},
		{paths: []string{"/moderations", "/conversations"}, kind: Unknown, cost: stored, fields: plainFields},
		{
			paths: []string{"/batches", "/batch/jobs"}, kind: Unknown, cost: stored, background: true, batch: RunsFiles,
			fields: fields{asModel: "model", asFiles: "input_file_id input_files"},
		},
		{paths: []string{"/uploads/{id}/parts"}, kind: Other, cost: free, fields: plainFields, batch: UploadsPart},
		{paths: []string{"/uploads/{id}/complete"}, kind: Other, cost: free, fields: plainFields, batch: JoinsParts},
	},
	parts: partNames{
		labels: "type role id call_id tool_call_id status detail format filename", encrypted: "encrypted_content",
		files: "image_url image images mask file_data file_id file_url", urls: "image_url video_url audio_url file_url",
		stored: "file_id file_url document_url",
	},
	response: responseNames{
		choicesKey: "choices", deltaKey: "delta", messageKey: "message", responseKey: "response", stepsKey: "per_model_usage",
		inDetailsKey: "prompt_tokens_details input_tokens_details input_token_details", cachedDetailsKey: "cached_tokens_details",
		outDetailsKey: "completion_tokens_details output_tokens_details output_token_details",
		outputKey:     "output", contentKey: "content", textKey: "reasoning_content reasoning refusal name", repeatedKey: "text",
		argumentsKey: "arguments", inFieldKey: "input",
		promptKey: "prompt_tokens", inputKey: "input_tokens", outKey: "completion_tokens output_tokens", reasoningKey: "reasoning_tokens",
		totalKey: "total_tokens", cachedKey: "cached_tokens num_cached_tokens prompt_cache_hit_tokens",
		includedWriteKey: "cache_write_tokens",
		longCacheKey:     "ttl_12h_tokens", audioKey: "audio_tokens", secondsKey: "prompt_audio_seconds billable_audio_seconds",
		searchesKey: "num_requests web_search_calls num_search_queries", durationKey: "duration", imageToolKey: "image_gen",
	},
	errorPaths: []string{"/chat/completions", "/responses"},
	errors:     &errorFormat{requestID: "X-Request-Id", body: func(d Refusal) any { return openAIBody(d) }},
}

//nolint:gochecknoglobals // part of the table
var (
	chatFields = fields{
		asModel: "model", asStream: "stream", asStreamOptions: "stream_options", asMaxOutput: "max_tokens max_completion_tokens n_predict",
		asChoices:  "n n_cmpl",
		asMessages: "messages", asText: "prediction", asDefinition: "tools functions response_format",
	}
	completionFields = fields{
		asModel: "model", asStream: "stream", asStreamOptions: "stream_options", asMaxOutput: "max_tokens n_predict", asChoices: "n n_cmpl",
		asBestOf: "best_of", asPrompts: "prompt", asText: "suffix",
	}
	responseFields = fields{
		asModel: "model", asStream: "stream", asBackground: "background", asMaxOutput: "max_output_tokens",
		asMessages: "input prompt", asText: "instructions", asDefinition: "tools text",
	}
	imageFields = fields{asModel: "model", asStream: "stream", asChoices: "n", asText: "prompt images mask " + formFiles}
)

type openAIError struct {
	Error struct {
		Message string  `json:"message"`
		Type    string  `json:"type"`
		Param   *string `json:"param"`
		Code    *string `json:"code"`
	} `json:"error"`
}

func openAIBody(d Refusal) openAIError {
	var body openAIError
	e := &body.Error
	e.Message = d.Message
	if d.Param != "" {
		e.Param = &d.Param
	}
	code := ""
	switch {
	case d.Status == http.StatusUnauthorized:
		e.Type, code = "invalid_request_error", "invalid_api_key"
	case d.Status == http.StatusRequestEntityTooLarge:
		e.Type, code = "invalid_request_error", "request_too_large"
	case d.Status == http.StatusTooManyRequests:
		e.Type, code = rateError(d)
	case d.Status == http.StatusServiceUnavailable:
		e.Type, code = "server_error", "service_unavailable"
	case d.Status >= http.StatusInternalServerError:
		e.Type = "server_error"
	default:
		e.Type = "invalid_request_error"
	}
	if code != "" {
		e.Code = &code
	}
	return body
}

// rateError returns the type and code by which clients decide whether to retry.
func rateError(d Refusal) (kind, code string) {
	switch {
	case d.Quota, d.Hard:
		return "insufficient_quota", "insufficient_quota"
	case d.Tokens:
		return "tokens", "rate_limit_exceeded"
	}
	return "requests", "rate_limit_exceeded"
}
