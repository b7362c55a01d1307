package llm

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// A dialect describes one provider's paths and field names. In a Call, Stated means that MaxOutput
// is not just the default, and Background that the estimate is charged if usage is missing.

// A sample is a request from the reference of an API, and the expected call. A text of 4 characters is 1 token.
type sample struct {
	path, body string
	want       Call
}

// samples returns at least one request for each known path.
func samples() []sample {
	const message = `"messages":[{"role":"user","content":"1234"}]`
	return []sample{
		// OpenAI and compatible APIs.
		{
			chatPath, `{"model":"m","max_completion_tokens":9,` + message + `}`,
			Call{Endpoint: ChatCompletions, Model: "m", Prompt: 5, MaxOutput: 9, Stated: true},
		},
		{
			"/openai/deployments/gpt/chat/completions", `{"model":"other",` + message + `}`,
			Call{Endpoint: ChatCompletions, Model: "gpt", Prompt: 5, MaxOutput: 4096},
		},
		{
			"/v1/agents/completions", `{"agent_id":"a","stream":true,` + message + `}`,
			Call{Endpoint: ChatCompletions, Stream: true, IncludeUsage: true, Prompt: 5, MaxOutput: 4096},
		},
		{
			"/v1/fim/completions", `{"model":"codestral","prompt":"1234","suffix":"5678"}`,
			Call{Endpoint: Completions, Model: "codestral", Prompt: 2, MaxOutput: 4096},
		},
		{
			"/v1/engines/davinci/completions", `{"prompt":"1234","max_tokens":3}`,
			Call{Endpoint: Completions, Model: "davinci", Prompt: 1, MaxOutput: 3, Stated: true},
		},
		{"/v1/completions", `{"model":"m","prompt":"1234"}`, Call{Endpoint: Completions, Model: "m", Prompt: 1, MaxOutput: 4096}},
		{responsesPath, `{"prompt":{"id":"pmpt_1","version":"2"},"input":"1234"}`, Call{Endpoint: Responses, Prompt: 2, MaxOutput: 4096}},
		{
			"/v1/responses/compact", `{"model":"m","input":[{"role":"user","content":"1234"}]}`,
			Call{Endpoint: Responses, Model: "m", Prompt: 5, MaxOutput: 4096},
		},
		{
			"/v1/threads/runs", `{"assistant_id":"a","thread":{` + message + `}}`,
			Call{Endpoint: Generation, Background: true, Prompt: 1, MaxOutput: 4096},
		},
		{
			"/v1/threads/t/runs", `{"assistant_id":"a","model":"m","max_completion_tokens":9}`,
			Call{Endpoint: Generation, Background: true, Model: "m", MaxOutput: 9, Stated: true},
		},
		{
			"/v1/threads/t/runs/r/submit_tool_outputs", `{"tool_outputs":[{"tool_call_id":"c","output":"1234"}]}`,
			Call{Endpoint: Generation, Background: true, Prompt: 5, MaxOutput: 4096},
		},
		{
			"/v1/images/generations", `{"model":"gpt-image-1","prompt":"1234","n":2}`,
			Call{Endpoint: Generation, Background: true, Model: "gpt-image-1", Prompt: 1, MaxOutput: 2000, Stated: true},
		},
		{
			"/v1/images/edits", `{"model":"gpt-image-1","prompt":"1234","images":[{"image_url":"data:image/png;base64,AA"}]}`, Call{
				Endpoint: Generation, Background: true, Model: "gpt-image-1", Prompt: 1001, MaxOutput: 1000, Stated: true,
			},
		},
		{"/v1/images/variations", `{"image":"a"}`, Call{Endpoint: Generation, Background: true, MaxOutput: 1000, Stated: true}},
		{
			"/v1/videos", `{"model":"sora","prompt":"1234"}`,
			Call{Endpoint: Generation, Background: true, Model: "sora", Prompt: 1, MaxOutput: 1000, Stated: true},
		},
		{
			"/v1/audio/speech", `{"model":"tts-1","input":"12345678","voice":"alloy"}`,
			Call{Endpoint: Generation, Model: "tts-1", Prompt: 2, Stated: true},
		},
		{"/v1/audio/transcriptions", `{"model":"whisper-1"}`, Call{Endpoint: Generation, Model: "whisper-1", Stated: true}},
		{"/v1/audio/translations", `{"model":"whisper-1"}`, Call{Endpoint: Generation, Model: "whisper-1", Stated: true}},
		{
			"/v1/moderations", `{"model":"omni-moderation-latest","input":"1234"}`,
			Call{Endpoint: Unknown, Model: "omni-moderation-latest", Prompt: 13},
		},
		{
			"/v1/batch/jobs", `{"input_files":["f"],"model":"mistral","endpoint":"/v1/chat/completions"}`,
			Call{Endpoint: Unknown, Model: "mistral", Background: true, Prompt: 19},
		},
		{
			"/v1/batches", `{"input_file_id":"f","endpoint":"/v1/chat/completions","completion_window":"24h"}`,
			Call{Endpoint: Unknown, Background: true, Prompt: 21},
		},

		// Anthropic.
		{
			messagesPath, `{"model":"claude","max_tokens":9,"system":"1234",` + message + `}`,
			Call{Endpoint: Messages, Model: "claude", Prompt: 6, MaxOutput: 9, Stated: true},
		},
		{
			"/v1/messages/batches",
			`{"requests":[{"custom_id":"a","params":{"model":"claude","max_tokens":9,` + message +
				`}},{"custom_id":"b","params":{"model":"claude","max_tokens":7,` + message + `}}]}`,
			Call{Endpoint: Messages, Model: "claude", Background: true, Prompt: 10, MaxOutput: 16, Stated: true},
		},
		{
			"/v1/complete", `{"model":"claude-2","prompt":"12345678","max_tokens_to_sample":9}`,
			Call{Endpoint: Generation, Model: "claude-2", Prompt: 2, MaxOutput: 9, Stated: true},
		},
		{"/v1/messages/count_tokens", `{"model":"claude",` + message + `}`, Call{Model: "claude"}},

		// Google.
		{
			"/v1beta/models/gemini-x:generateContent",
			`{"systemInstruction":{"parts":[{"text":"1234"}]},"contents":[{"role":"user","parts":[{"text":"1234"},{"inlineData":{"mimeType":"image/png","data":"AAAA"}}]}],"generationConfig":{"maxOutputTokens":9,"candidateCount":2,"temperature":1}}`,
			Call{Endpoint: Generation, Model: "gemini-x", Prompt: 1006, MaxOutput: 18, Stated: true},
		},
		{
			"/v1/projects/p/locations/l/publishers/google/models/gemini-x:streamGenerateContent",
			`{"contents":{"parts":{"text":"1234"}},"generation_config":{"max_output_tokens":9}}`,
			Call{Endpoint: Generation, Model: "gemini-x", Stream: true, Prompt: 1, MaxOutput: 9, Stated: true},
		},
		{
			"/v1beta/models/gemini-x:batchGenerateContent",
			`{"batch":{"input_config":{"requests":{"requests":[{"request":{"contents":[{"parts":[{"text":"1234"}]}]}}]}}}}`,
			Call{
				Endpoint: Generation, Model: "gemini-x", Background: true, Prompt: 1, MaxOutput: 4096,
			},
		},
		{
			"/v1beta/models/e:embedContent", `{"model":"models/e","content":{"parts":[{"text":"1234"}]}}`,
			Call{Endpoint: Embeddings, Model: "e", Prompt: 1, Stated: true},
		},
		{
			"/v1beta/models/e:batchEmbedContents", `{"requests":[{"content":{"parts":[{"text":"1234"}]}}]}`,
			Call{Endpoint: Embeddings, Model: "e", Prompt: 1, Stated: true},
		},
		{"/v1beta/models/gemini-x:countTokens", `{"contents":[]}`, Call{Model: "gemini-x"}},
		{
			"/v1/projects/p/locations/l/publishers/anthropic/models/claude:rawPredict",
			`{"anthropic_version":"vertex-2023-10-16","max_tokens":9,` + message + `}`,
			Call{
				Endpoint: Messages, Model: "claude", Prompt: 5, MaxOutput: 9, Stated: true,
			},
		},
		{
			"/v1/projects/p/locations/l/publishers/anthropic/models/claude:streamRawPredict", `{"max_tokens":9,` + message + `}`, Call{
				Endpoint: Messages, Model: "claude", Stream: true, Prompt: 5, MaxOutput: 9, Stated: true,
			},
		},
		{"/v1/projects/p/locations/l/publishers/anthropic/models/count-tokens:rawPredict", `{"model":"claude"}`, Call{Model: "claude"}},

		// Amazon.
		{
			"/model/anthropic.claude-v1:0/invoke", `{"anthropic_version":"bedrock-2023-05-31","max_tokens":9,` + message + `}`, Call{
				Endpoint: Messages, Model: "anthropic.claude-v1:0", Prompt: 5, MaxOutput: 9, Stated: true,
			},
		},
		{
			"/model/amazon.titan/invoke-with-response-stream", `{"inputText":"1234","textGenerationConfig":{"maxTokenCount":9}}`, Call{
				Endpoint: Messages, Model: "amazon.titan", Stream: true, Prompt: 1, MaxOutput: 9, Stated: true,
			},
		},
		{
			"/model/arn:aws:bedrock:us-east-1:1:inference-profile/us.nova/converse",
			`{"messages":[{"role":"user","content":[{"text":"1234"}]}],"inferenceConfig":{"maxTokens":9}}`,
			Call{
				Endpoint: Generation, Model: "arn:aws:bedrock:us-east-1:1:inference-profile/us.nova", Prompt: 5, MaxOutput: 9, Stated: true,
			},
		},
		{
			"/model/x/converse-stream",
			`{"messages":[{"role":"user","content":[{"image":{"format":"png","source":{"bytes":"AAAA"}}}]}]}`,
			Call{
				Endpoint: Generation, Model: "x", Stream: true, Prompt: 1004, MaxOutput: 4096,
			},
		},
		{"/model/x/count-tokens", `{"input":{}}`, Call{Model: "x"}},

		// Ollama.
		{
			"/api/chat", `{"model":"llama3",` + message + `}`,
			Call{Endpoint: Generation, Model: "llama3", Stream: true, Prompt: 5, MaxOutput: 4096},
		},
		{
			"/api/generate", `{"model":"llava","prompt":"1234","images":["AAAA"],"stream":false,"options":{"num_predict":9}}`, Call{
				Endpoint: Generation, Model: "llava", Prompt: 1001, MaxOutput: 9, Stated: true,
			},
		},
		{"/api/embed", `{"model":"e","input":["1234","5678"]}`, Call{Endpoint: Embeddings, Model: "e", Prompt: 2, Stated: true}},
		{"/api/embeddings", `{"model":"e","prompt":"1234"}`, Call{Endpoint: Embeddings, Model: "e", Prompt: 1, Stated: true}},
		{"/api/show", `{"model":"llama3"}`, Call{Model: "llama3"}},

		// Cohere.
		{
			"/v2/chat", `{"model":"command-a","max_tokens":9,` + message + `}`,
			Call{Endpoint: Generation, Model: "command-a", Prompt: 5, MaxOutput: 9, Stated: true},
		},
		{
			"/v1/chat", `{"model":"command-r","message":"1234","chat_history":[{"role":"USER","message":"1234"}]}`,
			Call{Endpoint: Generation, Model: "command-r", Prompt: 6, MaxOutput: 4096},
		},
		{
			"/v2/embed", `{"model":"embed-v4.0","input_type":"search_document","texts":["1234"]}`,
			Call{Endpoint: Embeddings, Model: "embed-v4.0", Prompt: 1, Stated: true},
		},
		{
			"/v2/rerank", `{"model":"rerank-v3.5","query":"1234","documents":["1234","5678"]}`,
			Call{Endpoint: Embeddings, Model: "rerank-v3.5", Prompt: 3, Stated: true},
		},

		// TGI, SGLang, vLLM and llama.cpp.
		{
			"/generate", `{"inputs":"1234","parameters":{"max_new_tokens":9}}`,
			Call{Endpoint: Generation, Prompt: 1, MaxOutput: 9, Stated: true},
		},
		{
			"/v2/models/llama/generate", `{"text_input":"1234","max_tokens":9}`,
			Call{Endpoint: Generation, Model: "llama", Prompt: 1, MaxOutput: 9, Stated: true},
		},
		{
			"/v2/models/llama/generate_stream", `{"text_input":"1234"}`,
			Call{Endpoint: Generation, Model: "llama", Stream: true, Prompt: 1, MaxOutput: 4096},
		},
		{
			"/endpoints/e/invocations", `{"messages":[{"role":"user","content":"1234"}],"max_tokens":9}`,
			Call{Endpoint: Generation, Prompt: 5, MaxOutput: 9, Stated: true},
		},
		{"/generate_stream", `{"inputs":"1234"}`, Call{Endpoint: Generation, Stream: true, Prompt: 1, MaxOutput: 4096}},
		{"/completion", `{"prompt":"1234","n_predict":-1}`, Call{Endpoint: Generation, Prompt: 1, MaxOutput: 4096}},
		{
			"/infill", `{"input_prefix":"1234","input_suffix":"5678","n_predict":9}`,
			Call{Endpoint: Generation, Prompt: 2, MaxOutput: 9, Stated: true},
		},
		{embeddingsPath, `{"model":"m","input":"1234"}`, Call{Endpoint: Embeddings, Model: "m", Prompt: 1, Stated: true}},
		{"/embedding", `{"content":"1234"}`, Call{Endpoint: Embeddings, Prompt: 1, Stated: true}},
		{"/reranking", `{"query":"1234"}`, Call{Endpoint: Embeddings, Prompt: 1, Stated: true}},
		{"/score", `{"model":"m","text_1":"1234","text_2":["5678"]}`, Call{Endpoint: Embeddings, Model: "m", Prompt: 2, Stated: true}},
		{"/classify", `{"model":"m","input":"1234"}`, Call{Endpoint: Embeddings, Model: "m", Prompt: 1, Stated: true}},
		{"/pooling", `{"model":"m","input":"1234"}`, Call{Endpoint: Embeddings, Model: "m", Prompt: 1, Stated: true}},

		// Calls that are free, and unknown paths.
		{"/tokenize", `{"content":"a"}`, Call{}},
		{"/detokenize", `{"tokens":[1]}`, Call{}},
		{"/apply-template", `{"messages":[]}`, Call{}},
		{"/v1/responses/input_tokens", `{"model":"m","input":"a"}`, Call{Model: "m"}},
		{"/v1/responses/resp_1/cancel", ``, Call{}},
		{"/v1/files", `not JSON`, Call{}},
		{"/v1/uploads", `{"filename":"a"}`, Call{}},
		{"/v1/vector_stores", `{"name":"a"}`, Call{}},
		{"/v1/threads", `{}`, Call{}},
		{"/v1/uploads/u/parts", ``, Call{}},
		{"/v1/uploads/u/complete", `{"part_ids":["p"]}`, Call{}},
		{"/v1/conversations", `{}`, Call{Endpoint: Unknown, Prompt: 1}},
		{"/v9/dreams", `{"stream":1,"model":"m","prompt":"1234"}`, Call{Endpoint: Unknown, Stream: true, Model: "m", Prompt: 10}},
		{
			"/v9/dreams", `{"n":2,"how":{"maxNewTokens":50,"max_input_tokens":900}}`,
			Call{Endpoint: Unknown, Prompt: 14, MaxOutput: 100, Stated: true},
		},
		{"/v9/dreams", `{"all":[{"max_tokens":5},{"max_tokens":7}]}`, Call{Endpoint: Unknown, Prompt: 11, MaxOutput: 12, Stated: true}},
		{"/v9/dreams", strings.Repeat("\xff", 1<<20), Call{Endpoint: Unknown, Prompt: 1000}},
		{"/v1/publishers/google/models/veo:predictLongRunning", `{}`, Call{Endpoint: Unknown, Model: "veo", Prompt: 1}},
		{"/v9/dreams", `[1]`, Call{Endpoint: Unknown, Prompt: 1}},
		{"/openai/deployments/gpt/dreams", ``, Call{Endpoint: Unknown, Model: "gpt"}},
	}
}

