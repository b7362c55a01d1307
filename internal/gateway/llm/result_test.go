package llm

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/money"
)

// A Result's Basis is the source of its counts: NoWork if no model ran, Pending if the work is
// unfinished, Uncounted if an unknown API showed neither usage nor output. An object, such as a
// background job, outlives its call: Work says that the call started work on one, and Sightings are
// its usage in later reads.

func sse(events ...string) string { return "data: " + strings.Join(events, "\n\ndata: ") + "\n\n" }

// meterFor infers the Content-Type from the response text.
func meterFor(t *testing.T, path, body, reply string, sizes []byte, done func(Result)) *Meter {
	t.Helper()
	q, err := Inspect(OpenAI, &url.URL{Path: path}, http.Header{}, []byte(body), Options{})
	if err != nil {
		t.Fatalf("%s %s: %v", path, body, err)
	}
	h := http.Header{"Content-Type": {"application/json"}}
	switch {
	case strings.HasPrefix(reply, "data:"), strings.HasPrefix(reply, "event:"):
		h = eventStream()
	case strings.HasPrefix(reply, "<"), strings.HasPrefix(reply, "\t"):
		h.Set("Content-Type", "text/html")
	case strings.Contains(reply, ":exception-type"):
		h.Set("Content-Type", "application/vnd.amazon.eventstream")
	}
	return q.NewMeter(h, &chunkedBody{text: []byte(reply), sizes: sizes}, done)
}

// resultOf also checks that chunking does not matter.
func resultOf(t *testing.T, path, body, reply string) Result {
	t.Helper()
	var all []Result
	for _, sizes := range [][]byte{nil, {0}, {16}} {
		_, _ = io.Copy(io.Discard, meterFor(t, path, body, reply, sizes, func(r Result) { all = append(all, r) }))
		if diff := cmp.Diff(all[0], all[len(all)-1]); diff != "" {
			t.Errorf("%s in pieces of %v differs from the whole:\n%s", reply, sizes, diff)
		}
	}
	return all[0]
}

const (
	hello       = `{"model":"m","messages":[{"role":"user","content":"abcd"}]}`
	helloStream = `{"model":"m","stream":true,"messages":[{"role":"user","content":"abcd"}]}`
)

