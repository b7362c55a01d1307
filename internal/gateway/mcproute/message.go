package mcproute

import (
	"bytes"
	"encoding/json"
	"fmt"
	"mime"
	"net/http"
	"strings"

	"github.com/noriahq/noria/internal/policy"
)

// This file parses Model Context Protocol requests and writes rejections that its clients
// understand. It supports streamable HTTP, and opens no connections.

// maxMessages is per request.
const maxMessages = 100

// Error codes of JSON-RPC.
const (
	codeParse    = -32700 // the body is not JSON
	codeRequest  = -32600 // the body is not a message
	codeParams   = -32602 // a message lacks parameters that its method requires
	codeInternal = -32603 // the server or the connection to it failed
)

// An Error describes an invalid request. Its text is for the client.
type Error struct {
	Code   int // JSON-RPC code
	Status int // HTTP status
	Reason string
}

// Error implements error.
func (e *Error) Error() string { return e.Reason }

func invalidMessage(format string, args ...any) *Error {
	return &Error{Code: codeRequest, Status: http.StatusBadRequest, Reason: fmt.Sprintf(format, args...)}
}

// A Body is the content of a request. The zero value is empty.
type Body struct {
	Messages []policy.Message
	IDs      []json.RawMessage // raw strings and numbers, for messages that expect a response
	Batch    bool              // responses must be in an array too
}

// Tool returns the first tool that b calls, or "".
func (b *Body) Tool() string {
	for _, m := range b.Messages {
		if m.Tool != "" {
			return m.Tool
		}
	}
	return ""
}

// ReadBody parses r, given its whole body, under any method. Without a body, GET (open a stream) and
// DELETE (end a session) count as notifications without a method. Errors are *Error, and come with
// the IDs read so far.
//
// Read rejects whatever a server could interpret differently: encoded bodies, duplicate fields and
// case variants.
func ReadBody(r *http.Request, body []byte) (Body, error) {
	switch {
	case r.Method == http.MethodPost, len(body) > 0:
	case r.Method == http.MethodGet, r.Method == http.MethodDelete:
		return Body{Messages: []policy.Message{{Role: policy.Signal}}}, nil
	default:
		return Body{Messages: []policy.Message{{}}}, nil
	}
	if err := checkEncoding(r.Header); err != nil {
		return Body{}, err
	}
	if !json.Valid(body) {
		return Body{}, &Error{Code: codeParse, Status: http.StatusBadRequest, Reason: "the body is not valid JSON"}
	}
	var b Body
	if body = bytes.TrimLeft(body, " \t\r\n"); body[0] != '[' {
		return b, b.addMessage(body)
	}
	b.Batch = true
	d := newDecoder(body)
	_, err := d.ReadToken() // the bracket
	for err == nil && d.PeekKind() != ']' {
		var one []byte
		if len(b.Messages) == maxMessages {
			return b, invalidMessage("the batch has more than %d messages", maxMessages)
		}
		if one, err = d.ReadValue(); err == nil {
			err = b.addMessage(one)
		}
	}
	if err == nil && len(b.Messages) == 0 {
		err = invalidMessage("the batch has no messages")
	}
	return b, err
}

// checkEncoding requires plain UTF-8, as the protocol does.
func checkEncoding(h http.Header) error {
	if encoding := h.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		return &Error{
			Code: codeRequest, Status: http.StatusUnsupportedMediaType,
			Reason: "Content-Encoding is not supported; send the body uncompressed",
		}
	}
	_, params, err := mime.ParseMediaType(h.Get("Content-Type"))
	if set := params["charset"]; err == nil && set != "" && !strings.EqualFold(set, "utf-8") && !strings.EqualFold(set, "utf8") {
		return &Error{Code: codeRequest, Status: http.StatusUnsupportedMediaType, Reason: "the body's charset must be UTF-8"}
	}
	return nil
}

// addMessage requires valid JSON.
func (b *Body) addMessage(text []byte) error {
	f, err := readFields(text, "id", "method", "params", "result", "error")
	if err != nil {
		return err
	}
	if f["method"] == nil {
		if f["result"] == nil && f["error"] == nil {
			return invalidMessage("a message has no method")
		}
		b.Messages = append(b.Messages, policy.Message{Role: policy.Signal})
		return nil
	}
	m := policy.Message{}
	if m.Method, err = textOf(f["method"]); err != nil {
		return invalidMessage("field method must be a string")
	}
	id, hasID := f["id"]
	if hasID {
		if c := id[0]; c != '"' && c != '-' && (c < '0' || c > '9') {
			return invalidMessage("field id must be a string or a number")
		}
		b.IDs = append(b.IDs, bytes.Clone(id))
	}
	m.Role = roleOf(m.Method, hasID)
	if m.Method == toolsCall {
		if m.Tool, err = toolOf(f["params"]); err != nil {
			return err
		}
	}
	b.Messages = append(b.Messages, m)
	return nil
}
