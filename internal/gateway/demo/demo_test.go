package demo_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/gateway/demo"
	"github.com/noriahq/noria/internal/gateway/llm"
)

// post takes header as alternating names and values.
func post(t *testing.T, c demo.Config, path, body string, header ...string) *http.Response {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, strings.NewReader(body))
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := httptest.NewRecorder()
	demo.New(c).ServeHTTP(w, r)
	return w.Result()
}

type call struct {
	style        llm.Style
	path, body   string
	stream, text bool // of the response
}

func calls() []call {
	const message = `"messages":[{"role":"user","content":"hello"}]`
	return []call{
		{style: llm.OpenAI, path: "/v1/chat/completions", body: `{"model":"m",` + message + `}`, text: true},
		{
			style: llm.OpenAI, path: "/v1/chat/completions",
			body:   `{"model":"m","stream":true,"stream_options":{"include_usage":true},` + message + `}`,
			stream: true, text: true,
		},
		{style: llm.OpenAI, path: "/v1/responses", body: `{"model":"m","input":"hello"}`, text: true},
		{style: llm.OpenAI, path: "/v1/responses", body: `{"model":"m","input":"hello","stream":true}`, stream: true, text: true},
		{style: llm.OpenAI, path: "/v1/embeddings", body: `{"model":"m","input":["hello"]}`},
		{style: llm.Anthropic, path: "/v1/messages", body: `{"model":"m","max_tokens":100,` + message + `}`, text: true},
		{
			style: llm.Anthropic, path: "/v1/messages",
			body: `{"model":"m","max_tokens":100,"stream":true,` + message + `}`, stream: true, text: true,
		},
	}
}

func usageOf(t *testing.T, c call, res *http.Response) (u llm.Usage) {
	t.Helper()
	read, _, err := llm.ReadCall(c.style, c.path, []byte(c.body), llm.Options{})
	if err != nil {
		t.Fatal(err)
	}
	q := llm.Request{Call: read}
	body := q.NewMeter(res.Header, res.Body, func(r llm.Result) { u = r.Usage() })
	if _, err := io.ReadAll(body); err != nil {
		t.Fatal(err)
	}
	return u
}

// All endpoints report the usage that the headers set.
func TestUsage(t *testing.T) {
	for _, c := range calls() {
		res := post(t, demo.Config{CachedTokens: 3}, c.path, c.body, "X-Demo-Input-Tokens", "41", "X-Demo-Output-Tokens", "20")
		kind := "application/json"
		if c.stream {
			kind = "text/event-stream; charset=utf-8"
		}
		if got := res.Header.Get("Content-Type"); res.StatusCode != http.StatusOK || got != kind {
			t.Errorf("%s %s: status %d, Content-Type %q, want 200, %q", c.path, c.body, res.StatusCode, got, kind)
		}
		want := llm.Usage{Input: 41, Cached: 3, Output: 20, Exact: true}
		if !c.text {
			want.Cached, want.Output = 0, 0
		}
		if diff := cmp.Diff(want, usageOf(t, c, res)); diff != "" {
			t.Errorf("%s %s differs (-want +got):\n%s", c.path, c.body, diff)
		}
		res = post(t, demo.Config{}, c.path, c.body, "X-Demo-Usage", "none", "X-Demo-Output-Tokens", "20")
		if u := usageOf(t, c, res); u.Exact || c.text && u.Output != 20 {
			t.Errorf("%s %s without usage: %+v, want 20 tokens counted", c.path, c.body, u)
		}
	}
}

func TestMaxTokens(t *testing.T) {
	res := post(t, demo.Config{OutputTokens: 50}, "/v1/chat/completions", `{"model":"m","max_tokens":7}`)
	var response struct {
		Choices []struct {
			Message struct{ Content string }
			Finish  string `json:"finish_reason"`
		}
		Usage struct {
			Completion int `json:"completion_tokens"`
		}
	}
	if err := json.NewDecoder(res.Body).Decode(&response); err != nil || len(response.Choices) != 1 {
		t.Fatalf("error %v, %d choices", err, len(response.Choices))
	}
	if c := response.Choices[0]; response.Usage.Completion != 7 || c.Finish != "length" || len(c.Message.Content) != 4*7 {
		t.Errorf("%d tokens, ended for %q, text %q", response.Usage.Completion, c.Finish, c.Message.Content)
	}
}

func TestStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const body = `{"model":"m","stream":true}`
		begin := time.Now()
		res := post(t, demo.Config{}, "/v1/chat/completions", body, "X-Demo-Pieces", "5", "X-Demo-Pace", "300ms")
		if took := time.Since(begin); took != 1500*time.Millisecond {
			t.Errorf("5 pieces took %v, want 1.5s", took)
		}
		text, err := io.ReadAll(res.Body)
		if got := strings.Count(string(text), `"delta":{"content":"`); got != 1+5 || err != nil {
			t.Errorf("%d pieces in %s, want 5, and an empty one at the beginning", got, text)
		}
		defer func() {
			if p := recover(); p != http.ErrAbortHandler { //nolint:errorlint // the value of the panic is not wrapped
				t.Errorf("a stream with X-Demo-Break panics with %v, want http.ErrAbortHandler", p)
			}
		}()
		post(t, demo.Config{}, "/v1/chat/completions", body, "X-Demo-Pieces", "5", "X-Demo-Break", "2")
		t.Error("a stream with X-Demo-Break does not break")
	})
}

func TestStopsOnDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for _, c := range calls() {
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, c.path, strings.NewReader(c.body))
			r.Header.Set("X-Demo-Pace", "400ms")
			w := httptest.NewRecorder()
			demo.New(demo.Config{}).ServeHTTP(w, r)
		}
		if ctx.Err() == nil {
			t.Error("all calls were answered before the client disconnected")
		}
	})
}

func TestErrorsMatchProviderFormat(t *testing.T) {
	cases := []struct {
		name   string
		config demo.Config
		body   string
		header []string
		status int
		words  string
	}{
		{"failure", demo.Config{}, `{"model":"m"}`, []string{"X-Demo-Status", "503"}, 503, "simulated failure, as requested"},
		{"body", demo.Config{}, `{`, nil, 400, "the body is not valid JSON"},
		{"no key", demo.Config{Key: "k"}, `{"model":"m"}`, nil, 401, "invalid upstream API key"},
		{"wrong key", demo.Config{Key: "k"}, `{"model":"m"}`, []string{"Authorization", "Bearer no"}, 401, "invalid upstream API key"},
		{"tokens", demo.Config{}, `{"model":"m"}`, []string{"X-Demo-Output-Tokens", "-1"}, 400, "X-Demo-Output-Tokens is"},
		{"pace", demo.Config{}, `{"model":"m"}`, []string{"X-Demo-Pace", "2h"}, 400, "X-Demo-Pace is"},
		{"status", demo.Config{}, `{"model":"m"}`, []string{"X-Demo-Status", "200"}, 400, "X-Demo-Status is"},
		{"usage", demo.Config{}, `{"model":"m"}`, []string{"X-Demo-Usage", "some"}, 400, "X-Demo-Usage is"},
	}
	for _, path := range []string{"/v1/chat/completions", "/v1/responses", "/v1/embeddings", "/v1/messages"} {
		for _, c := range cases {
			res := post(t, c.config, path, c.body, c.header...)
			text, err := io.ReadAll(res.Body)
			if res.StatusCode != c.status || !strings.Contains(string(text), c.words) || err != nil {
				t.Errorf("%s: %s: status %d, %s, want %d, %q", c.name, path, res.StatusCode, text, c.status, c.words)
			}
			if got := strings.HasPrefix(string(text), `{"type":"error"`); got != (path == "/v1/messages") {
				t.Errorf("%s: %s: %s is of the other style", c.name, path, text)
			}
		}
	}
	for _, name := range []string{"Authorization", "X-Api-Key"} {
		key := map[string]string{"Authorization": "Bearer k", "X-Api-Key": "k"}[name]
		if res := post(t, demo.Config{Key: "k"}, "/v1/responses", `{"model":"m"}`, name, key); res.StatusCode != http.StatusOK {
			t.Errorf("the right key in %s: status %d, want 200", name, res.StatusCode)
		}
	}
}

func TestEmbeddings(t *testing.T) {
	res := post(t, demo.Config{}, "/v1/embeddings", `{"model":"m","input":["a","b"],"encoding_format":"base64"}`)
	text, err := io.ReadAll(res.Body)
	if got := strings.Count(string(text), `"embedding":"AACAPgAAAL8AAEA/"`); got != 2 || err != nil {
		t.Errorf("%d embeddings in %s, want 2", got, text)
	}
}