// Usage is split into the kinds that providers price, and no token is in two of them.
func TestKinds(t *testing.T) {
	const (
		in, cached, write, long, audioIn = money.Input, money.Cached, money.CacheWrite, money.CacheWriteLong, money.InputAudio
		out, reasoning, audioOut         = money.Output, money.Reasoning, money.OutputAudio
	)
	for _, c := range []struct {
		name, reply, tier string
		want              money.Counts
	}{
		{
			"OpenAI's chat", `{"service_tier":"flex","usage":{"prompt_tokens":100,"completion_tokens":50,"total_tokens":150,
			"prompt_tokens_details":{"cached_tokens":20,"cache_write_tokens":30,"audio_tokens":10},"completion_tokens_details":{"reasoning_tokens":15,"audio_tokens":5}}}`,
			"flex",
			money.Counts{in: 40, cached: 20, write: 30, audioIn: 10, out: 30, reasoning: 15, audioOut: 5},
		},
		{
			"OpenAI's tools", `{"output":[{"type":"web_search_call"},{"type":"image_generation_call"}],"usage":{"input_tokens":100,"output_tokens":50,
			"input_tokens_details":{"cache_write_tokens":30,"cache_write_tokens_details":{"ttl_12h_tokens":10}}},
			"tool_usage":{"image_gen":{"input_tokens":7,"output_tokens":4000,"total_tokens":4007},"web_search":{"num_requests":3}}}`,
			"",
			money.Counts{in: 77, write: 20, long: 10, out: 4050, money.Images: 1, money.Searches: 3},
		},
		{
			"Anthropic's stream",
			sse(`{"type":"message_start","message":{"usage":{"input_tokens":5,"cache_read_input_tokens":20,"cache_creation_input_tokens":30,`+
				`"cache_creation":{"ephemeral_5m_input_tokens":10,"ephemeral_1h_input_tokens":20},"output_tokens":1,"service_tier":"priority"}}}`,
				`{"type":"message_delta","usage":{"input_tokens":9,"cache_read_input_tokens":20,"cache_creation_input_tokens":30,"output_tokens":50,`+
					`"server_tool_use":{"web_search_requests":2}}}`),
			"priority",
			money.Counts{in: 9, cached: 20, write: 10, long: 20, out: 50, money.Searches: 2},
		},
		{
			"Gemini", `{"candidates":[{"groundingMetadata":{"webSearchQueries":["a","b"]}}],"usageMetadata":{"promptTokenCount":100,"cachedContentTokenCount":30,
			"candidatesTokenCount":50,"thoughtsTokenCount":200,"totalTokenCount":350,"trafficType":"ON_DEMAND",
			"promptTokensDetails":[{"modality":"TEXT","tokenCount":40},{"tokenCount":60,"modality":"AUDIO"}],
			"cacheTokensDetails":[{"modality":"AUDIO","tokenCount":25}],"candidatesTokensDetails":[{"modality":"AUDIO","tokenCount":45}]}}`,
			"on_demand",
			money.Counts{in: 35, cached: 30, audioIn: 35, out: 5, reasoning: 200, audioOut: 45, money.Searches: 2},
		},
		{
			"Gemini's interactions",
			sse(`{"event_type":"interaction.completed","interaction":{"usage":{"total_input_tokens":10,"total_output_tokens":15,` +
				`"total_thought_tokens":25,"total_tokens":50,"input_tokens_by_modality":[{"modality":"audio","tokens":4}]}}}`),
			"",
			money.Counts{in: 6, audioIn: 4, out: 15, reasoning: 25},
		},
		{
			"Bedrock", `{"serviceTier":{"type":"reserved"},"usage":{"inputTokens":6,"outputTokens":9,"totalTokens":45,"cacheWriteInputTokens":30,
			"cacheDetails":[{"ttl":"1h","inputTokens":20},{"ttl":"5m","inputTokens":10}]}}`,
			"reserved",
			money.Counts{in: 6, write: 10, long: 20, out: 9},
		},
		{
			"Cohere, whose cache is not billed",
			`{"usage":{"billed_units":{"input_tokens":400,"output_tokens":20},"tokens":{"input_tokens":1800,"output_tokens":45},"cached_tokens":1000}}`,
			"",
			money.Counts{in: 400, out: 20},
		},
		{
			"seconds, and tokens by the text", `{"text":"abcdefgh","usage":{"type":"duration","seconds":2.5}}`, "",
			money.Counts{in: 5, out: 2, money.Seconds: 3},
		},
	} {
		r := resultOf(t, chatPath, hello, c.reply)
		if got := r.Counts(); got != c.want || r.ServiceTier != c.tier || r.Basis != Reported {
			t.Errorf("%s: basis %d, tier %q, want %q\ngot  %v\nwant %v", c.name, r.Basis, r.ServiceTier, c.tier, got, c.want)
		}
	}
}

