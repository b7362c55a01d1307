// Package demo is a mock LLM provider for trying out a gateway. Config and request headers set the
// length, pace and usage of a response.
package demo

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/gateway/llm"
)

const maxBodyBytes = 32 << 20

// Config has defaults that headers can override. The zero value is valid.
type Config struct {
	// OutputTokens is the response length, up to the request's maximum. Default: 12.
	OutputTokens int64

	// InputTokens is the reported input usage. Default: an estimate.
	InputTokens int64

	// CachedTokens is the part of it reported as cached.
	CachedTokens int64

	// Pace is the delay before each stream chunk or unstreamed response.
	Pace time.Duration

	// Key, if set, is required as a bearer token or in X-Api-Key.
	Key string
}

// New returns a handler for POST /v1/chat/completions, /v1/responses, /v1/embeddings and
// /v1/messages, and GET /v1/models and /healthz. These request headers change the response, and
// invalid values return 400:
//
//   - X-Demo-Output-Tokens, X-Demo-Input-Tokens and X-Demo-Cached-Tokens set the usage.
//   - X-Demo-Usage: none omits it.
//   - X-Demo-Pieces sets the number of stream chunks.
//   - X-Demo-Pace sets the delay before each, such as 50ms.
//   - X-Demo-Status fails with that status.
//   - X-Demo-Break closes the connection after that many chunks.
func New(c Config) http.Handler {
	if c.OutputTokens == 0 {
		c.OutputTokens = 12
	}
	h := &handler{config: c}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	mux.HandleFunc("GET /v1/models", listModels)
	for _, path := range []string{"/v1/chat/completions", "/v1/responses", "/v1/embeddings"} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) { h.serve(w, r, llm.OpenAI) })
	}
	mux.HandleFunc("POST /v1/messages", func(w http.ResponseWriter, r *http.Request) { h.serve(w, r, llm.Anthropic) })
	return mux
}

type handler struct{ config Config }

func (h *handler) serve(w http.ResponseWriter, r *http.Request, s llm.Style) {
	if h.config.Key != "" && keyOf(r) != h.config.Key {
		llm.WriteRefusal(w, s, llm.Refusal{Status: http.StatusUnauthorized, Message: "invalid upstream API key"})
		return
	}
	body, err := llm.ReadBody(r.Body, maxBodyBytes)
	if err != nil {
		status := http.StatusBadRequest
		if errors.Is(err, llm.ErrTooLarge) {
			status = http.StatusRequestEntityTooLarge
		}
		llm.WriteRefusal(w, s, llm.Refusal{Status: status, Message: err.Error()})
		return
	}
	call, _, err := llm.ReadCall(s, r.URL.Path, body, llm.Options{})
	if err != nil {
		llm.WriteRefusal(w, s, llm.Refusal{Status: http.StatusBadRequest, Message: err.Error()})
		return
	}
	plan, err := planOf(r.Header, call, h.config)
	if err != nil {
		llm.WriteRefusal(w, s, llm.Refusal{Status: http.StatusBadRequest, Message: err.Error()})
		return
	}
	plan.requestBody = body
	plan.run(w, r, s)
}

// run sends the response whose text, usage and timing p describes.
func (p plan) run(w http.ResponseWriter, r *http.Request, s llm.Style) {
	if p.status != 0 {
		llm.WriteRefusal(w, s, llm.Refusal{Status: p.status, Message: "simulated failure, as requested"})
		return
	}
	to := &sender{plan: p, w: w, ctx: r.Context()}
	switch p.call.Endpoint {
	case llm.ChatCompletions:
		serveChat(to)
	case llm.Responses:
		serveResponses(to)
	case llm.Embeddings:
		serveEmbeddings(to)
	case llm.Messages:
		serveMessages(to)
	case llm.Completions, llm.Generation, llm.Unknown, llm.Other: // no route leads here
	}
}

func keyOf(r *http.Request) string {
	if key := r.Header.Get("X-Api-Key"); key != "" {
		return key
	}
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

func listModels(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, object{"object": "list", "data": []any{object{"id": "demo", "object": "model", "created": 0, "owned_by": "noria"}}})
}

type object map[string]any

func writeJSON(w http.ResponseWriter, v any) {
	text, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(append(text, '\n')) // the client may be gone
}
