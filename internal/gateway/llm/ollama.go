package llm

// ollama is Ollama's own API. Its responses stream by default.
//
//nolint:gochecknoglobals // a table that is only read
var ollama = dialect{
	endpoints: []endpoint{
		{paths: []string{"/api/show"}, kind: Other, cost: free, fields: plainFields},
		{paths: []string{"/api/chat", "/api/generate"}, kind: Generation, streams: true, maximum: "options.num_predict", fields: fields{
			asModel: "model", asStream: "stream", asObject: "options", asMaxOutput: "options.num_predict",
			asMessages: "messages", asText: "prompt suffix system images", asDefinition: "tools format",
		}},
	},
	response:   responseNames{topInKey: "prompt_eval_count", topOutKey: "eval_count"},
	errorPaths: []string{"/api/chat", "/api/generate", "/api/embed", "/api/tags", "/api/show", "/api/ps", "/api/version", "/api/pull"},
	errors:     &errorFormat{requestID: "X-Request-Id", body: func(d Refusal) any { return ollamaError{d.Message} }},
}

// Ollama clients show an ollamaError's text as the message.
type ollamaError struct {
	Error string `json:"error"`
}
