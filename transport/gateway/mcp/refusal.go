package mcp

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// CodeRefused is the error code of a request that a limit refuses. The protocol keeps -32000 to -32019 for the codes
// that implementations had before its version 2026-07-28, and the official SDKs do not use this one.
const CodeRefused = -32010

// A Refusal is the reason why the messages of a Body are not forwarded.
type Refusal struct {
	Status  int    // HTTP status
	Code    int    // JSON-RPC code; 0 selects the one that fits Status
	Message string // for the agent and its model, which often see nothing else
	Data    any    // details for programs, encoded as JSON
	Limited bool   // a limit refused the request or could not be decided on, so the session stays valid
}

// An answer is a JSON-RPC error response.
type answer struct {
	Version string          `json:"jsonrpc"`
	ID      json.RawMessage `json:"id"` // null if the ID of the request is unknown
	Error   answerError     `json:"error"`
}

// answerError is the error in an answer.
type answerError struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Data    any    `json:"data,omitempty"`
}

// WriteRefusal answers r, whose content is b, with an error for each ID in b.
//
// A refusal by a limit has the status 200, like an error of the server itself. With a 429 the official TypeScript
// client (1.32) throws a transport error without the data, and the Python client (1.12) ends the whole session. A tool
// result with isError would not help: it exists only for tools/call, and programs could not distinguish it from a
// failure of the tool. There are two exceptions, which get f.Status. One is a client that does not accept event streams, and
// therefore lacks streamable HTTP. The other is a request without an ID, because its client does not read the answer's body.
//
// Other refusals have the status of f: a client logs in after a 401, and starts a new session after a 404.
func WriteRefusal(w http.ResponseWriter, r *http.Request, b Body, f Refusal) {
	e := answerError{Code: f.Code, Message: f.Message, Data: f.Data}
	if e.Code == 0 {
		e.Code = codeOf(f)
	}
	if f.Limited && len(b.IDs) > 0 && strings.Contains(strings.Join(r.Header["Accept"], ","), "text/event-stream") {
		f.Status = http.StatusOK
	}
	var body any = answer{Version: "2.0", Error: e}
	if len(b.IDs) > 0 {
		all := make([]answer, len(b.IDs))
		for i, id := range b.IDs {
			all[i] = answer{Version: "2.0", ID: id, Error: e}
		}
		body = all
		if !b.Batch {
			body = all[0]
		}
	}
	text, err := json.Marshal(body)
	if err != nil {
		http.Error(w, f.Message, f.Status)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Length", strconv.Itoa(len(text)+1))
	w.WriteHeader(f.Status)
	_, _ = w.Write(append(text, '\n')) // the client may be gone
}

// codeOf returns the JSON-RPC code that fits f.
func codeOf(f Refusal) int {
	switch {
	case f.Limited:
		return CodeRefused
	case f.Status >= http.StatusInternalServerError:
		return codeInternal
	}
	return codeRequest
}
