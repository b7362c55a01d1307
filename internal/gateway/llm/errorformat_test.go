package llm

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A Refusal is a rejection, which is Hard if retrying cannot help. A Style is a route's API family.

// The path selects the error format, regardless of route style.
func TestWriteRefusalByPath(t *testing.T) {
	const (
		openAI    = `{"error":{"message":"later","type":"requests","param":null,"code":"rate_limit_exceeded"}}`
		anthropic = `{"type":"error","error":{"type":"rate_limit_error","message":"later"},"request_id":"r1"}`
		google    = `{"error":{"code":429,"message":"later","status":"RESOURCE_EXHAUSTED",` +
			`"details":[{"@type":"type.googleapis.com/google.rpc.RetryInfo","retryDelay":"2s"}]}}`
		ollama = `{"error":"later"}`
	)
	cases := []struct {
		path                string
		onOpenAI, onClaude  string
		idOpenAI, idOnOther string
	}{
		{"", openAI, anthropic, "X-Request-Id", "Request-Id"},
		{"/v1/models", openAI, anthropic, "X-Request-Id", "Request-Id"},
		{"/v1/messages", anthropic, anthropic, "Request-Id", "Request-Id"},
		{"/v1/messages/count_tokens", anthropic, anthropic, "Request-Id", "Request-Id"},
		{"/v1/chat/completions", openAI, openAI, "X-Request-Id", "X-Request-Id"},
		{"/v1/responses", openAI, openAI, "X-Request-Id", "X-Request-Id"},
		{"/v1beta/models/gemini-2.5-pro:generateContent", google, google, "X-Request-Id", "X-Request-Id"},
		{"/v1/models/gemini-2.5-pro:streamGenerateContent", google, google, "X-Request-Id", "X-Request-Id"},
		{"/api/chat", ollama, ollama, "X-Request-Id", "X-Request-Id"},
		{"/local//api/tags/", ollama, ollama, "X-Request-Id", "X-Request-Id"},
		{"/api/v1/chat/completions", openAI, openAI, "X-Request-Id", "X-Request-Id"},
	}
	for _, c := range cases {
		for style, want := range map[Style][2]string{OpenAI: {c.onOpenAI, c.idOpenAI}, Anthropic: {c.onClaude, c.idOnOther}} {
			w := httptest.NewRecorder()
			WriteRefusal(w, style,
				Refusal{Status: 429, Message: "later", RequestID: "r1", RetryAfter: 1500 * time.Millisecond, Path: c.path})
			if diff := cmp.Diff(want[0], strings.TrimSuffix(w.Body.String(), "\n")); diff != "" {
				t.Errorf("%v, path %q: body differs (-want +got):\n%s", style, c.path, diff)
			}
			if got := w.Header().Get(want[1]); got != "r1" {
				t.Errorf("%v, path %q: %s is %q, want r1", style, c.path, want[1], got)
			}
		}
	}
}

// Google's clients read the name of the status, and the wait if a retry can help.
func TestGoogleBody(t *testing.T) {
	names := map[int]string{
		400: "INVALID_ARGUMENT", 401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED", 404: "NOT_FOUND", 413: "INVALID_ARGUMENT",
		429: "RESOURCE_EXHAUSTED", 500: "INTERNAL", 502: "UNAVAILABLE", 503: "UNAVAILABLE", 504: "DEADLINE_EXCEEDED",
	}
	for status, want := range names {
		if got := googleBody(Refusal{Status: status}).Error.Status; got != want {
			t.Errorf("status %d is %s, want %s", status, got, want)
		}
	}
	for _, d := range []Refusal{{Status: 429}, {Status: 429, RetryAfter: never}, {Status: 429, RetryAfter: time.Second, Hard: true}} {
		if got := googleBody(d).Error.Details; got != nil {
			t.Errorf("%+v has details %v, want none", d, got)
		}
	}
}
