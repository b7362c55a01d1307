package mcproute

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
)

// CodeRefused is the error code for a rejection by a limit. The protocol reserves -32000 to -32019
// for implementation codes predating version 2026-07-28, and the official SDKs do not use this one.
const CodeRefused = -32010

// A Refusal is a rejection of a Body's messages.
type Refusal struct {
	Status  int    // HTTP status
	Code    int    // JSON-RPC code; 0 selects the one that fits Status
	Message string // for the agent and its model, which often see nothing else
	Data    any    // details for programs, encoded as JSON
	Limited bool   // a limit rejected it or could not be checked; the session stays valid
}

type errorResponse struct {
	Version string          `json:"jsonrpc"`
	ID      json.RawMessage `json:"id"` // null if the ID of the request is unknown
	Error   rpcError        `json:"error"`
}

type rpcError struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Data    any    `json:"data,omitempty"`
}

// WriteRefusal responds with an error for each ID in b.
//
// Limit rejections have status 200, like the MCP server's own JSON-RPC errors. On a 429, the
// official TypeScript client (1.32) drops the data and the Python client (1.12) ends the session.
// An isError result exists only for tools/call, and would look like a tool failure.
//
// Clients that do not accept event streams lack streamable HTTP and get f.Status, as do requests
// without an ID, whose response body goes unread, and methods other than POST, whose 200 a cache
// could store. So do other rejections: clients log in after a 401 and start a new session after a 404.
func WriteRefusal(w http.ResponseWriter, r *http.Request, b Body, f Refusal) {
	e := rpcError{Code: f.Code, Message: f.Message, Data: f.Data}
	if e.Code == 0 {
		e.Code = codeOf(f)
	}
	acceptsStream := strings.Contains(strings.Join(r.Header["Accept"], ","), "text/event-stream")
	if f.Limited && len(b.IDs) > 0 && r.Method == http.MethodPost && acceptsStream {
		f.Status = http.StatusOK
	}
	var body any = errorResponse{Version: "2.0", Error: e}
	if len(b.IDs) > 0 {
		all := make([]errorResponse, len(b.IDs))
		for i, id := range b.IDs {
			all[i] = errorResponse{Version: "2.0", ID: id, Error: e}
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

func codeOf(f Refusal) int {
	switch {
	case f.Limited:
		return CodeRefused
	case f.Status >= http.StatusInternalServerError:
		return codeInternal
	}
	return codeRequest
}
