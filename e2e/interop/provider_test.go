package interop

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

// A provider is a mock of a model provider with the APIs of OpenAI, Anthropic, Gemini and Ollama. It adds up the tokens that
// each client has to be charged.
//
// A client calls the model CLIENT or CLIENT.MODE. In mode "busy", the first call is refused with status 429. In mode "endless",
// a stream stops after its first piece of text and stays open until the client closes it. In mode "long", it has 1000 pieces before that.
type provider struct {
	url string

	mu      sync.Mutex
	calls   int64            // number of answered calls; guarded by mu
	refused map[string]int   // calls, by client; guarded by mu
	open    map[string]int   // calls in progress, by client; guarded by mu
	tokens  map[string]int64 // by client; guarded by mu
}

// object is a JSON object.
type object = map[string]any

// A dialect answers the calls of one API.
type dialect struct {
	answer func(t *turn) (tokens int64) // returns what the call has to be charged
	busy   object                       // the body of a refusal with status 429
}

// startProvider starts a provider, which ends with the test.
func startProvider(t *testing.T) *provider {
	t.Helper()
	p := &provider{refused: map[string]int{}, open: map[string]int{}, tokens: map[string]int64{}}
	openai := object{"error": object{"message": "Rate limit reached", "type": "requests", "param": nil, "code": "rate_limit_exceeded"}}
	anthropic := object{"type": "error", "error": object{"type": "rate_limit_error", "message": "Rate limit reached"}}
	gemini := object{"error": object{"code": 429, "message": "Resource has been exhausted", "status": "RESOURCE_EXHAUSTED"}}
	mux := http.NewServeMux()
	mux.Handle("POST /v1/chat/completions", p.handler(dialect{answerChat, openai}))
	mux.Handle("POST /v1/responses", p.handler(dialect{answerResponses, openai}))
	mux.Handle("POST /v1/embeddings", p.handler(dialect{answerEmbeddings, openai}))
	mux.Handle("POST /v1/messages", p.handler(dialect{answerMessages, anthropic}))
	mux.Handle("POST /{version}/models/{call}", p.handler(dialect{answerGemini, gemini}))
	mux.Handle("POST /api/chat", p.handler(dialect{answerOllama, object{"error": "too many requests"}}))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	p.url = server.URL
	return p
}

// A question has the fields that the requests of all APIs have in common, and some that only one has.
type question struct {
	Model          string
	Stream         *bool
	Tools          []any
	EncodingFormat string `json:"encoding_format"`
	StreamOptions  struct {
		IncludeUsage bool `json:"include_usage"`
	} `json:"stream_options"`
}

// A turn is one call and its answer.
type turn struct {
	question
	w       http.ResponseWriter
	gone    <-chan struct{} // closed when the client has closed the stream
	endless bool
	long    bool

	// in and out are the input and output tokens that the answer reports. They are different for each call.
	// Otherwise a call that is charged twice could hide one that is not charged.
	in, out int64
}

// handler returns the HTTP handler for one API.
func (p *provider) handler(d dialect) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t := &turn{w: w, gone: r.Context().Done()}
		body, err := io.ReadAll(r.Body)
		if err == nil {
			err = json.Unmarshal(body, &t.question)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if model, method, ok := strings.Cut(r.PathValue("call"), ":"); ok {
			stream := method == "streamGenerateContent"
			t.Model, t.Stream = model, &stream
		}
		client, mode, _ := strings.Cut(t.Model, ".")
		t.endless, t.long = mode == "endless" || mode == "long", mode == "long"
		if !p.begin(client, mode, t) {
			w.Header().Set("Retry-After-Ms", "20")
			w.Header().Set("Retry-After", "1") // LangChain ignores Retry-After-Ms and gives up without this header
			t.whole(http.StatusTooManyRequests, d.busy)
			return
		}
		p.end(client, d.answer(t))
	})
}

// begin records the start of a call, and reports whether the call is to be answered.
func (p *provider) begin(client, mode string, t *turn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if mode == "busy" && p.refused[client] == 0 {
		p.refused[client]++
		return false
	}
	p.calls++
	p.open[client]++
	t.in, t.out = 30+p.calls, 20+2*p.calls
	return true
}

// end records the end of a call that has to be charged the given tokens.
func (p *provider) end(client string, tokens int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open[client]--
	p.tokens[client] += tokens
}

// charged returns the tokens that client has to be charged, and how many of its calls are in progress and were refused.
func (p *provider) charged(client string) (tokens int64, open, refused int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tokens[client], p.open[client], p.refused[client]
}

// pieces returns the text of all answers, in the pieces that streams send.
func pieces() []string { return []string{"The water ", "climbs."} }

const (
	// toolName and toolInput are the tool call that replaces the text if the request has tools.
	toolName, toolInput = "water_level", `{"wheel":"north"}`

	// promptEstimate is the gateway's estimate for the prompt "How high is the water?", which counts if an answer ends
	// before it reports usage: a token for 4 characters, and 4 for the message. pieceEstimate is the estimate for the first
	// piece of text.
	promptEstimate, pieceEstimate = 10, 3
)

// whole sends an answer that is not a stream.
func (t *turn) whole(status int, answer object) {
	t.w.Header().Set("Content-Type", "application/json")
	t.w.WriteHeader(status)
	_ = json.NewEncoder(t.w).Encode(answer) // an error means that the client has gone
}

// streams reports whether the client wants a stream. It returns byDefault if the request has no such field.
func (t *turn) streams(byDefault bool) bool {
	if t.Stream == nil {
		return byDefault
	}
	return *t.Stream
}

// event sends a server-sent event, or a line of JSON if the stream has those. name may be empty.
func (t *turn) event(name string, data object) {
	text, err := json.Marshal(data)
	if err != nil {
		panic(err) // data is made of literals
	}
	switch {
	case t.w.Header().Get("Content-Type") != eventStream:
		fmt.Fprintf(t.w, "%s\n", text)
	case name != "":
		fmt.Fprintf(t.w, "event: %s\ndata: %s\n\n", name, text)
	default:
		fmt.Fprintf(t.w, "data: %s\n\n", text)
	}
	_ = http.NewResponseController(t.w).Flush()
}

// eventStream is the content type of server-sent events.
const eventStream = "text/event-stream"

// text sends the text in pieces, and reports whether it sent all.
func (t *turn) text(send func(piece string)) bool {
	for i := 1; t.long && i < 1000; i++ {
		send(pieces()[0])
	}
	for _, piece := range pieces() {
		send(piece)
		if t.endless {
			<-t.gone
			return false
		}
	}
	return true
}
