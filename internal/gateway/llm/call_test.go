package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// In a Call, Prompt is the estimated input tokens, and Stated means that MaxOutput is not just the
// default. Background calls are charged their estimate if the response has no usage.

const (
	chatPath       = "/v1/chat/completions"
	responsesPath  = "/v1/responses"
	embeddingsPath = "/v1/embeddings"
	messagesPath   = "/v1/messages"
)

func TestReadCall(t *testing.T) {
	cases := []struct {
		name, path, body string
		want             Call
	}{
		{
			"chat", chatPath, `{"model":"gpt-4o","messages":[{"role":"user","content":"12345678"}],"max_tokens":50,"n":2}`,
			Call{Endpoint: ChatCompletions, Model: "gpt-4o", Prompt: 4 + 2, MaxOutput: 100, Stated: true},
		},
		{
			"chat with parts, names of older fields, and a picture", chatPath,
			`{"model":"m","messages":[{"role":"system","content":[{"type":"text","text":"1234"},{"type":"image_url","image_url":{"url":"data:image/png;base64,AAAA","detail":"low"}}]}],"max_tokens":5,"max_completion_tokens":7}`,
			Call{Endpoint: ChatCompletions, Model: "m", Prompt: 4 + 1 + 1000, MaxOutput: 7, Stated: true},
		},
		{
			"chat with tools", chatPath,
			`{"model":"m","messages":[],"tools":[{"type":"function"}],"response_format":null,"max_tokens":null}`,
			Call{Endpoint: ChatCompletions, Model: "m", Prompt: 6, MaxOutput: 4096},
		},
		{
			"chat that streams and requests usage", chatPath, `{"model":"m","stream":true,"stream_options":{"include_usage":true}}`,
			Call{Endpoint: ChatCompletions, Model: "m", Stream: true, IncludeUsage: true, MaxOutput: 4096},
		},
		{
			"chat of Azure", "/openai/deployments/gpt/chat/completions", `{"messages":[{"content":"\u00e9\u4e2d\ud83d\ude00\n"}]}`,
			Call{Endpoint: ChatCompletions, Model: "gpt", Prompt: 4 + 1, MaxOutput: 4096},
		},
		{
			"completions of several prompts", "/v1/completions", `{"model":"m","prompt":["abcd","efgh"],"n":2,"best_of":3,"max_tokens":10}`,
			Call{Endpoint: Completions, Model: "m", Prompt: 2, MaxOutput: 60, Stated: true},
		},
		{
			"completions of tokens", "/v1/completions", `{"model":"m","prompt":[1,2,3],"max_tokens":10}`,
			Call{Endpoint: Completions, Model: "m", Prompt: 3, MaxOutput: 10, Stated: true},
		},
		{
			"completions of prompts of tokens", "/v1/completions", `{"model":"m","prompt":[[1,2],[3]],"max_tokens":10}`,
			Call{Endpoint: Completions, Model: "m", Prompt: 3, MaxOutput: 20, Stated: true},
		},
		{
			"responses", responsesPath, `{"model":"m","instructions":"1234","input":"5678","max_output_tokens":9,"background":true}`,
			Call{Endpoint: Responses, Model: "m", Prompt: 2, MaxOutput: 9, Stated: true, Background: true},
		},
		{
			"responses with items", responsesPath,
			`{"model":"m","input":[{"role":"user","content":[{"type":"input_text","text":"1234"},{"type":"input_file","filename":"a","file_data":"AAAA"}]},{"type":"function_call_output","call_id":"x","output":"5678"}]}`,
			Call{Endpoint: Responses, Model: "m", Prompt: 8 + 2 + 1000, MaxOutput: 4096},
		},
		{
			"embeddings", embeddingsPath, `{"model":"m","input":["1234","56789"],"encoding_format":"float"}`,
			Call{Endpoint: Embeddings, Model: "m", Prompt: 3, Stated: true},
		},
		{
			"messages", messagesPath,
			`{"model":"claude","system":[{"type":"text","text":"1234","cache_control":{"type":"ephemeral"}}],"messages":[{"role":"user","content":"1234"},{"role":"assistant","content":[{"type":"tool_use","id":"t","name":"find","input":{"a":1}}]},{"role":"user","content":[{"type":"document","source":{"type":"text","media_type":"text/plain","data":"1234"}},{"type":"document","source":{"type":"base64","media_type":"application/pdf","data":"AAAA"}}]}],"max_tokens":1024,"stream":true}`,
			Call{Endpoint: Messages, Model: "claude", Stream: true, Prompt: 12 + 1000 + 6, MaxOutput: 1024, Stated: true},
		},
		{"another path", "/v1/files", `nothing that is read`, Call{}},
		{
			"a path in other words", "//v1/./chat//completions/", `{"model":"m"}`,
			Call{Endpoint: ChatCompletions, Model: "m", MaxOutput: 4096},
		},
		{
			"so much that it cannot be counted", chatPath, `{"model":"m","max_tokens":9223372036854775807,"n":2}`,
			Call{Endpoint: ChatCompletions, Model: "m", MaxOutput: math.MaxInt64, Stated: true},
		},
	}
	for _, c := range cases {
		style := OpenAI
		if c.path == messagesPath {
			style = Anthropic
		}
		c.want.CharsPerToken = 4
		got, body, err := ReadCall(style, c.path, []byte(c.body), Options{})
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s differs (-want +got):\n%s", c.name, diff)
		}
		if string(body) != c.body {
			t.Errorf("%s: body %q, want the original, %q", c.name, body, c.body)
		}
	}
}

