package llm

// servers is the dialect for the native APIs of llama.cpp, TGI, SGLang, Triton and older vLLM,
// including those hosted on SageMaker. It also has the paths for embeddings and scores, which many
// APIs share.
//
//nolint:gochecknoglobals // a table that is only read
var servers = dialect{
	endpoints: []endpoint{
		{paths: []string{"/tokenize", "/detokenize", "/apply-template"}, kind: Other, cost: free, fields: plainFields},
		{paths: []string{"/models/{model}/generate", "/generate", "/invocations"}, kind: Generation, fields: generateFields},
		{paths: []string{"/models/{model}/generate_stream", "/generate_stream"}, kind: Generation, fields: generateFields, streams: true},
		{paths: []string{"/completion", "/infill"}, kind: Generation, maximum: "n_predict", fields: fields{
			asModel: "model", asStream: "stream", asMaxOutput: "n_predict max_tokens", asChoices: "n n_cmpl",
			asPrompts: "prompt", asText: "input_prefix input_suffix input_extra",
		}},
		{
			paths: []string{
				"/embeddings", "/embedding", "/embed", "/rerank", "/reranking", "/score", "/classify", "/pooling",
			}, kind: Embeddings, cost: promptOnly,
			fields: fields{
				asModel: "model", asMessages: "input inputs prompt content messages texts documents text_1 text_2", asText: "query images",
			},
		},
	},
	response: responseNames{
		usageKey: "token_usage details timings", outputKey: "token", repeatedKey: "generated_text",
		inputKey: "input_length prompt_n", outKey: "generated_tokens predicted_n", cacheReadKey: "cache_n",
		topInKey: "tokens_evaluated", topOutKey: "tokens_predicted",
	},
}

//nolint:gochecknoglobals // part of the table
var generateFields = fields{
	asModel: "model", asStream: "stream", asObject: "parameters sampling_params", asChoices: "n",
	asMaxOutput: "parameters.max_new_tokens sampling_params.max_new_tokens max_tokens",
	asPrompts:   "inputs text prompt", asMessages: "messages", asText: "text_input",
}