// Usage is found at any depth, each choice counts once, and the last complete report wins. Errors
// without output are free.
func TestResults(t *testing.T) {
	const (
		small = `{"prompt_tokens":10,"completion_tokens":5}`
		large = `{"prompt_tokens":90,"completion_tokens":70}`
		start = `{"type":"message_start","message":{"usage":{"input_tokens":900,"output_tokens":1}}}`
		busy  = `{"type":"error","error":{"message":"too busy"}}`
	)
	exception := strings.Replace(frame("busy-012", `{"message":"too busy"}`),
		"\x0b:event-type\x07\x00\x08busy-012", "\x0f:exception-type\x07\x00\x04busy", 1)
	for _, c := range []struct {
		name, path, body, reply string
		in, out                 int64
		basis                   Basis
	}{
		{"deep", "/v9/x", `{}`, `{"a":{"b":[{"c":{"meterUsage":` + small + `}}]}}`, 10, 5, Reported},
		{"under another name", "/v9/x", `{}`, `{"bill":{"input_tokens":10,"output_tokens":5}}`, 10, 5, Reported},
		{"other counts beside usage", "/v9/x", `{}`, sse(`{"r":{"usage":`+small+`}}`, `{"limits":`+large+`}`), 10, 5, Reported},
		{
			"parts inside the whole", "/v9/x", `{}`,
			`{"steps":[{"usage":` + small + `},{"usage":` + small + `}],"usage":` + large + `}`, 90, 70, Reported,
		},
		{"parts alone", "/v9/x", `{}`, `{"steps":[{"usage":` + small + `},{"usage":` + small + `}]}`, 20, 10, Reported},
		{"a list of results", "/v9/x", `{}`, `[{"usage":` + small + `},{"usage":` + small + `}]`, 20, 10, Reported},
		{"tools above the usage", "/v9/x", `{}`, `{"r":{"usage":` + small + `},"search_usage":` + large + `}`, 100, 75, Reported},
		{"a tool in the output", responsesPath, `{}`, `{"output":[{"svg_usage":` + large + `}],"usage":` + small + `}`, 100, 75, Reported},
		{
			"parts with steps", "/v9/x", `{}`,
			`{"all":[{"usage":` + small + `},{"usage":{"iterations":[` + small + `,` + large + `]}}]}`, 110, 80, Reported,
		},
		{
			"the same twice", chatPath, hello,
			`{"usage":` + small + `,"x_groq":{"usage":` + small + `},"timings":{"prompt_n":10,"predicted_n":5}}`, 10, 5, Reported,
		},
		{"a lower last report", chatPath, helloStream, sse(`{"usage":`+large+`}`, `{"usage":`+small+`}`), 10, 5, Reported},
		{
			"each choice", chatPath, helloStream,
			sse(`{"choices":[{"index":0}],"usage":`+small+`}`, `{"choices":[{"index":1}],"usage":`+small+`}`,
				`{"choices":[{"index":0}],"usage":`+large+`}`),
			100, 75, Reported,
		},
		{
			"each choice, and then the whole", chatPath, helloStream,
			sse(`{"choices":[{"index":0}],"usage":`+small+`}`, `{"choices":[{"index":1}],"usage":`+small+`}`,
				`{"choices":[],"usage":`+large+`}`),
			90, 70, Reported,
		},
		{
			"each choice after its end", chatPath, helloStream,
			sse(`{"choices":[{"index":1,"finish_reason":"stop"}]}`, `{"choices":[],"usage":`+small+`}`,
				`{"choices":[{"index":0,"finish_reason":"stop"}]}`, `{"choices":[],"usage":`+small+`}`),
			20, 10, Reported,
		},
		{
			"numbered events", "/v9/x", `{"stream":true}`,
			sse(`{"index":0,"usage":`+small+`}`, `{"index":1,"usage":`+large+`}`), 90, 70, Reported,
		},
		{
			"numbered choices", "/v9/x", `{"n":2,"stream":true}`,
			sse(`{"index":0,"usage":`+small+`}`, `{"index":1,"usage":`+large+`}`), 100, 75, Reported,
		},
		{
			"a client's schema", chatPath, helloStream,
			sse(`{"tools":[{"parameters":{"usage":` + small + `}}],"delta":"abcd"}`), 5, 1, Estimated,
		},

		{"a free path with usage", "/v1/threads", `{}`, `{"usage":` + small + `}`, 10, 5, Reported},
		{"a free path", "/v1/messages/count_tokens", hello, `{"input_tokens":2095}`, 0, 0, NoWork},
		{"a stored conversation", "/v1/conversations", `{"items":[]}`, `{"id":"c"}`, 0, 0, NoWork},
		{"nothing at an unknown path", "/v9/x", `{"title":"a b"}`, `{"title":"a b"}`, 0, 0, Uncounted},
		{
			"text at an unknown path", "/v9/x", `{}`, sse(`{"at":"2026-01-01T00:00:00Z","bit":{"says":"one two "}}`,
				`{"bit":{"says":"three four"}}`), 1, 5, Estimated,
		},

		{"an error as the body", chatPath, hello, `{"error":{"code":503}}`, 0, 0, NoWork},
		{"an error as text", "/api/chat", hello, `{"error":"busy"}`, 0, 0, NoWork},
		{"an error after the start", "/v1/messages", helloStream, sse(start, busy), 0, 0, NoWork},
		{"an event that is named error", "/v9/x", `{}`, "event: error\n" + sse(`{"why":"too busy"}`), 0, 0, NoWork},
		{"a failed response", responsesPath, `{"input":"a","background":true}`, `{"id":"r","status":"failed"}`, 0, 0, NoWork},
		{"a page", chatPath, hello, `<html>Sign in</html>`, 0, 0, NoWork},
		{"an exception of Bedrock", "/model/m/converse-stream", hello, exception, 0, 0, NoWork},
		{
			"an error after a start that counts output", "/v1/messages", helloStream,
			sse(strings.Replace(start, ":1}", ":8}", 1), busy), 0, 0, NoWork,
		},
		{"an error as the finish_reason", chatPath, helloStream, sse(`{"choices":[{"finish_reason":"error"}]}`), 0, 0, NoWork},
		{"an error in plain text", chatPath, helloStream, "event: error\n" + sse("overloaded"), 0, 0, NoWork},
		{"an error outside of events", chatPath, helloStream, "event: x\n\n{\n \"error\": {}\n}\n", 0, 0, NoWork},
		{
			"a client's metadata", responsesPath, `{"input":"a","background":true,"max_output_tokens":50}`,
			`{"id":"r","status":"queued","metadata":{"error":"x","status":"failed"}}`, 1, 50, Pending,
		},
		{
			"a question to an agent", "/v9/agents/a1", `{"riddle":"why"}`,
			`{"agent_id":"a1","reply":"so","usage":` + small + `}`, 10, 5, Reported,
		},
		{"JSON that is called HTML", chatPath, hello, "\t" + `{"usage":` + small + `}`, 10, 5, Reported},
		{"no error", chatPath, hello, `{"error":null,"errors":[],"choices":[]}`, 5, 0, Estimated},
		{"an error after output", "/v1/messages", helloStream, sse(start, `{"delta":{"text":"abcdefgh"}}`, busy), 900, 3, Interrupted},
		{"an error with usage", responsesPath, `{"input":"a"}`, `{"status":"failed","usage":` + small + `}`, 10, 5, Reported},
	} {
		r := resultOf(t, c.path, c.body, c.reply)
		if u := r.Usage(); u.Input != c.in || u.Output != c.out || r.Basis != c.basis {
			t.Errorf("%s: %+v with basis %d, want input %d, output %d, basis %d", c.name, u, r.Basis, c.in, c.out, c.basis)
		}
	}
}

