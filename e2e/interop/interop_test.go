package interop

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/noriahq/noria/internal/testkit/testtier"
)

// users returns the keys of the tests. Each test of a limit has a key of its own.
func users() []string {
	return []string{"plenty.all", "slow.openai", "slow.anthropic", "few.openai", "few.anthropic", "tokens.openai", "tokens.anthropic"}
}

// SDKs get the same responses and usage through the gateway as without it, and in addition the headers of the limits.
func TestSDKs(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	n := findNode(t)
	url := startGateway(t, users()...)
	t.Run("responses", func(t *testing.T) { testResponses(t, n, url) })
	t.Run("retries", func(t *testing.T) { testRetries(t, n, url) })
	t.Run("quotas", func(t *testing.T) { testQuotas(t, n, url) })
	t.Run("tokens", func(t *testing.T) { testTokens(t, n, url) })
	t.Run("errors", func(t *testing.T) { testErrors(t, n, url) })
}

// text is the demo upstream's response of 20 tokens.
const text = "The wheel turns, its buckets fill, the water climbs and runs away. The wheel tur"

func testResponses(t *testing.T, n nodeJS, url string) {
	chat := map[string]any{
		"prompt_tokens": 41.0, "completion_tokens": 20.0, "total_tokens": 61.0,
		"prompt_tokens_details":     map[string]any{"cached_tokens": 3.0, "audio_tokens": 0.0},
		"completion_tokens_details": map[string]any{"reasoning_tokens": 0.0},
	}
	responses := map[string]any{
		"input_tokens": 41.0, "output_tokens": 20.0, "total_tokens": 61.0,
		"input_tokens_details": map[string]any{"cached_tokens": 3.0}, "output_tokens_details": map[string]any{"reasoning_tokens": 0.0},
	}
	messages := map[string]any{
		"input_tokens": 38.0, "cache_creation_input_tokens": 0.0, "cache_read_input_tokens": 3.0, "output_tokens": 20.0,
	}
	vector := []any{0.25, -0.5, 0.75}
	cases := []struct {
		name string
		want map[string]any
	}{
		{"openai/chat", map[string]any{"text": text, "usage": chat}},
		{"openai/stream", map[string]any{"text": text, "finish": []any{"stop"}, "bare": 0.0, "usage": nil}},
		{"openai/stream with usage", map[string]any{"text": text, "finish": []any{"stop"}, "bare": 1.0, "usage": chat}},
		{"openai/responses", map[string]any{"text": text, "usage": responses}},
		{"openai/responses stream", map[string]any{"text": text, "type": "response.completed", "usage": responses}},
		{
			"openai/embeddings",
			map[string]any{"vectors": []any{vector, vector}, "usage": map[string]any{"prompt_tokens": 41.0, "total_tokens": 41.0}},
		},
		{"anthropic/messages", map[string]any{"text": text, "usage": messages}},
		{"anthropic/stream", map[string]any{"text": text, "finish": []any{"end_turn"}, "usage": messages}},
	}
	for _, c := range cases {
		o := n.run(t, url, "plenty.all", c.name)
		if o.Error != nil || len(o.Attempts) != 1 {
			t.Errorf("%s: error %+v after %d attempts, want none and 1", c.name, o.Error, len(o.Attempts))
			continue
		}
		if diff := cmp.Diff(c.want, o.Answer); diff != "" {
			t.Errorf("%s differs (-want +got):\n%s", c.name, diff)
		}
		limit := "x-ratelimit-limit-requests"
		if strings.HasPrefix(c.name, "anthropic/") {
			limit = "anthropic-ratelimit-requests-limit"
		}
		if got := o.Attempts[0].Headers[limit]; got != "1000" {
			t.Errorf("%s: %s %q, want 1000; all: %v", c.name, limit, got, o.Attempts[0].Headers)
		}
	}
}

// testRetries checks that an SDK retries after the denial's delay, and succeeds.
func testRetries(t *testing.T, n nodeJS, url string) {
	for _, sdk := range []string{"openai", "anthropic"} {
		denied := false
		for range 5 { // on a slow machine, the second call may find a new token
			o := n.run(t, url, "slow."+sdk, sdk+"/retry")
			if o.Error != nil || o.Answer["answers"] != 2.0 {
				t.Fatalf("%s: error %+v, response %v, want both calls served", sdk, o.Error, o.Answer)
			}
			if denied = checkRetryDelays(t, sdk, o.Attempts); denied {
				break
			}
		}
		if !denied {
			t.Errorf("%s: a limit of 1/3s denied no call", sdk)
		}
	}
}

