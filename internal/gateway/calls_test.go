package gateway_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// echoWithUsage echoes the body and reports 600 tokens.
func echoWithUsage() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"got":%q,"encoding":%q,"usage":{"input_tokens":100,"output_tokens":500}}`, body, r.Header.Get("Content-Encoding"))
	})
}

func TestTokenLimitAppliesToAllPaths(t *testing.T) {
	for _, path := range []string{
		"/v1/responses/compact", "/v1/rerank", "/v1/v9/dreams", "/v1/api/chat", "/v1/x/models/m:generateContent",
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": echoWithUsage()})
			const body = `{"model":"m","prompt":"a","max_output_tokens":10,"options":{"num_predict":10},"generationConfig":{"maxOutputTokens":10}}`
			for i, want := range []int{200, 200, 429} {
				res, text := r.do("POST", path, body, "X-User", "ann")
				if res.StatusCode != want {
					t.Errorf("call %d at %s, of 600 tokens each on 1000: %d %s, want %d", i, path, res.StatusCode, text, want)
				}
				r.wantSettled()
			}
			if res, text := r.do("POST", "/v1/messages/count_tokens", body, "X-User", "ann"); res.StatusCode != http.StatusOK {
				t.Errorf("counting tokens, which costs none, with none left: %d %s", res.StatusCode, text)
			}
		})
	}
}

const expensiveModelPolicy = `
limits:
  expensive: {key: model, limit: 1/h, when: 'model.startsWith("expensive")'}
routes:
  llm: {path: /, kind: openai, upstreams: ["http://up"], limits: [expensive]}
