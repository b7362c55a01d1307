package llm

import "testing"

// A style is a route's API family. The endpoint Other covers known calls that are free.

// Endpoints match by suffix, ignoring case, and across styles where servers offer both.
func TestEndpointOf(t *testing.T) {
	cases := []struct {
		path              string
		openAI, anthropic Endpoint
	}{
		{"/v1/chat/completions", ChatCompletions, ChatCompletions},
		{"/api/v1//chat/./completions/", ChatCompletions, ChatCompletions},
		{"/v1/models/../chat/completions", ChatCompletions, ChatCompletions},
		{"/v1/completions", Completions, Completions},
		{"/openai/deployments/gpt/embeddings", Embeddings, Embeddings},
		{"/v1/responses", Responses, Responses},
		{"/v1/responses/resp_1", Unknown, Unknown},
		{"/v1/messages", Messages, Messages},
		{"/anthropic/messages", Unknown, Messages},
		{"/v1/threads/t/messages", Unknown, Messages},
		{"/v1/messages/count_tokens", Other, Other},
		{"/v1/models", Unknown, Unknown},
		{"/v1/Chat/Completions", ChatCompletions, ChatCompletions},
		{"/V1//CHAT/Completions/", ChatCompletions, ChatCompletions},
		{"/Proxy/v1/models/../Responses", Responses, Responses},
		{"/V1/Messages", Messages, Messages},
		{"/V1/Messages/Count_Tokens", Other, Other},
		{"/Anthropic/Messages", Unknown, Messages},
		{"/v1beta/models/gemini:GenerateContent", Generation, Generation},
		{"/v1/Chat/Completions2", Unknown, Unknown},
		{"/", Unknown, Unknown},
		{"", Unknown, Unknown},
	}
	for _, c := range cases {
		if got := EndpointOf(OpenAI, c.path); got != c.openAI {
			t.Errorf("EndpointOf(OpenAI, %q) = %d, want %d", c.path, got, c.openAI)
		}
		if got := EndpointOf(Anthropic, c.path); got != c.anthropic {
			t.Errorf("EndpointOf(Anthropic, %q) = %d, want %d", c.path, got, c.anthropic)
		}
	}
}
