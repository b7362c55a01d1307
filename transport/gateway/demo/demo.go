// Package demo is a small server with the APIs of model providers, for trying out a gateway. It has no model. The
// Config and the headers of a request set the length, the pace and the usage of an answer.
//
// This package is for building servers. Applications use transport/noria.
package demo

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// mostBody is the maximum size of a request's body in bytes.
const mostBody = 32 << 20

// Config has the defaults for requests that do not set them by headers. The zero value is ready to use.
type Config struct {
	// OutputTokens is the number of tokens in an answer, up to the maximum that the request sets. Default: 12.
	OutputTokens int64

	// InputTokens is the number of input tokens that usage reports. Default: an estimate.
	InputTokens int64

	// CachedTokens is the number of input tokens that usage reports as cached. Default: 0.
	CachedTokens int64

	// Pace is the wait before each piece of text in a stream, and before an answer that is not a stream. Default: 0.
	Pace time.Duration

	// Key is the key that clients have to send as a bearer token or in X-Api-Key. Default: no key is required.
	Key string
}

// New returns a handler for POST /v1/chat/completions, /v1/responses and /v1/embeddings of OpenAI's API, POST
// /v1/messages of Anthropic's API, GET /v1/models and GET /healthz.
//
// These headers of a request change its answer:
//
//   - X-Demo-Output-Tokens, X-Demo-Input-Tokens and X-Demo-Cached-Tokens set the counts that usage reports.
//   - X-Demo-Usage: none leaves out usage.
//   - X-Demo-Pieces sets the number of pieces in which a stream sends its text.
//   - X-Demo-Pace sets the wait before each piece, such as 50ms.
//   - X-Demo-Status makes the request fail with that status.
//   - X-Demo-Break closes the connection after that number of pieces.
//
// A request with an invalid header gets status 400.
func New(c Config) http.Handler {
	if c.OutputTokens == 0 {
		c.OutputTokens = 12
	}
	h := &handler{config: c}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusOK) })
	mux.HandleFunc("GET /v1/models", listModels)
	for _, path := range []string{"/v1/chat/completions", "/v1/responses", "/v1/embeddings"} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) { h.answer(w, r, llm.OpenAI) })
	}
	mux.HandleFunc("POST /v1/messages", func(w http.ResponseWriter, r *http.Request) { h.answer(w, r, llm.Anthropic) })
	return mux
}

// A handler answers calls.
type handler struct{ config Config }

// answer answers one call.
func (h *handler) answer(w http.ResponseWriter, r *http.Request, s llm.Style) {
	if h.config.Key != "" && keyOf(r) != h.config.Key {
		llm.WriteRefusal(w, s, llm.Refusal{Status: http.StatusUnauthorized, Message: "invalid upstream API key"})
		return
	}
	body, err := llm.ReadBody(r.Body, mostBody)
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
	plan.asked = body
	plan.run(w, r, s)
}

// run answers r according to p.
func (p plan) run(w http.ResponseWriter, r *http.Request, s llm.Style) {
	if p.status != 0 {
		llm.WriteRefusal(w, s, llm.Refusal{Status: p.status, Message: "simulated failure, as requested"})
		return
	}
	to := &sender{plan: p, w: w, ctx: r.Context()}
	switch p.call.Endpoint {
	case llm.ChatCompletions:
		answerChat(to)
	case llm.Responses:
		answerResponses(to)
	case llm.Embeddings:
		answerEmbeddings(to)
	case llm.Messages:
		answerMessages(to)
	case llm.Completions, llm.Generation, llm.Unknown, llm.Other: // no route leads here
	}
}

// keyOf returns the key in r's headers, or "".
func keyOf(r *http.Request) string {
	if key := r.Header.Get("X-Api-Key"); key != "" {
		return key
	}
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

// listModels answers with a list of one model.
func listModels(w http.ResponseWriter, _ *http.Request) {
	writeJSON(w, object{"object": "list", "data": []any{object{"id": "demo", "object": "model", "created": 0, "owned_by": "noria"}}})
}

// object is a JSON object.
type object map[string]any

// writeJSON answers with v.
func writeJSON(w http.ResponseWriter, v any) {
	text, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(append(text, '\n')) // the client may be gone
}