`

func TestModelIsFoundOnAllPaths(t *testing.T) {
	const form = "--x\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\nexpensive\r\n--x--\r\n"
	for _, c := range []struct{ method, path, body, kind string }{
		{"POST", "/v9/dreams", `{"model":"expensive"}`, "application/json"},
		{"POST", "/v1/messages/count_tokens", `{"model":"expensive"}`, "application/json"},
		{"POST", "/v1beta/models/expensive:generateContent", `{"model":"cheap"}`, "application/json"},
		{"POST", "/openai/deployments/expensive/chat/completions", `{"model":"cheap"}`, "application/json"},
		{"POST", "/v1/audio/transcriptions", form, "multipart/form-data; boundary=x"},
		{"GET", "/v1/realtime?model=expensive", "", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, expensiveModelPolicy, hosts{"up": echoWithUsage()})
			for i, want := range []int{200, 429} {
				if res, text := r.do(c.method, c.path, c.body, "Content-Type", c.kind); res.StatusCode != want {
					t.Errorf("call %d of %s: %d %s, want %d", i, c.path, res.StatusCode, text, want)
				}
			}
		})
	}
}

// The gateway requests stream usage only if it counts tokens and the policy allows it.
func TestStreamOptions(t *testing.T) {
	const body = `{"model":"m","stream":true,"max_tokens":10,"messages":[]}`
	for _, c := range []struct {
		policy     string
		wantsUsage bool
	}{
		{tokenPolicy, true},
		{strings.Replace(tokenPolicy, "openai: {", "openai: {llm: {include_usage: false}, ", 1), false},
		{expensiveModelPolicy, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var edited atomic.Bool
			r := newFixture(t, c.policy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				got, _ := io.ReadAll(r.Body)
				edited.Store(string(got) != body)
				w.Header().Set("Content-Type", "text/event-stream")
				fmt.Fprint(w, "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":1,\"completion_tokens\":2}}\n\ndata: [DONE]\n\n")
			})})
			res, text := r.do("POST", "/v1/chat/completions", body, "X-User", "ann")
			if res.StatusCode != http.StatusOK || edited.Load() != c.wantsUsage || strings.Contains(text, "usage") == c.wantsUsage {
				t.Errorf("with%s\nstream usage is requested: %t, want %t, and the client gets %d %s",
					c.policy, edited.Load(), c.wantsUsage, res.StatusCode, text)
			}
		})
	}
}

func TestCompressedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, tokenPolicy, hosts{"up": echoWithUsage()})
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		fmt.Fprint(z, chat(10, ""))
		if err := z.Close(); err != nil {
			t.Fatal(err)
		}
		res, text := r.do("POST", "/v1/chat/completions", b.String(), "X-User", "ann", "Content-Encoding", "gzip")
		if res.StatusCode != http.StatusOK || !strings.Contains(text, `max_tokens`) || !strings.Contains(text, `"encoding":""`) {
			t.Errorf("a compressed call: %d %s", res.StatusCode, text)
		}
		res, text = r.do("POST", "/v1/chat/completions", b.String(), "X-User", "ann", "Content-Encoding", "lzma")
		if res.StatusCode != http.StatusUnsupportedMediaType || !strings.Contains(text, `lzma`) || res.Header.Get("Accept-Encoding") == "" {
			t.Errorf("an encoding that is not known: %d %s", res.StatusCode, text)
		}
	})
}

func TestUnknownPathsAreDenied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, strings.Replace(tokenPolicy, "openai: {", "openai: {llm: {unknown_paths: deny}, ", 1),
			hosts{"up": echoWithUsage()})
		for path, want := range map[string]int{"/v1/v9/dreams": 403, "/v1/files": 200, "/v1/embeddings": 200} {
			if res, text := r.do("POST", path, `{"model":"m"}`, "X-User", "ann"); res.StatusCode != want {
				t.Errorf("%s: %d %s, want %d", path, res.StatusCode, text, want)
			}
		}
		if res, text := r.do("GET", "/v1/models", "", "X-User", "ann"); res.StatusCode != http.StatusOK {
			t.Errorf("the list of models: %d %s", res.StatusCode, text)
		}
	})
}

// A call with an estimate of zero tokens is charged by its response, and rejected once nothing is left.
func TestTokensWithoutEstimate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, tokenPolicy, hosts{"up": echoWithUsage()})
		for i, want := range []int{200, 200, 429} {
			res, text := r.do("POST", "/v1/embeddings", `{"model":"m","input":""}`, "X-User", "ann")
			if res.StatusCode != want {
				t.Errorf("call %d of 600 tokens each on 1000: %d %s, want %d", i, res.StatusCode, text, want)
			}
			r.wantSettled()
		}
	})
}

func TestResponsesWithoutOutputAreFree(t *testing.T) {
	for _, status := range []int{204, 302, 307, 404, 500} {
		synctest.Test(t, func(t *testing.T) {
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Location", "/elsewhere")
				w.WriteHeader(status)
			})})
			r.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
			res, text := r.do("POST", "/v1/chat/completions", chat(900, ""), "X-User", "ann")
			r.wantSettled()
			if res.StatusCode != status {
				t.Errorf("%d %s, want %d", res.StatusCode, text, status)
			}
			if left := r.remaining("ann"); left != 1000 {
				t.Errorf("after a response with status %d %d of 1000 tokens are left", status, left)
			}
		})
	}
}

func TestCreatingCallsAreNotRetried(t *testing.T) {
	for path, want := range map[string]int64{
		"/v1/chat/completions": 2, "/v1/embeddings": 2, "/v1/batches": 1, "/v1/videos": 1, "/v1/fine_tuning/jobs": 1,
		"/v1/threads/t/messages": 1,
	} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			fails := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				calls.Add(1)
				w.WriteHeader(http.StatusInternalServerError)
			})
			r := newFixture(t, `
limits: {tokens: {unit: llm_tokens, key: [], limit: quota 1000000}}
routes: {llm: {path: /, kind: openai, upstreams: ["http://a", "http://b"], limits: [tokens]}}
`, hosts{"a": fails, "b": fails})
			r.do("POST", path, chat(10, ""))
			if calls.Load() != want {
				t.Errorf("%s was sent %d times, want %d", path, calls.Load(), want)
			}
		})
	}
}

func TestUpstreamGetsOnlyPolicyCredential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got http.Header
		r := newFixture(t, `
