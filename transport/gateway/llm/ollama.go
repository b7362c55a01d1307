package llm

// ollama is Ollama's own API. Its answers stream by default.
//
//nolint:gochecknoglobals // a table that is only read
var ollama = dialect{
	endpoints: []endpoint{
		{paths: []string{"/api/show"}, is: Other, cost: free, fields: plainFields},
		{paths: []string{"/api/chat", "/api/generate"}, is: Generation, streams: true, maximum: "options.num_predict", fields: fields{
			asModel: "model", asStream: "stream", asObject: "options", asMostOutput: "options.num_predict",
			asMessages: "messages", asText: "prompt suffix system images", asDefinition: "tools format",
		}},
	},
	answer:     answerNames{topInKey: "prompt_eval_count", topOutKey: "eval_count"},
	errorPaths: []string{"/api/chat", "/api/generate", "/api/embed", "/api/tags", "/api/show", "/api/ps", "/api/version", "/api/pull"},
	errors:     &errorForm{requestID: "X-Request-Id", body: func(d Refusal) any { return ollamaError{d.Message} }},
}

// ollamaError is the body of an error in Ollama's API. Clients show the text in error as the message.
type ollamaError struct {
	Error string `json:"error"`
}
