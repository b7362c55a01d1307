package gateway_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Every model in a request is checked, and charged its share of the usage at its own weights.
func TestSeveralModels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "models: {large: [large-20*]}", `no: {when: 'model == "secret"', limit: deny}
  model: {key: [identity.id, model], unit: llm_tokens, limit: quota 1000000 per day}`,
			"limits: [tokens, model, no], llm: {weights: {large: {input: 10, output: 50}, gift: {input: 0, output: 0}}}")
		for _, c := range [][2]string{
			{"/v1/chat/completions", chat(9, `,"models":["secret"]`)},
			{"/v1/messages", chat(9, `,"fallbacks":[{"model":"secret"}]`)},
			{"/v1/messages", chat(9, `,"tools":[{"model":"secret"}]`)},
			{"/v1beta/models/secret:dream", `{}`},
			{"/v1beta/cachedContents", `{"model":"models/secret"}`},
		} {
			if got := s.send("POST "+c[0], c[1], `{}`); got != 403 {
				t.Errorf("%s with %s: status %d, want 403", c[0], c[1], got)
			}
		}
		s.send("POST /v1/messages",
			chat(9, `,"tools":[{"model":"LARGE"}]`), `{"usage":{"input_tokens":1000,"output_tokens":100,"iterations":[`+
				`{"input_tokens":1000,"output_tokens":100},{"model":"large-2026","input_tokens":2000,"output_tokens":800}]}}`)
		s.wantSpent("an advisor", 61_100)
		s.send("POST /v1/chat/completions", `{"model":"gift","models":["large"]}`, `{"model":"large-2025","usage":`+usageJSON(10, 10)+`}`)
		s.wantSpent("the fallback of a free model", 61_700)
		if m, large := s.spent("model", "ann", "m"), s.spent("model", "ann", "large"); m != 1100 || large != 60_600 {
			t.Errorf("the limits of the models were charged %d and %d, want 1100 and 60600", m, large)
		}
	})
}

func TestPerLimitWeights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t,
			"", `in: {key: identity.id, unit: llm_tokens, limit: quota 1000000 per day, weights: {default: {output: 0, cached: 0, cache_write: 2}}}
  out: {key: identity.id, unit: llm_tokens, limit: quota 1000000 per day, weights: {default: {input: 0, searches: 1000}}}`,
			"limits: [tokens, in, out]")
		s.send("POST /v1/messages",
			chat(9, ""), `{"usage":{"input_tokens":5,"cache_read_input_tokens":100,"cache_creation_input_tokens":20,`+
				`"output_tokens":7,"server_tool_use":{"web_search_requests":2},"service_tier":"priority"}}`)
		s.wantSpent("the call", 132)
		if in, out := s.spent("in", "ann"), s.spent("out", "ann"); in != 45 || out != 2007 {
			t.Errorf("input costs %d and output %d, want 45 and 2007", in, out)
		}
		if want := `"usage":{"cache_write":20,"cached":100,"input":5,"output":7,"searches":2},"service_tier":"priority"`; !strings.Contains(s.lines.String(), want) {
			t.Errorf("the access log lacks %s:\n%s", want, s.lines.String())
		}
	})
}

// Disconnecting at the end of the output costs the reported usage; earlier, the forwarded text. The
// slot is released immediately.
func TestClientDisconnectsFromStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "one: {unit: concurrency, limit: 1}", "limits: [tokens, one]")
		const path = "/v1/chat/completions"
		body, text := chat(9000, `,"stream":true`), sse(`{"choices":[{"delta":{"content":"abcdefgh"}}]}`)
		finish, usage := sse(`{"choices":[{"delta":{},"finish_reason":"stop"}]}`), sse(`{"choices":[],"usage":`+usageJSON(10, 7990)+`}`)
		s.disconnectAfter(2, path, body, text, finish, pause, pause, pause, usage)
		s.wantSpent("disconnecting at finish_reason", 8000)
		s.disconnectAfter(1, "/v9/dreams", `{}`, sse(`{"bit":"the end"}`), pause,
			sse(`{"all":"the end","usage":`+usageJSON(10, 990)+`}`, "[DONE]"))
		s.wantSpent("disconnecting from an unknown API at its last text", 9000)
		s.disconnectAfter(1, path, body, text, pause, text+finish+usage)
		s.wantSpent("disconnecting in the middle", 9007)
		s.disconnectAfter(2, path, body, text, finish, hang)
		time.Sleep(50 * time.Millisecond)
		if got := s.send("POST "+path, chat(9, ""), `{"usage":`+usageJSON(1, 1)+`}`); got != 200 {
			t.Errorf("a call while the gateway waits for the usage of the last: status %d, want 200", got)
		}
		s.wantSpent("disconnecting from an upstream that stays silent", 9007+7+2)
	})
}

func TestWeightsFallBackToResponseModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "", "limits: [tokens], llm: {weights: {large: {input: 10, output: 10}}}")
		for range 2 {
			s.send("POST /v1/conversations/c1",
				`{"inputs":"hi"}`, `{"conversation_id":"c1","outputs":[{"model":"large","content":"a"}],"usage":`+usageJSON(9, 1)+`}`)
		}
		s.wantSpent("two turns", 200)
	})
}

func TestErrorCostsOnlyReportedUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedCluster(t, "", "", "limits: [tokens]")
		s.send("POST /v1/chat/completions", chat(9, ""), failure, `{"error":{"details":{"prompt_tokens":200000}}}`)
		s.send("POST /v1/chat/completions", chat(9, ""), failure, `the upstream is down`)
		s.wantSpent("errors without output", 0)
		s.send("POST /v1/chat/completions", chat(9, ""), failure, `{"error":{},"usage":`+usageJSON(100, 50)+`}`)
		s.wantSpent("an error with usage", 150)
	})
}