// This holds even if the path contains the response's ID.
func TestOrdinaryCallsLeaveNoObject(t *testing.T) {
	const reply = `{"id":"x1","status":"completed","output":"a","usage":{"input_tokens":10,"output_tokens":5}}`
	for _, path := range []string{
		chatPath, responsesPath, "/v1/x1/chat/completions", "/v9/dreams", "/v9/night/dreams", "/v1/models/m-1:predict",
	} {
		if r := resultOf(t, path, hello, reply); r.Work != nil || r.Sightings != nil || r.Usage().Output != 5 {
			t.Errorf("%s: %+v, want only a charge", path, r)
		}
	}
}

// A client cannot choose the object to which its call is charged.
func TestIDInMetadata(t *testing.T) {
	run := `{"id":"run1","metadata":{"id":"runs","thread_id":"t1"},"status":"completed","usage":{"input_tokens":10,"output_tokens":5}}`
	if r := resultOf(t, "/v1/threads/t1/runs", `{"stream":true}`, sse(run, run)); r.Work == nil ||
		*r.Work != (Work{ID: "run1", IsNew: true}) {
		t.Errorf("work %+v, want a new run1", r.Work)
	}
}

// Each model that a request names is found, and nothing that only looks like one.
func TestModelsOfRequest(t *testing.T) {
	for _, c := range []struct {
		path, fields string
		want         []string
	}{
		{chatPath, `"models":["m","a","b"]`, []string{"a", "b"}},
		{chatPath, `"Fallbacks":["a",{"model":"b"}],"plugins":[{"judge_model":"c","excluded_models":["d"]}]`, []string{"a", "b", "c"}},
		{"/v1/messages", `"fallbacks":"default","tools":[{"model":"a"},{"parameters":{"model":"b"}}]`, []string{"a", "b"}},
		{
			"/v1/messages", `"metadata":{"model":"a"},"tools":[{"input_examples":[{"model":"b"}],"function":{"model":"c"},"parameters":{"properties":{"model":"d"}}}]`, nil,
		},
		{"/v9/agents", `"agent":{"model":{"id":"a"}},"attributes":{"model":"b"}`, []string{"a"}},
	} {
		q, err := Inspect(OpenAI, &url.URL{Path: c.path}, http.Header{}, []byte(`{"model":"m",`+c.fields+`}`), Options{})
		if diff := cmp.Diff(c.want, q.Models); err != nil || q.Model != "m" || diff != "" {
			t.Errorf("%s: model %q, error %v, others differ (-want +got):\n%s", c.fields, q.Model, err, diff)
		}
	}
	many := `{"models":["` + strings.Join(strings.Split("abcdefghijklmnopq", ""), `","`) + `"]}`
	if _, _, err := ReadCall(OpenAI, chatPath, []byte(many), Options{}); err == nil ||
		!strings.Contains(err.Error(), "more than 16 models") {
		t.Errorf("17 models: error %v, want one with the bound", err)
	}
}

