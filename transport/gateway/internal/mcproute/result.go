package mcproute

import (
	"encoding/json"
	"io"
)

// A callResult has the fields of a result that link a call of an MCP server to later requests.
type callResult struct {
	kind, state, task string // resultType, requestState and taskId, as handleOf returns them
}

// maxHandle is the maximum length in bytes of a state or task ID that the gateway distinguishes from other long ones.
const maxHandle = 8 << 10

// maxEscaped is the maximum length of a JSON string whose text has maxHandle bytes.
const maxEscaped = len(`\u0000`)*maxHandle + len(`""`)

// handleOf returns the text of the JSON string raw, so that the escapes of servers and clients do not matter. All texts
// beyond maxHandle have the same result. It returns "" if raw is no string.
func handleOf(raw []byte) (text string) {
	if len(raw) <= maxEscaped {
		_ = json.Unmarshal(raw, &text) // text stays empty
	}
	if len(raw) > maxEscaped || len(text) > maxHandle {
		return "\x00long"
	}
	return text
}

const dataPrefix = "data:"

// A resultReader is the body of an answer to one call. It finds the call's result in bounded memory, and passes it to
// onResult before the client can have all of it.
type resultReader struct {
	io.ReadCloser
	onResult func(callResult) // nil after the result
	events   bool             // the body consists of server-sent events

	column              int // bytes of the current line that match dataPrefix, or -1 if the line has no data
	depth               int // number of open objects and arrays
	inString, isEscaped bool
	text                []byte  // the beginning of the last string, with its quotes
	inResult, hasResult bool    // the current top-level field is the result; the current message has one
	wanted              *string // the field of result whose value comes next, or nil
	result              callResult
}

// Read implements io.Reader.
func (r *resultReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	for i := 0; i < n && r.onResult != nil; i++ {
		switch b := p[i]; {
		case r.events && (b == '\n' || b == '\r'):
			r.column = 0
		case r.events && r.column < len(dataPrefix):
			if r.column >= 0 && b == dataPrefix[r.column] {
				r.column++
			} else {
				r.column = -1
			}
		case r.inString:
			r.readLetter(b)
		default:
			r.readToken(b)
		}
	}
	return n, err
}

// readLetter reads a byte of a string.
func (r *resultReader) readLetter(b byte) {
	const maxName = 32
	if len(r.text) < maxName || r.wanted != nil && len(r.text) <= maxEscaped {
		r.text = append(r.text, b)
	}
	r.inString = b != '"' || r.isEscaped
	r.isEscaped = b == '\\' && !r.isEscaped
	if !r.inString && r.wanted != nil {
		*r.wanted = handleOf(r.text)
	}
}

// readToken reads a byte of JSON that is in no string.
func (r *resultReader) readToken(b byte) {
	switch b {
	case '"':
		r.inString, r.text = true, append(r.text[:0], b)
	case ':':
		r.onField()
	case ',':
		r.wanted = nil
	case '{', '[':
		r.depth, r.wanted = r.depth+1, nil
	case '}', ']':
		r.depth, r.wanted = max(r.depth-1, 0), nil
		if r.depth == 0 && r.hasResult {
			r.onResult(r.result)
			r.onResult = nil
		}
	}
}

// onField handles the name of a field, which is the last string.
func (r *resultReader) onField() {
	if r.depth == 1 {
		r.inResult = string(r.text) == `"result"`
		r.hasResult = r.hasResult || r.inResult
	}
	if r.depth != 2 || !r.inResult {
		return
	}
	switch string(r.text) {
	case `"resultType"`:
		r.wanted = &r.result.kind
	case `"requestState"`:
		r.wanted = &r.result.state
	case `"taskId"`:
		r.wanted = &r.result.task
	}
}
