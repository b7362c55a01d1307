package llm

import (
	"net/http"
	"strings"
	"testing"
)

// The usage in a JSON response is found for any endpoint, in the places and spellings of all providers.
func TestUsage(t *testing.T) {
	for _, c := range []struct {
		name, body string
		want       Usage
	}{
		{
			"OpenAI", `{"usage":{"prompt_tokens":32,"completion_tokens":5009,"total_tokens":5041,"completion_tokens_details":{"reasoning_tokens":5000}}}`,
			Usage{Input: 32, Output: 5009},
		},
		{
			"xAI, reasoning outside the output",
			`{"usage":{"prompt_tokens":32,"completion_tokens":9,"total_tokens":5041,"completion_tokens_details":{"reasoning_tokens":5000}}}`,
			Usage{Input: 32, Output: 5009},
		},
		{
			"the same without a total",
			`{"usage":{"prompt_tokens":32,"completion_tokens":9,"completion_tokens_details":{"reasoning_tokens":5000}}}`,
			Usage{Input: 32, Output: 5009},
		},
		{
			"Perplexity, whose total omits reasoning",
			`{"usage":{"prompt_tokens":33,"completion_tokens":7163,"total_tokens":7196,"reasoning_tokens":95305}}`,
			Usage{Input: 33, Output: 102468},
		},
		{
			"a total that has more", `{"usage":{"total_tokens":5041,"prompt_tokens":32,"completion_tokens":9}}`,
			Usage{Input: 32, Output: 5009},
		},
		{"Voyage's embeddings", `{"object":"list","data":[{"embedding":[0.1,0.2]}],"usage":{"total_tokens":5041}}`, Usage{Input: 5041}},
		{
			"text with a total alone", `{"choices":[{"message":{"content":"Four."}}],"usage":{"total_tokens":100}}`,
			Usage{Input: 7, Output: 93},
		},
		{
			"output and a total",
			`{"choices":[{"message":{"content":"Four."}}],"usage":{"completion_tokens":60,"total_tokens":100}}`,
			Usage{Input: 40, Output: 60},
		},
		{
			"DeepSeek's cache",
			`{"usage":{"prompt_tokens":100,"completion_tokens":9,"total_tokens":109,"prompt_cache_hit_tokens":64,"prompt_cache_miss_tokens":36}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"Kimi's cache", `{"usage":{"prompt_tokens":100,"completion_tokens":9,"total_tokens":109,"cached_tokens":64}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"Realtime's cache",
			`{"response":{"usage":{"total_tokens":109,"input_tokens":100,"output_tokens":9,"input_token_details":{"cached_tokens":64}}}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"Anthropic's cache",
			`{"usage":{"input_tokens":6,"cache_creation_input_tokens":30,"cache_read_input_tokens":64,"output_tokens":9}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"LiteLLM, with the names of both",
			`{"usage":{"completion_tokens":9,"prompt_tokens":100,"total_tokens":109,"prompt_tokens_details":{"cached_tokens":64},"cache_creation_input_tokens":30,"cache_read_input_tokens":64}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"LiteLLM without details",
			`{"usage":{"cache_read_input_tokens":64,"cache_creation_input_tokens":0,"prompt_tokens":100,"completion_tokens":9,"total_tokens":109}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"a proxy that leaves the cache out of OpenAI's names",
			`{"usage":{"prompt_tokens":6,"completion_tokens":9,"cache_creation_input_tokens":30,"cache_read_input_tokens":64}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"Anthropic's compaction",
			`{"usage":{"input_tokens":23000,"output_tokens":1000,"iterations":[{"type":"compaction","input_tokens":180000,"output_tokens":3500},{"type":"message","input_tokens":23000,"output_tokens":1000}]}}`,
			Usage{Input: 203000, Output: 4500},
		},
		{
			"Gemini", `{"candidates":[{"content":{"parts":[{"text":"Four."}]}}],"usageMetadata":{"promptTokenCount":32,"candidatesTokenCount":9,"thoughtsTokenCount":5000,"totalTokenCount":5041,"cachedContentTokenCount":16,"promptTokensDetails":[{"modality":"TEXT","tokenCount":32}]}}`,
			Usage{Input: 32, Cached: 16, Output: 5009},
		},
		{
			"Gemini with results of tools",
			`{"usageMetadata":{"promptTokenCount":32,"candidatesTokenCount":9,"toolUsePromptTokenCount":100,"totalTokenCount":141}}`,
			Usage{Input: 132, Output: 9},
		},
		{
			"Gemini in a list",
			`[{"candidates":[],"usageMetadata":{"promptTokenCount":32,"totalTokenCount":32}},{"usageMetadata":{"promptTokenCount":32,"candidatesTokenCount":9,"totalTokenCount":41}}]`,
			Usage{Input: 32, Output: 9},
		},
		{
			"Vertex's embeddings",
			`{"predictions":[{"embeddings":{"statistics":{"truncated":false,"token_count":6},"values":[0.1]}},{"embeddings":{"statistics":{"token_count":5}}}]}`,
			Usage{Input: 11},
		},
		{
			"Bedrock", `{"output":{"message":{"role":"assistant","content":[{"text":"Four."}]}},"usage":{"inputTokens":6,"outputTokens":9,"totalTokens":109,"cacheReadInputTokens":64,"cacheWriteInputTokens":30}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"Ollama", `{"message":{"role":"assistant","content":"Four."},"done":true,"prompt_eval_count":26,"eval_count":298}`,
			Usage{Input: 26, Output: 298},
		},
		{"Ollama's embeddings", `{"embeddings":[[0.1,0.2]],"prompt_eval_count":8}`, Usage{Input: 8}},
		{
			"Cohere", `{"text":"Four.","meta":{"billed_units":{"input_tokens":5,"output_tokens":418},"tokens":{"input_tokens":71,"output_tokens":418}}}`,
			Usage{Input: 5, Output: 418},
		},
		{
			"Cohere without what it bills",
			`{"message":{"content":[{"type":"text","text":"Four."}]},"usage":{"tokens":{"input_tokens":71.0,"output_tokens":418.0}}}`,
			Usage{Input: 71, Output: 418},
		},
		{
			"llama.cpp", `{"content":"Four.","tokens_predicted":9,"tokens_evaluated":100,"timings":{"cache_n":64,"prompt_n":36,"predicted_n":9}}`,
			Usage{Input: 100, Cached: 64, Output: 9},
		},
		{
			"TGI", `{"generated_text":"Four.","details":{"finish_reason":"length","generated_tokens":20,"prefill":[]}}`,
			Usage{Input: 7, Output: 20},
		},
		{
			"a proxy's envelope",
			`{"result":{"response":"Four.","usage":{"prompt_tokens":32,"completion_tokens":9}},"success":true}`,
			Usage{Input: 32, Output: 9},
		},
		{
			"zeros beside text",
			`{"choices":[{"message":{"content":"abcdefgh"}}],"usage":{"prompt_tokens":0,"completion_tokens":0,"total_tokens":0}}`,
			Usage{Input: 7, Output: 2},
		},
		{"zeros beside an embedding", `{"data":[{"embedding":[0.1]}],"usage":{"prompt_tokens":0,"total_tokens":0}}`, Usage{Input: 7}},
		{"a count of tokens, which is free", `{"input_tokens":2095}`, Usage{Input: 7}},
		{
			"usage that the model wrote",
			`{"content":[{"type":"tool_use","input":{"usage":{"input_tokens":1,"output_tokens":1}}}],"usage":{"input_tokens":32,"output_tokens":9}}`,
			Usage{Input: 32, Output: 9},
		},
		{
			"usage that the client wrote",
			`{"tools":[{"parameters":{"usage":{"input_tokens":1000}}}],"output":[],"usage":{"input_tokens":32,"output_tokens":9}}`,
			Usage{Input: 32, Output: 9},
		},
	} {
		for _, endpoint := range []Endpoint{Other, ChatCompletions, Messages} {
			call := Call{Endpoint: endpoint, Prompt: 7, MaxOutput: 100, CharsPerToken: 4}
			_, u, err := metered(t, call, http.Header{"Content-Type": {"application/json"}},
				&chunkedBody{text: []byte(c.body), sizes: []byte{6}})
			u.Exact = false // TestMeterStreams checks Exact
			if err != nil || u != c.want {
				t.Errorf("%s at endpoint %d: error %v\ngot  %+v\nwant %+v", c.name, endpoint, err, u, c.want)
			}
		}
	}
}

// Bedrock reports usage in the headers of responses in a model's own format.
func TestUsageOfHeader(t *testing.T) {
	h := http.Header{"Content-Type": {"application/json"}}
	for name, value := range map[string]string{"Input": "6", "Output": "9", "Cache-Read-Input": "64", "Cache-Write-Input": "30"} {
		h.Set("x-amzn-bedrock-"+name+"-token-count", value)
	}
	_, u, _ := metered(t, Call{Prompt: 7, CharsPerToken: 4}, h,
		&chunkedBody{text: []byte(`{"outputs":[{"text":"Four."}],"content":"` + strings.Repeat("a", 1000) + `"}`)})
	if want := (Usage{Input: 100, Cached: 64, Output: 9, Exact: true}); u != want {
		t.Errorf("usage %+v, want %+v", u, want)
	}
}
