package llm

// cohere is Cohere's API.
//
//nolint:gochecknoglobals // a table that is only read
var cohere = dialect{
	endpoints: []endpoint{
		{paths: []string{"/chat"}, kind: Generation, maximum: "max_tokens", fields: fields{
			asModel: "model", asStream: "stream", asMaxOutput: "max_tokens",
			asMessages: "messages chat_history documents", asText: "message preamble", asDefinition: "tools tool_results",
		}},
	},
	response: responseNames{usageKey: "meta", billedKey: "billed_units", searchesKey: "search_units", outputKey: "generations"},
}