func TestReadCallAddsIncludeUsage(t *testing.T) {
	const withUsage = `"stream_options":{"include_usage":true},`
	cases := []struct{ body, want string }{
		{` { "model":"m", "stream":true } `, ` {` + withUsage + ` "model":"m", "stream":true } `},
		{`{"model":"m","stream":true,"stream_options":null}`, `{"model":"m","stream":true,"stream_options":{"include_usage":true}}`},
		{`{"stream_options": {} ,"model":"m","stream":true}`, `{"stream_options": {"include_usage":true} ,"model":"m","stream":true}`},
		{
			`{"stream_options":{ "include_obfuscation" : false},"model":"m","stream":true}`,
			`{"stream_options":{"include_usage":true, "include_obfuscation" : false},"model":"m","stream":true}`,
		},
		{
			`{"stream_options":{"include_usage": false },"model":"m","stream":true}`,
			`{"stream_options":{"include_usage": true },"model":"m","stream":true}`,
		},
		{
			`{"stream_options":{"include_usage":null},"model":"m","stream":true}`,
			`{"stream_options":{"include_usage":true},"model":"m","stream":true}`,
		},
		{`{"model":"m","stream":false,"stream_options":null}`, `{"model":"m","stream":false,"stream_options":null}`},
		{`{"model":"m","stream":null}`, `{"model":"m","stream":null}`},
	}
	for _, c := range cases {
		call, got, err := ReadCall(OpenAI, chatPath, []byte(c.body), Options{})
		if string(got) != c.want || err != nil || call.IncludeUsage {
			t.Errorf("ReadCall(%s) = %+v, %s, %v, want body %s", c.body, call, got, err, c.want)
		}
	}
	const body = `{"model":"m","stream":true}`
	if _, got, err := ReadCall(OpenAI, responsesPath, []byte(body), Options{}); string(got) != body || err != nil {
		t.Errorf("ReadCall of responses = %s, %v, want %s: they report usage by default", got, err, body)
	}
}

