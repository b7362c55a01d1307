package interop

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/noriahq/noria/e2e/internal/harness"
	launcher "github.com/noriahq/noria/internal/chaos/launch"
	"github.com/noriahq/noria/internal/testkit/testtier"
)

// llamaRules charge all calls of llamaUser to one quota.
const llamaRules = `
identities:
  keys: {file: %[1]q}
limits:
  tokens: {unit: llm_tokens, key: identity.id, limit: quota 1000000}
routes:
  anthropic: {kind: anthropic, path: /v1/messages, upstreams: "%[2]s", limits: [tokens]}
  others: {kind: openai, path: /, upstreams: "%[2]s", limits: [tokens]}
`

const llamaUser, chatPath = "ann", "/v1/chat/completions"

// A llama is a gateway in front of llama.cpp's server. It takes one call at a time.
type llama struct {
	server    string // the server's address
	gateway   *harness.Node
	accessLog string
}

// A charge is the tokens of a call in the access log.
type charge struct {
	Input, Cached, Output int64
	Estimated             bool
}

// A call of a real llama.cpp costs the tokens that the server counts, in the bucket and in the access log.
func TestLlama(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	l := llama{server: startLlama(t), accessLog: filepath.Join(t.TempDir(), "access.log")}
	l.gateway = startNode(t, llamaRules+fmt.Sprintf("log: {access: %q}\n", l.accessLog), "http://"+l.server, llamaUser)
	t.Run("whole", l.testCompleteResponses)
	t.Run("free", l.testFreeCalls)
	t.Run("cached", l.testCachedPrompt)
	t.Run("timings", l.testTimings)
	t.Run("close at finish_reason", l.testCloseAtFinish)
	t.Run("leave", l.testDisconnect)
}

func chatMessages() []object {
	return []object{{"role": "user", "content": "Tell me about water wheels."}}
}

func withFields(request, more object) object {
	request = maps.Clone(request)
	maps.Copy(request, more)
	return request
}

// testCompleteResponses compares charges with the server's tokenizer and with its counter of
// generated tokens.
func (l llama) testCompleteResponses(t *testing.T) {
	prompts := []string{"The wheel turns", "Water runs down the long hill"}
	chatInput, first, second := l.countChat(t, chatMessages()), l.count(t, prompts[0]), l.count(t, prompts[1])
	chat := object{"messages": chatMessages(), "max_tokens": 3, "ignore_eos": true}
	one := object{"prompt": prompts[0], "max_tokens": 3, "n_predict": 3, "ignore_eos": true}
	two, twice := withFields(one, object{"prompt": prompts}), withFields(one, object{"n_cmpl": 2})
	for _, c := range []struct {
		name, path string
		request    object
		input      int64
		firstInput int64 // if set, a non-streamed response reports only its first choice, with this input
	}{
		{"chat", chatPath, chat, chatInput, 0},
		{"chat with n", chatPath, withFields(chat, object{"n": 2}), 2 * chatInput, chatInput},
		{"completions", "/v1/completions", one, first, 0},
		{"completions with prompts", "/v1/completions", two, first + second, first},
		{"completions with n_cmpl", "/v1/completions", twice, 2 * first, first},
		{"completion", "/completion", one, first, 0},
		{"completion with prompts", "/completion", two, first + second, 0},
		{"completion with n_cmpl", "/completion", twice, 2 * first, 0},
		{"responses", "/v1/responses", object{"input": chatMessages(), "max_output_tokens": 3}, chatInput, 0},
		{"messages", "/v1/messages", chat, chatInput, 0},
	} {
		for _, stream := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, stream %t", c.name, stream), func(t *testing.T) {
				before := l.generated(t)
				_, got := l.callWhole(t, c.path, withFields(c.request, object{"stream": stream}), http.StatusOK)
				input, output := c.input, l.generated(t)-before
				if c.firstInput > 0 && !stream {
					input, output = c.firstInput, output/2
				}
				wantCharge(t, got, input, output)
			})
		}
	}
	t.Run("embeddings", func(t *testing.T) {
		_, got := l.callWhole(t, "/v1/embeddings", object{"input": prompts}, http.StatusOK)
		wantCharge(t, got, first+second, 0)
	})
}

// testFreeCalls checks calls that do not run the model.
func (l llama) testFreeCalls(t *testing.T) {
	long := object{"messages": []object{{"role": "user", "content": strings.Repeat("wheel ", llamaContext)}}, "max_tokens": 3}
	for _, c := range []struct {
		name, path string
		request    object
		status     int
	}{
		{"too long", chatPath, long, http.StatusBadRequest},
		{"too long for a stream", chatPath, withFields(long, object{"stream": true}), http.StatusBadRequest},
		{"count_tokens", "/v1/messages/count_tokens", long, http.StatusOK},
		{"tokenize", "/tokenize", object{"content": "The wheel turns"}, http.StatusOK},
		{"apply-template", "/apply-template", long, http.StatusOK},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, got := l.callWhole(t, c.path, c.request, c.status); got.Input+got.Output != 0 {
				t.Errorf("charged %+v, want nothing", got)
			}
		})
	}
}

