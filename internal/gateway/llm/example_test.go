package llm_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/gateway/llm"
)

// A request is estimated before it is forwarded, and changed so that the upstream reports usage.
func ExampleReadCall() {
	body := []byte(`{"model":"gpt-4o","stream":true,"max_tokens":100,"messages":[{"role":"user","content":"Why is the sky blue?"}]}`)
	call, send, err := llm.ReadCall(llm.OpenAI, "/v1/chat/completions", body, llm.Options{})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(call.Model, call.Prompt, call.MaxOutput)
	fmt.Printf("%.60s\n", send)
	// Output:
	// gpt-4o 9 100
	// {"stream_options":{"include_usage":true},"model":"gpt-4o","s
}

// A response is forwarded while it is read, and then charged by the usage that the upstream reports.
func ExampleRequest_NewMeter() {
	stream := `data: {"choices":[{"delta":{"content":"Rayleigh scattering."}}]}

data: {"choices":[],"usage":{"prompt_tokens":14,"completion_tokens":5}}

data: [DONE]

`
	q := llm.Request{Endpoint: llm.ChatCompletions, Stream: true, Prompt: 9, MaxOutput: 100, Stated: true}
	header := http.Header{"Content-Type": {"text/event-stream"}}
	body := q.NewMeter(header, io.NopCloser(strings.NewReader(stream)), func(r llm.Result) {
		u := r.Usage()
		fmt.Println(u.Input, u.Output, u.Exact)
	})
	defer body.Close()
	passed, err := io.ReadAll(body)
	fmt.Println(strings.Count(string(passed), "data:"), err)
	// Output:
	// 14 5 true
	// 2 <nil>
}