func TestReadCallErrors(t *testing.T) {
	cases := []struct{ body, param, reason string }{
		{``, "", "the body is not valid JSON: CAUSE, at byte 0"},
		{`{"model":"m",}`, "", "the body is not valid JSON: CAUSE, at byte 14"},
		{`{"model":"m"} x`, "", "the body is not valid JSON: CAUSE, at byte 15"},
		{"\xfe\xff\x00{\x00}", "", "the body is not valid JSON: CAUSE, at byte 1"},
		{`[]`, "", "the body is not a JSON object"},
		{`{"model":7}`, "model", "field model must be a string"},
		{`{"model":"` + strings.Repeat("m", 257) + `"}`, "model", "field model exceeds 256 bytes"},
		{
			`{"model":"m","max_tokens":1,"max_tokens":1000000}`, "max_tokens",
			`field "max_tokens" appears twice in the body, or differs in case from "max_tokens"`,
		},
		{
			`{"model":"m","max_tokens":1,"max_tok\u0065ns":1000000}`, "max_tokens",
			`field "max_tokens" appears twice in the body, or differs in case from "max_tokens"`,
		},
		{
			`{"model":"m","MAX_TOKENS":1000000}`, "max_tokens",
			`field "MAX_TOKENS" appears twice in the body, or differs in case from "max_tokens"`,
		},
		{`{"model":"m","stream_options":true}`, "stream_options", "field stream_options must be an object"},
		{
			`{"model":"m","stream_options":{"include_usage":1}}`, "stream_options.include_usage",
			"field stream_options.include_usage must be true or false",
		},
		{
			`{"model":"m","stream_options":{"include_usage":true,"include_usage":false}}`,
			"stream_options.include_usage", "field stream_options.include_usage appears twice in the body",
		},
		{strings.Repeat(`[`, 20000), "", "the body is not valid JSON: CAUSE, at byte 10001"},
	}
	cause := regexp.MustCompile(`(not valid JSON: ).+(, at byte)`) // in the words of encoding/json
	for _, c := range cases {
		_, body, err := ReadCall(OpenAI, chatPath, []byte(c.body), Options{})
		var reqErr *RequestError
		if !errors.As(err, &reqErr) || body != nil {
			t.Errorf("ReadCall(%.80s) = body %q, error %v, want no body and a *RequestError", c.body, body, err)
			continue
		}
		reqErr.Reason = cause.ReplaceAllString(reqErr.Reason, "${1}CAUSE${2}")
		if diff := cmp.Diff(RequestError{Reason: c.reason, Param: c.param}, *reqErr); diff != "" {
			t.Errorf("ReadCall(%.80s) differs (-want +got):\n%s", c.body, diff)
		}
	}
}

// Meaningless values count as missing, and spellings that servers accept work.
func TestReadCallIsLenient(t *testing.T) {
	stated := func(most int64) Call { return Call{Model: "m", MaxOutput: most, Stated: true} }
	silent := Call{Model: "m", MaxOutput: 4096}
	cases := []struct {
		body string
		want Call
	}{
		{`{"model":"m","max_tokens":-1}`, silent},
		{`{"model":"m","max_tokens":"none"}`, silent},
		{`{"model":"m","max_tokens":[7]}`, silent},
		{`{"model":"m","max_tokens":256.0}`, stated(256)},
		{`{"model":"m","max_tokens":1e3}`, stated(1000)},
		{`{"model":"m","max_tokens":1e300}`, stated(math.MaxInt64)},
		{`{"model":"m","max_tokens":"256"}`, stated(256)},
		{`{"model":"m","max_tokens":7,"n":0}`, stated(7)},
		{`{}`, Call{MaxOutput: 4096}},
		{`{"model":null}`, Call{MaxOutput: 4096}},
		{`{"model":""}`, Call{MaxOutput: 4096}},
		{`{"model":"m","stream":"false"}`, silent},
		{
			`{"model":"m","stream":1,"stream_options":{"include_usage":true}}`,
			Call{Model: "m", Stream: true, IncludeUsage: true, MaxOutput: 4096},
		},
	}
	for _, c := range cases {
		c.want.Endpoint, c.want.CharsPerToken = ChatCompletions, 4
		got, sent, err := ReadCall(OpenAI, chatPath, []byte(c.body), Options{})
		if diff := cmp.Diff(c.want, got); diff != "" || err != nil || string(sent) != c.body {
			t.Errorf("ReadCall(%s): body %s, error %v, differs (-want +got):\n%s", c.body, sent, err, diff)
		}
	}
}

