package llm

import (
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
)

func inspected(t *testing.T, target, body string) (*Request, *url.URL) {
	t.Helper()
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}
	q, err := Inspect(OpenAI, u, http.Header{}, []byte(body), Options{})
	if err != nil {
		t.Fatal(err)
	}
	return &q, u
}

func TestStreamsThatCanEndEarly(t *testing.T) {
	const stream = `{"stream":true}`
	for _, c := range []struct {
		target, body string
		want         bool
	}{
		{"/v1/chat/completions", stream, true},
		{"/v1/chat/completions", `{}`, false},
		{"/v1/completions", stream, true},
		{"/v1/responses", stream, true},
		{"/v1/responses", `{"stream":true,"background":true}`, false},
		{"/v1/messages", stream, true},
		{"/v1/threads/t/messages", stream, false},
		{"/v1/models/m:streamGenerateContent?alt=sse", `{}`, true},
		{"/v1/models/m:streamGenerateContent", `{}`, false},
		{"/model/m/converse-stream", `{}`, true},
		{"/api/chat", `{}`, true},
		{"/api/chat", `{"stream":false}`, false},
		{"/v2/chat", stream, false},
		{"/oracle", stream, false},
	} {
		if q, u := inspected(t, c.target, c.body); q.CanEndEarly(u) != c.want {
			t.Errorf("%s with %s: CanEndEarly is %t", c.target, c.body, !c.want)
		}
	}
}

// The client gets whole events and then the error, and pays for the forwarded text.
func TestEarlyEndAtEveryByte(t *testing.T) {
	const (
		events   = "text/event-stream"
		chat     = `data: {"choices":[{"index":0,"delta":{"content":"abcd"}}]}`
		noQuota  = `{"message":"no money","type":"insufficient_quota","param":null,"code":"insufficient_quota"}`
		chatEnd  = `data: {"error":` + noQuota + "}\n\ndata: [DONE]\n\n"
		repeated = 3
	)
	for _, c := range []struct{ target, body, kind, event, ending string }{
		{"/v1/chat/completions", `{"stream":true}`, events, chat + "\n\n", chatEnd},
		{"/v1/chat/completions", `{"stream":true,"stream_options":{"include_usage":true}}`, events, chat + "\r\n\r\n", chatEnd},
		{"/v1/chat/completions", `{"stream":true}`, events, chat + "\r\n\r\n", chatEnd},
		{
			"/v1/messages", `{"stream":true}`, events, "event: content_block_delta\n" + `data: {"delta":{"text":"abcd"}}` + "\n\n",
			"event: error\n" + `data: {"type":"error","error":{"type":"rate_limit_error","message":"no money"}}` + "\n\n",
		},
		{
			"/v1/models/m:streamGenerateContent", `{}`, events,
			`data: {"candidates":[{"content":{"parts":[{"text":"abcd"}]}}]}` + "\r\n\r\n",
			`data: {"error":{"code":429,"message":"no money","status":"RESOURCE_EXHAUSTED"}}` + "\n\n",
		},
		{"/api/chat", `{}`, "application/x-ndjson", `{"message":{"content":"abcd"},"done":false}` + "\n", `{"error":"no money"}` + "\n"},
		{
			"/model/m/converse-stream", `{}`, "application/vnd.amazon.eventstream", frame("contentBlockDelta", `{"delta":{"text":"abcd"}}`),
			// e2e/interop has Amazon's SDK read it
			string(appendException(nil, Refusal{Status: 429, Message: "no money"}, streamPosition{})),
		},
	} {
		q, _ := inspected(t, c.target, c.body)
		for at := 1; at <= (repeated-1)*len(c.event); at++ {
			var result Result
			body := strings.NewReader(strings.Repeat(c.event, repeated))
			e := q.NewMeter(http.Header{"Content-Type": {c.kind}}, io.NopCloser(body), func(r Result) { result = r }).NewEarlyEnder()
			begin := make([]byte, at)
			n, _ := e.Read(begin)
			e.End(Refusal{Status: 429, Message: "no money", Quota: true})
			rest, err := io.ReadAll(e)
			got := string(begin[:n]) + string(rest)
			passed := strings.Count(got, "abcd")
			if err != nil || got != strings.Repeat(c.event, passed)+c.ending || passed == repeated ||
				result.Usage().Output != int64(passed) {
				t.Fatalf("%s, ended after %d bytes: %q, %v, with the usage %+v", c.target, at, got, err, result.Usage())
			}
		}
	}
}

// The error events continue the response's ID and sequence numbers.
func TestEarlyEndOfResponse(t *testing.T) {
	const stream = `data: {"type":"response.created","sequence_number":0,"response":{"id":"resp_7"}}` + "\n\n" +
		`data: {"type":"response.output_text.delta","sequence_number":1,"delta":"\"sequence_number\":9"}` + "\n\n"
	q, _ := inspected(t, "/v1/responses", `{"stream":true}`)
	e := q.NewMeter(http.Header{}, io.NopCloser(strings.NewReader(stream)), func(Result) {}).NewEarlyEnder()
	_, _ = e.Read(make([]byte, len(stream)))
	e.End(Refusal{Status: 429, Message: "no money", Quota: true})
	rest, _ := io.ReadAll(e)
	for _, want := range []string{`"sequence_number":2,"type":"error"`, `"sequence_number":3,"type":"response.failed"`, `"id":"resp_7"`} {
		if !strings.Contains(string(rest), want) {
			t.Errorf("the ending lacks %s: %s", want, rest)
		}
	}
}