// Estimates are within a factor of two of both coarse and fine tokenizers.
func TestEstimateOfScripts(t *testing.T) {
	for _, c := range []struct {
		name, text   string
		coarse, fine int64
	}{
		{"English", strings.Repeat("The cat sat on the mat. ", 10), 70, 71},
		{"digits", strings.Repeat("3141592653", 12), 40, 120},
		{"Chinese", strings.Repeat("今天的天气很好。", 10), 55, 190},
		{"Chinese in escapes", strings.Repeat(`\u4eca\u5929\u7684\u5929\u6c14\u5f88\u597d\u3002`, 10), 55, 190},
	} {
		r := resultOf(t, "/v1/completions", `{"stream":true,"prompt":"`+c.text+`"}`, sse(`{"choices":[{"text":"`+c.text+`"}]}`))
		if u := r.Usage(); min(u.Input, u.Output)*2 < c.fine || max(u.Input, u.Output) > 2*c.coarse {
			t.Errorf("%s: %+v, want each within a factor of two of %d and of %d", c.name, u, c.coarse, c.fine)
		}
	}
}

func TestStrippingUsageKeepsOtherFields(t *testing.T) {
	last := sse(`{"id":"c","choices":[],"usage":{"prompt_tokens":9,"completion_tokens":1},"timings":{"predicted_per_second":20.5}}`)
	want := chatBegin +
		sse(`{"choices":[{"index":0,"delta":{},"finish_reason":null}],"id":"c","timings":{"predicted_per_second":20.5}}`) + chatEnd
	for _, sizes := range [][]byte{nil, {0}} {
		got, err := io.ReadAll(meterFor(t, chatPath, helloStream, chatBegin+last+chatEnd, sizes, func(Result) {}))
		if diff := cmp.Diff(want, string(got)); err != nil || diff != "" {
			t.Errorf("in pieces of %v: error %v, differs (-want +got):\n%s", sizes, err, diff)
		}
	}
}

// A successful call with web_search_options is charged for at least one search.
func TestWebSearchOptionsCountAsSearch(t *testing.T) {
	const tokens = `"usage":{"prompt_tokens":5,"completion_tokens":2`
	for _, c := range []struct {
		options, reply string
		want           int64
	}{
		{"{}", "{" + tokens + "}}", 1},
		{"{}", sse(`{"choices":[{"delta":{"content":"Hi"}}]}`, "[DONE]"), 1},
		{"{}", "{" + tokens + `,"num_search_queries":3}}`, 3},
		{"{}", `{"error":{"message":"overloaded"}}`, 0},
		{"null", "{" + tokens + "}}", 0},
	} {
		r := resultOf(t, chatPath, `{"model":"m","web_search_options":`+c.options+"}", c.reply)
		if got := r.Counts()[money.Searches]; got != c.want {
			t.Errorf("options %s, response %s: %d searches, want %d", c.options, c.reply, got, c.want)
		}
	}
}