// The mark is removed only before an object.
func TestReadCallByteOrderMark(t *testing.T) {
	for _, c := range []struct{ path, body, model, sent string }{
		{chatPath, byteOrderMark + `{"model":"m"}`, "m", `{"model":"m"}`},
		{"/v9/dreams", byteOrderMark + `{"model":"m"}`, "m", `{"model":"m"}`},
		{"/v1/files", byteOrderMark + "text", "", byteOrderMark + "text"},
	} {
		call, sent, err := ReadCall(OpenAI, c.path, []byte(c.body), Options{})
		if call.Model != c.model || string(sent) != c.sent || err != nil {
			t.Errorf("ReadCall(%s, %q) = model %q, body %q, error %v, want %q and %q",
				c.path, c.body, call.Model, sent, err, c.model, c.sent)
		}
	}
}

func TestReadCallKeepsStreamOptions(t *testing.T) {
	const body = `{"model":"m","stream":true}`
	call, got, err := ReadCall(OpenAI, chatPath, []byte(body), Options{KeepStreamOptions: true})
	if string(got) != body || err != nil || !call.IncludeUsage {
		t.Errorf("ReadCall = %+v, %s, %v, want the original body, and usage for the client", call, got, err)
	}
}

func TestUnknownPaths(t *testing.T) {
	const path, body = "/v9/dreams", `{"model":"m"}`
	call, _, err := ReadCall(OpenAI, path, []byte(body), Options{UnknownPaths: AllowUnknown})
	if want := (Call{Model: "m", CharsPerToken: 4}); call != want || err != nil {
		t.Errorf("where they are allowed, ReadCall = %+v, %v, want %+v", call, err, want)
	}
	var reqErr *RequestError
	if _, _, err = ReadCall(OpenAI, path, []byte(body), Options{UnknownPaths: DenyUnknown}); !errors.As(err, &reqErr) ||
		reqErr.Status != http.StatusForbidden {
		t.Errorf("where they are denied, the error is %v, want a *RequestError of status 403", err)
	}
	for _, known := range []string{chatPath, "/v1/files"} {
		if _, _, err = ReadCall(OpenAI, known, []byte(body), Options{UnknownPaths: DenyUnknown}); err != nil {
			t.Errorf("%s is known, and denied: %v", known, err)
		}
	}
}

func TestMixedModelBatchIsRejected(t *testing.T) {
	const body = `{"requests":[{"params":{"model":"cheap"}},{"params":{"model":"dear"}}]}`
	_, _, err := ReadCall(Anthropic, "/v1/messages/batches", []byte(body), Options{})
	var reqErr *RequestError
	if !errors.As(err, &reqErr) || reqErr.Param != "model" {
		t.Errorf("error %v, want one of the field model", err)
	}
}

// A tokenizer counts like OpenAI's own. Its time is bounded for any text.
func TestReadCallTokenizer(t *testing.T) {
	cases := []struct {
		tokenizer Tokenizer
		text      string
		want      int64
	}{
		{O200k, "hello world", 2},
		{CL100k, "hello world", 2},
		{O200k, "antidisestablishmentarianism", 6},
		{CL100k, "antidisestablishmentarianism", 6},
		{O200k, "", 0},
	}
	for _, c := range cases {
		body, err := json.Marshal(map[string]any{"model": "m", "input": c.text})
		if err != nil {
			t.Fatal(err)
		}
		call, _, err := ReadCall(OpenAI, embeddingsPath, body, Options{Tokenizer: c.tokenizer})
		if call.Prompt != c.want || err != nil {
			t.Errorf("%v counts %q as %d tokens, error %v, want %d", c.tokenizer, c.text, call.Prompt, err, c.want)
		}
	}
	long := `{"model":"m","input":["` + strings.Repeat("a", maxTokenized) + `","` + strings.Repeat("b", 4000) + `"]}`
	call, _, err := ReadCall(OpenAI, embeddingsPath, []byte(long), Options{Tokenizer: O200k})
	if err != nil || call.Prompt <= 1000 || call.Prompt > int64(len(long)) {
		t.Errorf("a long text: %d tokens, error %v", call.Prompt, err)
	}
}

