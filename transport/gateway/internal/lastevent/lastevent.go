// Package lastevent finds the last message of a response before its body ends. It only reads the bytes that it is given.
package lastevent

import "bytes"

// A Finder finds the message of an answer that clients treat as its end. Many clients send their next request as soon
// as they have that message, although the body has not ended yet. It reads the body piece by piece, in constant memory.
type Finder struct {
	rule   Rule
	events bool // the body consists of server-sent events; otherwise it consists of JSON values
	left   int  // number of last messages that are still expected

	column  int  // bytes of the current line that match dataPrefix, or -1 if the line has no data
	afterCR bool // the last line ended with a carriage return
	message message
}

// A Rule selects the messages that end an answer.
type Rule uint8

// The messages at which an answer can end.
const (
	AtDone     Rule = iota // the event [DONE]
	AtModel                // that event, or the last event of another API of language models
	AtObject               // the first JSON object
	AtResponse             // a JSON-RPC response
)

const (
	dataPrefix = "data:"
	doneMark   = "[DONE]"
)

// New returns a Finder for a body with n last messages. The flag events is set if the body consists of server-sent events.
func New(rule Rule, events bool, n int) *Finder { return &Finder{rule: rule, events: events, left: n} }

// Feed reads the next piece of the body, and reports whether the last message is complete.
func (f *Finder) Feed(piece []byte) bool {
	if !f.events {
		f.readData(piece)
		return f.left <= 0
	}
	for len(piece) > 0 {
		n := lineLength(piece)
		if n > 0 {
			f.afterCR = false
			f.readLine(piece[:n])
		}
		if n == len(piece) {
			break
		}
		f.endLine(piece[n])
		piece = piece[n+1:]
	}
	return f.left <= 0
}

// lineLength returns the number of bytes before the first line break in text.
func lineLength(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		text = text[:i]
	}
	if i := bytes.IndexByte(text, '\r'); i >= 0 {
		return i
	}
	return len(text)
}

// readLine reads a part of a line of an event.
func (f *Finder) readLine(text []byte) {
	if f.column < 0 {
		return
	}
	n := min(len(dataPrefix)-f.column, len(text))
	if string(text[:n]) != dataPrefix[f.column:f.column+n] {
		f.column = -1
		return
	}
	f.column += n
	f.readData(text[n:])
}

// endLine reads the line break b. An empty line ends an event.
func (f *Finder) endLine(b byte) {
	if f.column == 0 && (b == '\r' || !f.afterCR) {
		f.message = message{}
	}
	f.column, f.afterCR = 0, b == '\r'
}

// A message is the state of reading one JSON object, or the data of one event. Arrays are not tracked, so each object in a
// top-level array is a message.
type message struct {
	isSkipped bool // the message is not the last one, so the rest of its event is not read
	isLast    bool // the message ends the answer once it is complete
	matched   int  // bytes that match doneMark
	depth     int  // number of open objects

	inString, isEscaped bool
	text                [24]byte // the beginning of the last string
	length              int      // bytes in text
	wants               field    // the top-level field whose value comes next
}

// A field is a top-level field whose value may mark the last message.
type field uint8

const (
	otherField field = iota
	typeField        // a string that names the event
	doneField        // true in Ollama's last line
	errorField       // an object, at which SDKs raise an error
)

// readData reads JSON text, or a part of an event's data.
func (f *Finder) readData(text []byte) {
	m := &f.message
	for i := 0; i < len(text) && !m.isSkipped; i++ {
		switch b := text[i]; {
		case m.inString:
			f.readLetter(b)
		case b <= ' ':
		case m.depth == 0:
			f.readOutside(b)
		default:
			f.readToken(b)
		}
	}
}

// readOutside reads a byte that is in no object.
func (f *Finder) readOutside(b byte) {
	switch m := &f.message; {
	case b == '{' && f.rule != AtDone:
		m.depth, m.isLast = 1, f.rule == AtObject
	case f.rule == AtResponse: // the brackets and commas of a batch
	case f.events && b == doneMark[m.matched]:
		if m.matched++; m.matched == len(doneMark) {
			f.left, m.isSkipped = 0, true
		}
	default:
		m.isSkipped = true
	}
}

// readToken reads a byte of an object that is in no string.
func (f *Finder) readToken(b byte) {
	m := &f.message
	m.isLast = m.isLast || m.wants == doneField && b == 't' || m.wants == errorField && b == '{'
	if b != '"' {
		m.wants = otherField
	}
	switch {
	case b == '"':
		m.inString, m.length = true, 0
	case b == '{':
		m.depth++
	case b == '}':
		if m.depth--; m.depth == 0 {
			f.endObject()
		}
	case b == ':' && m.depth == 1:
		f.onField()
	}
}

// endObject ends a top-level object.
func (f *Finder) endObject() {
	if f.message.isLast {
		f.left--
	}
	f.message = message{}
}

// readLetter reads a byte of a string.
func (f *Finder) readLetter(b byte) {
	m := &f.message
	if b != '"' || m.isEscaped {
		m.isEscaped = b == '\\' && !m.isEscaped
		if m.length < len(m.text) {
			m.text[m.length] = b
			m.length++
		}
		return
	}
	if m.wants == typeField {
		m.isLast = m.isLast || isLastType(m.text[:m.length])
		m.isSkipped = f.events && !m.isLast
	}
	m.inString, m.wants = false, otherField
}

// onField handles the name of a top-level field, which is the last string.
func (f *Finder) onField() {
	m := &f.message
	name := m.text[:m.length]
	if f.rule == AtResponse {
		m.isLast = m.isLast || string(name) == "result" || string(name) == "error"
		return
	}
	switch string(name) {
	case "type", "event_type":
		m.wants = typeField
	case "done":
		m.wants = doneField
	case "error":
		m.wants = errorField
	case "choices", "candidates": // the common events of OpenAI and Google
		m.isSkipped = f.events && !m.isLast
	}
}

// isLastType reports whether an event of that type ends the stream of a language model.
func isLastType(name []byte) bool {
	switch string(name) {
	case "message_stop", "error", // Anthropic
		"response.completed", "response.incomplete", "response.failed", // OpenAI's Responses API
		"message-end", "stream-end": // Cohere
		return true
	}
	return false
}