// checkRetryDelays reports whether there were denials. Calls are sequential, so every later request
// must respect the delay.
func checkRetryDelays(t *testing.T, sdk string, attempts []attempt) bool {
	t.Helper()
	// Node.js timers can fire 2 ms early, because they round both ends.
	const tick = 2
	found := false
	for i, a := range attempts {
		if a.Status != 429 {
			continue
		}
		found = true
		ms, err := strconv.ParseFloat(a.Headers["retry-after-ms"], 64)
		s, err2 := strconv.ParseFloat(a.Headers["retry-after"], 64)
		if err != nil || err2 != nil || ms <= 0 || s*1000 < ms || s*1000 >= ms+1000 || a.Headers["x-should-retry"] != "" {
			t.Errorf("%s: a denial has the headers %v, want matching retry-after and retry-after-ms", sdk, a.Headers)
		}
		if a.Headers["x-ratelimit-type"] != "user" {
			t.Errorf("%s: a denial by x-ratelimit-type %q, want user", sdk, a.Headers["x-ratelimit-type"])
		}
		for _, next := range attempts[i+1:] {
			if next.Sent > a.Answered && next.Sent < a.Answered+ms-tick {
				t.Errorf("%s: retried %.1f ms after a denial with retry-after-ms %.0f", sdk, next.Sent-a.Answered, ms)
			}
		}
	}
	return found
}

// testQuotas checks that an SDK does not retry when a quota is used up.
func testQuotas(t *testing.T, n nodeJS, url string) {
	for sdk, want := range map[string]failure{
		"openai":    {Class: "RateLimitError", Status: 429, Type: "insufficient_quota", Code: "insufficient_quota"},
		"anthropic": {Class: "RateLimitError", Status: 429, Type: "rate_limit_error"},
	} {
		o := n.run(t, url, "few."+sdk, sdk+"/quota")
		checkFailure(t, sdk+"/quota", want, o, 2)
		if len(o.Attempts) == 2 {
			got := fmt.Sprintf("%d %d %s", o.Attempts[0].Status, o.Attempts[1].Status, o.Attempts[1].Headers["x-should-retry"])
			if want := "200 429 false"; got != want {
				t.Errorf("%s: two attempts with %s, want %s", sdk, got, want)
			}
		}
	}
}

// testTokens checks that calls, streams included, are charged the tokens that they used and not the estimate.
func testTokens(t *testing.T, n nodeJS, url string) {
	for sdk, want := range map[string]failure{
		"openai":    {Class: "RateLimitError", Status: 429, Type: "insufficient_quota", Code: "insufficient_quota"},
		"anthropic": {Class: "RateLimitError", Status: 429, Type: "rate_limit_error"},
	} {
		o := n.run(t, url, "tokens."+sdk, sdk+"/tokens")
		checkFailure(t, sdk+"/tokens", want, o, len(o.Attempts))
		if last := o.Attempts[len(o.Attempts)-1]; last.Headers["x-ratelimit-type"] != "tokens" {
			t.Errorf("%s: denied by x-ratelimit-type %q, want tokens", sdk, last.Headers["x-ratelimit-type"])
		}
	}
}

func testErrors(t *testing.T, n nodeJS, url string) {
	cases := []struct {
		name, key string
		want      failure
	}{
		{"openai/bad request", "plenty.all", failure{Class: "BadRequestError", Status: 400, Type: "invalid_request_error", Param: "model"}},
		{
			"openai/bad key", "nobody's",
			failure{Class: "AuthenticationError", Status: 401, Type: "invalid_request_error", Code: "invalid_api_key"},
		},
		{"openai/upstream fails", "plenty.all", failure{Class: "InternalServerError", Status: 500, Type: "server_error"}},
		{"anthropic/bad request", "plenty.all", failure{Class: "BadRequestError", Status: 400, Type: "invalid_request_error"}},
		{"anthropic/bad key", "nobody's", failure{Class: "AuthenticationError", Status: 401, Type: "authentication_error"}},
		{"anthropic/upstream fails", "plenty.all", failure{Class: "InternalServerError", Status: 500, Type: "api_error"}},
	}
	for _, c := range cases {
		checkFailure(t, c.name, c.want, n.run(t, url, c.key, c.name), 1)
	}
}

// checkFailure checks the error of an outcome, except for the text of its message, and the number of attempts.
func checkFailure(t *testing.T, name string, want failure, o outcome, attempts int) {
	t.Helper()
	if o.Error == nil {
		t.Errorf("%s: response %v, want an error", name, o.Answer)
		return
	}
	got := *o.Error
	if !strings.HasPrefix(got.Message, strconv.Itoa(want.Status)+" ") || len(o.Attempts) != attempts {
		t.Errorf("%s: %d attempts, want %d; message %q", name, len(o.Attempts), attempts, got.Message)
	}
	got.Message = ""
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s differs (-want +got):\n%s", name, diff)
	}
}
