package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/url"
)

// Options configure ReadCall and Inspect. The zero value has the defaults.
type Options struct {
	// MaxOutput is the output tokens reserved for a request without a maximum. Smaller values admit
	// more concurrent requests, but more exceed their reservation. Default: 4096.
	MaxOutput int64

	// CharsPerToken is used to estimate prompts, and responses without usage. Default: 4, which
	// fits English. Other scripts have fewer.
	CharsPerToken int64

	// MediaTokens is the estimate per image, audio clip or file in a prompt, and per generated
	// image. Default: 1000.
	MediaTokens int64

	// Tokenizer counts prompt tokens. Default: Chars.
	Tokenizer Tokenizer

	// TokenCache, if not nil, saves the Tokenizer from counting a text of Caller again. It is unused
	// if Caller, which may be any identifier, is empty.
	TokenCache *TokenCache
	Caller     string

	// MaxBody is the maximum decompressed body size in bytes. Default: 10 MiB.
	MaxBody int64

	// KeepStreamOptions leaves OpenAI stream_options unchanged, so a stream may end without usage
	// and be estimated.
	KeepStreamOptions bool

	// UnknownPaths handles unrecognized paths. Default: CountUnknown.
	UnknownPaths UnknownPaths

	// Strict makes Inspect collect what a worst-case cost needs: Request.Hidden, where to insert a
	// maximum, and more expensive usage kinds. Digits and non-Latin scripts then weigh more in
	// Call.Prompt.
	Strict bool
}

// UnknownPaths is a rule for unrecognized paths. The zero value is CountUnknown.
type UnknownPaths uint8

// The rules.
const (
	CountUnknown UnknownPaths = iota // reserve by body size, and charge reported usage
	DenyUnknown                      // reject the call
	AllowUnknown                     // charge nothing
)

func (o Options) withDefaults() Options {
	if o.MaxOutput <= 0 {
		o.MaxOutput = 4096
	}
	if o.CharsPerToken <= 0 {
		o.CharsPerToken = 4
	}
	if o.MediaTokens <= 0 {
		o.MediaTokens = 1000
	}
	if o.MaxBody <= 0 {
		o.MaxBody = 10 << 20
	}
	return o
}

// ErrTooLarge is returned by ReadBody if a body exceeds the maximum size.
var ErrTooLarge = errors.New("the body is too large")

// A RequestError describes an invalid request. Its text is for the client.
type RequestError struct {
	Reason string
	Param  string // the invalid field, or empty
	Status int    // 400, 403, 413 or 415; 0 means 400
}

// Error implements error.
func (e *RequestError) Error() string { return e.Reason }

// ReadBody reads all of body. It returns ErrTooLarge beyond limit bytes, or any read error.
func ReadBody(body io.Reader, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(body, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, ErrTooLarge
	}
	return text, nil
}

// ModelOf returns the model that u names in its path or as ?model=, or "". It is for requests without a body.
func ModelOf(u *url.URL) string {
	_, model := findEndpoint(OpenAI, u.Path)
	if model == "" && u.RawQuery != "" {
		model = u.Query().Get("model")
	}
	if len(model) > maxModel {
		return model[:maxModel]
	}
	return model
}

// ReadCall parses a request body without modifying it, and returns the call and the body to
// forward. Errors are *RequestError.
//
// The forwarded body drops any byte order mark and, for OpenAI streams, sets
// stream_options.include_usage. All other bytes are preserved.
//
// A model in the path (Azure, Google, Amazon) overrides the body's. Meaningless values, such as
// max_tokens: -1, count as missing. Free calls and unknown paths need not be JSON.
//
// Options.Tokenizer estimates all text in messages, parts and tools, by default at
// Options.CharsPerToken, rounded up once. Each message adds 4 tokens. Each image, audio clip or
// file adds Options.MediaTokens, even as base64 within text. At an unknown path the whole body is
// the prompt, and the maximum output comes from any field that names one, or is 0.
func ReadCall(s Style, path string, body []byte, o Options) (Call, []byte, error) {
	q, err := inspectCall(s, path, body, o)
	if err != nil {
		return Call{}, nil, err
	}
	return q.Call, q.Edit.Apply(body), nil
}

func startsObject(body []byte) bool {
	body = bytes.TrimLeft(body, " \t\r\n")
	return len(body) > 0 && body[0] == '{'
}

// explainInvalidJSON reports the position of the first invalid byte.
func explainInvalidJSON(body []byte) error {
	var (
		text   json.RawMessage
		broken *json.SyntaxError
	)
	if err := json.Unmarshal(body, &text); errors.As(err, &broken) {
		return &RequestError{Reason: fmt.Sprintf("the body is not valid JSON: %s, at byte %d", broken.Error(), broken.Offset)}
	}
	return &RequestError{Reason: "the body is not valid JSON"}
}

// multiplyCapped is a saturating product of nonnegative numbers.
func multiplyCapped(a, b int64) int64 {
	if a > 0 && b > math.MaxInt64/a {
		return math.MaxInt64
	}
	return a * b
}

// addCapped is a saturating sum of nonnegative numbers.
func addCapped(a, b int64) int64 {
	if b > math.MaxInt64-a {
		return math.MaxInt64
	}
	return a + b
}