limits: {all: {key: [], limit: 100/s}}
routes:
  llm: {path: /, kind: anthropic, upstreams: ["http://up"], limits: [all], headers: {X-Api-Key: sk-upstream}}
`, hosts{"up": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header })})
		r.do("POST", "/v1/messages", chat(10, ""), "Authorization", "Bearer a.b.c", "Api-Key", "mine")
		if got.Get("Authorization") != "" || got.Get("Api-Key") != "" || got.Get("X-Api-Key") != "sk-upstream" {
			t.Errorf("the provider got %v, want the policy's X-Api-Key alone", got)
		}
	})
}

// A zero-weight model is free, even for exhausted callers.
func TestFreeModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t, `
limits: {tokens: {unit: llm_tokens, key: [], limit: quota 1000}}
routes:
  llm:
    path: /
    kind: openai
    upstreams: [http://up]
    limits: [tokens]
    llm: {weights: {local: {input: 0, output: 0}}}
`, hosts{"up": echoWithUsage()})
		for _, c := range []struct {
			model string
			want  int
		}{{"m", 200}, {"m", 200}, {"m", 429}, {"local", 200}, {"local", 200}} {
			res, text := r.do("POST", "/v1/embeddings", fmt.Sprintf(`{"model":%q,"input":""}`, c.model))
			if res.StatusCode != c.want {
				t.Errorf("%s: %d %s, want %d", c.model, res.StatusCode, text, c.want)
			}
			r.wantSettled()
		}
	})
}

func TestCreatingCallsAreNotRetriedAfterDisconnect(t *testing.T) {
	for path, want := range map[string]int64{
		"/v1/chat/completions": 2, "/v1/messages/batches": 1, "/v1/models/m:batchGenerateContent": 1, "/v1/images/generations": 1,
	} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			breaks := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				calls.Add(1)
				panic(http.ErrAbortHandler)
			})
			r := newFixture(t, `
limits: {tokens: {unit: llm_tokens, key: [], limit: quota 1000000}}
routes: {llm: {path: /, kind: openai, upstreams: ["http://a", "http://b"], limits: [tokens]}}
`, hosts{"a": breaks, "b": breaks})
			r.do("POST", path, chat(10, ""))
			if calls.Load() != want {
				t.Errorf("%s was sent %d times, want %d", path, calls.Load(), want)
			}
		})
	}
}

func TestRetryWithoutRejectedStreamOptions(t *testing.T) {
	for _, status := range []int{400, 422} {
		synctest.Test(t, func(t *testing.T) {
			var calls atomic.Int64
			r := newFixture(t, tokenPolicy, hosts{"up": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				calls.Add(1)
				body, _ := io.ReadAll(r.Body)
				if bytes.Contains(body, []byte("stream_options")) || bytes.Contains(body, []byte("wrong")) {
					http.Error(w, "unknown field stream_options", status)
					return
				}
				w.Header().Set("Content-Type", "text/event-stream")
				_, _ = io.WriteString(w, `data: {"choices":[{"delta":{"content":"four"}}]}`+"\n\ndata: [DONE]\n\n")
			})})
			for i, want := range []struct {
				more   string
				status int
				calls  int64
			}{{"", 200, 2}, {"", 200, 3}, {`,"user":"wrong"`, status, 4}, {`,"stream_options":{"include_usage":true}`, status, 5}} {
				res, text := r.do("POST", "/v1/chat/completions", chat(50, `,"stream":true`+want.more), "X-User", "ann")
				if res.StatusCode != want.status || calls.Load() != want.calls || want.status == 200 && !strings.Contains(text, "four") {
					t.Errorf("stream %d: %d %s after %d requests, want %d after %d",
						i, res.StatusCode, text, calls.Load(), want.status, want.calls)
				}
				r.wantSettled()
			}
		})
	}
}