func TestPrefixLen(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text, most := rapid.String().Draw(t, "text"), rapid.IntRange(4, 20).Draw(t, "most")
		n := prefixLen(text, most)
		if n > max(most, 0) || n == 0 && text != "" || n < len(text) && n < most-3 {
			t.Fatalf("prefixLen(%q, %d) = %d", text, most, n)
		}
		if rest := text[n:]; rest != "" && rest[0]&0xC0 == 0x80 {
			t.Fatalf("prefixLen(%q, %d) = %d is in a character", text, most, n)
		}
	})
}

func TestReadBody(t *testing.T) {
	for _, c := range []struct {
		text string
		most int64
		want error
	}{{"", 0, nil}, {"abc", 3, nil}, {"abcd", 3, ErrTooLarge}} {
		body, err := ReadBody(strings.NewReader(c.text), c.most)
		if !errors.Is(err, c.want) || err == nil && string(body) != c.text {
			t.Errorf("ReadBody(%q, %d) = %q, %v, want error %v", c.text, c.most, body, err, c.want)
		}
	}
}

// Any body yields a call or a reason, and is forwarded unchanged except for include_usage.
func FuzzReadCall(f *testing.F) {
	for _, body := range []string{
		`{"model":"m","stream":true,"messages":[{"role":"user","content":"a\u00e9"}]}`,
		`{"model":"m","stream":true,"stream_options":{"a":[{}]}}`,
		`{"model":"m","prompt":[[1],[2]],"suffix":"x"}`, `{"model":"m","stream":true,"stream_options":{}}`, ` [`, `{"":"","model":"\\"}`,
		`{"model":"m","messages":[{"source":{"type":"text","data":"x"},"input":{"a":[]}}]}`,
		`{"requests":[{"params":{"model":"m","max_tokens":1.5}}],"generationConfig":{"maxOutputTokens":"7"},"n":-1}`,
	} {
		f.Add([]byte(body), uint8(0))
	}
	f.Fuzz(func(t *testing.T, body []byte, which uint8) {
		paths := []string{
			chatPath, "/v1/completions", responsesPath, embeddingsPath, messagesPath, "/v1/messages/batches",
			"/m:generateContent", "/api/chat",
		}
		path := paths[int(which)%len(paths)]
		style := OpenAI
		if path == messagesPath {
			style = Anthropic
		}
		before := string(body)
		call, sent, err := ReadCall(style, path, body, Options{})
		if string(body) != before {
			t.Fatal("the body was changed in place")
		}
		if err != nil {
			var reqErr *RequestError
			if !errors.As(err, &reqErr) || reqErr.Reason == "" {
				t.Errorf("error %v has no reason", err)
			}
			return
		}
		if call.Prompt < 0 || call.MaxOutput < 0 {
			t.Errorf("ReadCall(%q) = %+v", body, call)
		}
		var original, forwarded map[string]any
		if json.Unmarshal(bytes.TrimPrefix(body, []byte(byteOrderMark)), &original) != nil || json.Unmarshal(sent, &forwarded) != nil {
			t.Fatalf("%q is forwarded as %q", body, sent)
		}
		wantsUsage := call.Stream && (call.Endpoint == ChatCompletions || call.Endpoint == Completions)
		if wantsUsage {
			options, _ := original["stream_options"].(map[string]any)
			if options == nil {
				options = map[string]any{}
				original["stream_options"] = options
			}
			options["include_usage"] = true
		}
		if diff := cmp.Diff(original, forwarded); diff != "" {
			t.Errorf("%q is forwarded as %q:\n%s", body, sent, diff)
		}
	})
}
