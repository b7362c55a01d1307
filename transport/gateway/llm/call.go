package llm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
)

// Options configure ReadCall and ReadRequest. The zero value has the defaults.
type Options struct {
	// MaxOutput is the number of output tokens that a request is charged for in advance if it sets no maximum. Default:
	// 4096. A smaller value admits more requests at once, but more answers then use more tokens than were reserved.
	MaxOutput int64

	// CharsPerToken is the number of characters that count as one token in estimates: of prompts, and of answers that
	// end without usage. Default: 4, which fits English text. Other scripts have fewer characters a token.
	CharsPerToken int64

	// MediaTokens is the estimate for an image, a sound or a file in a prompt, and for an image that the model is to
	// make. Default: 1000.
	MediaTokens int64

	// Tokenizer counts the tokens of prompts. Default: Chars.
	Tokenizer Tokenizer

	// MaxBody is the maximum size of a compressed body after decompression, in bytes. Default: 10 MiB.
	MaxBody int64

	// KeepStreamOptions leaves the stream_options of OpenAI streams as the client sent them. Such a stream may end
	// without usage, and is then charged by an estimate.
	KeepStreamOptions bool

	// UnknownPaths is the rule for paths that this package does not know. Default: CountUnknown.
	UnknownPaths UnknownPaths

	// Strict makes Inspect also find what an upper bound of the cost depends on: Request.Hidden, the place for a maximum, and dearer
	// kinds of usage. Digits and other scripts than Latin then count more in Call.Prompt.
	Strict bool
}

// UnknownPaths is a rule for paths that this package does not know. The zero value is CountUnknown.
type UnknownPaths uint8

// The rules.
const (
	CountUnknown UnknownPaths = iota // reserve by the size of the body, and charge the usage that the answer reports
	DenyUnknown                      // refuse the call
	AllowUnknown                     // charge nothing
)

// withDefaults returns o with its zero fields filled in.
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
	Status int    // status of the answer: 400, 403, 413 or 415; 0 means 400
}

// Error implements error.
func (e *RequestError) Error() string { return e.Reason }

// ReadBody reads all of body, up to the given maximum size in bytes. It returns ErrTooLarge if body is larger, and passes on
// any read error.
func ReadBody(body io.Reader, most int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(body, most+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > most {
		return nil, ErrTooLarge
	}
	return text, nil
}

// ReadRequest is like ReadCall, but takes the request's URL u and headers h. It decompresses a body whose encoding is listed
// in AcceptEncoding, and deletes Content-Encoding from h. The body may also be a form with fields and files.
func ReadRequest(s Style, u *url.URL, h http.Header, body []byte, o Options) (Call, []byte, error) {
	body, err := decompress(h, body, o.withDefaults().MaxBody)
	if err != nil {
		return Call{}, nil, err
	}
	call, e, err := InspectRequest(s, u, h, body, o)
	if err != nil {
		return Call{}, nil, err
	}
	return call, e.Apply(body), nil
}

// InspectRequest is like ReadRequest, for a body that is not compressed. It returns an Edit rather than the edited body, so
// that a large body need not be copied.
func InspectRequest(s Style, u *url.URL, h http.Header, body []byte, o Options) (Call, Edit, error) {
	q, err := Inspect(s, u, h, body, o)
	return q.Call, q.Edit, err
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

// ReadCall reads the body of a request to path. It returns the call that the body asks for, and the body to forward.
//
// The body to forward is the original one, without any byte order mark. If the call is an OpenAI stream and the client has
// not asked for usage, ReadCall also sets stream_options.include_usage, and leaves all other bytes as they are. It does not
// modify body. Errors are *RequestError.
//
// The model is the one that path names, as with Azure, Google and Amazon, or else the one in the body. A field with a
// meaningless value, such as max_tokens: -1, counts as missing. The body need not be JSON if the call is free or the path is
// unknown.
//
// The estimate of the prompt includes all text for the model in messages, parts and tools. Options.Tokenizer counts its
// tokens. The default counts one token per Options.CharsPerToken characters, rounded up over the whole prompt. Each message
// adds 4 tokens. Each image, sound or file adds Options.MediaTokens, even if it is inside a text as base64. At an unknown
// path the whole body counts as the prompt, and the maximum output is the one that any field names, or 0.
func ReadCall(s Style, path string, body []byte, o Options) (Call, []byte, error) {
	q, err := inspectCall(s, path, body, o)
	if err != nil {
		return Call{}, nil, err
	}
	return q.Call, q.Edit.Apply(body), nil
}

// startsObject reports whether body begins with a JSON object.
func startsObject(body []byte) bool {
	body = bytes.TrimLeft(body, " \t\r\n")
	return len(body) > 0 && body[0] == '{'
}

// checkJSON returns an error with the position of the first invalid byte if body is not JSON.
func checkJSON(body []byte) error {
	if json.Valid(body) {
		return nil
	}
	var (
		text   json.RawMessage
		broken *json.SyntaxError
	)
	if err := json.Unmarshal(body, &text); errors.As(err, &broken) {
		return &RequestError{Reason: fmt.Sprintf("the body is not valid JSON: %s, at byte %d", broken.Error(), broken.Offset)}
	}
	return &RequestError{Reason: "the body is not valid JSON"}
}

// multiplyCapped returns a*b, or the largest int64 if the product overflows. Neither argument may be negative.
func multiplyCapped(a, b int64) int64 {
	if a > 0 && b > math.MaxInt64/a {
		return math.MaxInt64
	}
	return a * b
}

// addCapped returns a+b, or the largest int64 if the sum overflows. Neither argument may be negative.
func addCapped(a, b int64) int64 {
	if b > math.MaxInt64-a {
		return math.MaxInt64
	}
	return a + b
}