// testCachedPrompt checks that the access log has the tokens that the server took from its cache.
func (l llama) testCachedPrompt(t *testing.T) {
	request := object{"messages": chatMessages(), "max_tokens": 1}
	l.callWhole(t, chatPath, request, http.StatusOK)
	body, got := l.callWhole(t, chatPath, request, http.StatusOK)
	var resp struct {
		Timings struct {
			Cached int64 `json:"cache_n"`
		}
	}
	decodeJSON(t, body, &resp)
	if got.Cached == 0 || got.Cached != resp.Timings.Cached {
		t.Errorf("charged %+v for the response %s, want its cached tokens", got, body)
	}
	wantCharge(t, got, l.countChat(t, chatMessages()), 1)
}

// testTimings checks that a stream has its timings once, and its usage only if the client asked for it.
func (l llama) testTimings(t *testing.T) {
	request := object{"messages": chatMessages(), "max_tokens": 1, "stream": true}
	for usages, request := range []object{request, withFields(request, object{"stream_options": object{"include_usage": true}})} {
		body, got := l.callWhole(t, chatPath, request, http.StatusOK)
		if bytes.Count(body, []byte(`"predicted_n":1`)) != 1 || bytes.Count(body, []byte(`"usage"`)) != usages {
			t.Errorf("the stream is\n%swant one event with timings and %d with usage", body, usages)
		}
		wantCharge(t, got, l.countChat(t, chatMessages()), 1)
	}
}

// testCloseAtFinish checks that a client pays the reported usage if it closes the stream at the end of the output.
func (l llama) testCloseAtFinish(t *testing.T) {
	request := object{"messages": chatMessages(), "max_tokens": 3, "stream": true, "stream_options": object{"include_usage": true}}
	got := l.call(t, chatPath, request, func(resp *http.Response) {
		readChatUntil(t, resp, func(_, finish string) bool { return finish != "" })
	})
	wantCharge(t, got, l.countChat(t, chatMessages()), 3)
}

// testDisconnect checks that a client that leaves after about 40 tokens pays for them, within a
// factor of two.
func (l llama) testDisconnect(t *testing.T) {
	for _, c := range []struct {
		name, grammar string
		characters    int
	}{
		{"English", `root ::= [a-zA-Z ,.]{1500}`, 180},
		{"digits", `root ::= [0-9]{400}`, 40},
		{"Chinese", `root ::= "水车是一种古老的灌溉工具，它利用河流的力量把水提到高处。"{20}`, 20},
	} {
		t.Run(c.name, func(t *testing.T) {
			var text string
			request := object{"messages": chatMessages(), "max_tokens": 400, "temperature": 0, "grammar": c.grammar, "stream": true}
			got := l.call(t, chatPath, request, func(resp *http.Response) {
				readChatUntil(t, resp, func(piece, _ string) bool { text += piece; return len([]rune(text)) >= c.characters })
			})
			if passed := l.count(t, text); 2*got.Output < passed || got.Output > 2*passed || got.Input == 0 {
				t.Errorf("charged %+v for the %d tokens of %q, want the prompt and that output within a factor of two", got, passed, text)
			}
		})
	}
}

func wantCharge(t *testing.T, got charge, input, output int64) {
	t.Helper()
	if got.Input != input || got.Output != output || got.Estimated {
		t.Errorf("charged %+v, want an input of %d and an output of %d as reported", got, input, output)
	}
}

// callWhole reads a complete response with the given status.
func (l llama) callWhole(t *testing.T, path string, request object, status int) (body []byte, got charge) {
	t.Helper()
	got = l.call(t, path, request, func(resp *http.Response) { body = readResponse(t, resp, status) })
	return body, got
}

// call passes the response to read, which closes it. It returns the logged charge once the bucket matches it.
func (l llama) call(t *testing.T, path string, request object, read func(*http.Response)) charge {
	t.Helper()
	logged, _ := os.ReadFile(l.accessLog) // the file may be missing before the first call
	before := l.remaining(t)
	read(postJSON(t, l.gateway.Addr.HTTP, llamaUser, path, withFields(request, object{"model": "smollm2"})))
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var line struct{ Tokens charge }
	if err := launcher.Poll(ctx, 5*time.Millisecond, func() error {
		all, err := os.ReadFile(l.accessLog)
		if err == nil {
			err = json.Unmarshal(all[len(logged):], &line)
		}
		if err != nil {
			return fmt.Errorf("read the call's line in the access log: %w", err)
		}
		if lost := before - l.remaining(t); lost != line.Tokens.Input+line.Tokens.Output {
			return fmt.Errorf("the bucket lost %d tokens, but the access log has %+v", lost, line.Tokens)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return line.Tokens
}

func (l llama) remaining(t *testing.T) int64 {
	t.Helper()
	var free int64
	resp, err := l.gateway.HTTP().Check(t.Context(),
		harness.Check{Key: "6:tokens3:" + llamaUser, Limit: fmt.Sprintf("quota %d", quota), Cost: &free})
	if err != nil {
		t.Fatal(err)
	}
	return resp.Remaining
}
