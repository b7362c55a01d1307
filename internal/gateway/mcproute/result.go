package mcproute

import (
	"encoding/json"
	"io"
)

// A callResult has the result fields that link a call to later requests.
type callResult struct {
	kind, state, task string // resultType, requestState and taskId, as handleOf returns them
}

// maxHandle is the longest distinguishable state or task ID, in bytes.
const maxHandle = 8 << 10

const maxEscaped = len(`\u0000`)*maxHandle + len(`""`)

// handleOf unescapes a JSON string. It returns "" for other types, and one constant beyond maxHandle.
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

// A resultReader finds a call's result in bounded memory, and calls onResult before the client has all of it.
type resultReader struct {
	io.ReadCloser
	onResult func(callResult) // nil after the result
	events   bool             // server-sent events

	column              int // bytes matching dataPrefix, or -1 for other lines
	depth               int
	inString, isEscaped bool
	text                []byte  // prefix of the last string, with quotes
	inResult, hasResult bool    // the current top-level field is the result; the current message has one
	wanted              *string // destination of the next value, or nil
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
			r.readStringByte(b)
		default:
			r.readToken(b)
		}
	}
	return n, err
}

func (r *resultReader) readStringByte(b byte) {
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

// readToken reads a byte outside strings.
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

// onField treats the last string as a field name.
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