// Each path of each dialect has a sample, which is read correctly.
func TestDialects(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range samples() {
		for _, d := range dialects {
			for _, e := range d.endpoints {
				for _, pattern := range e.paths {
					if _, ok := matchPath(pattern, s.path); ok {
						seen[pattern] = true
					}
				}
			}
		}
		s.want.CharsPerToken = 4
		got, body, err := ReadCall(OpenAI, s.path, []byte(s.body), Options{})
		if err != nil || string(body) != s.body {
			t.Errorf("ReadCall(%s, %s): body %s, error %v", s.path, s.body, body, err)
		}
		if diff := cmp.Diff(s.want, got); diff != "" {
			t.Errorf("ReadCall(%s, %s) differs (-want +got):\n%s", s.path, s.body, diff)
		}
	}
	for _, d := range dialects {
		for _, e := range d.endpoints {
			for _, pattern := range e.paths {
				if !seen[pattern] {
					t.Errorf("no sample is at %s", pattern)
				}
			}
			if n := len(strings.Fields(strings.Join(e.fields[:], " "))); n > 64 {
				t.Errorf("%v has %d fields, which is more than a reader supports", e.paths, n)
			}
		}
	}
}

func TestResponseNamesDoNotConflict(t *testing.T) {
	for _, d := range append(dialects[:], &dialect{response: commonNames}) {
		for k, names := range d.response {
			for name := range strings.FieldsSeq(names) {
				if got := keyOf([]byte(name)); got != key(k) {
					t.Errorf("%s means %d, and %d in another dialect", name, k, got)
				}
			}
		}
	}
}
