// Package lastevent finds the last message of a response before its body ends. It only reads the
// bytes that it is given.
package lastevent

import (
	"bytes"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// A Finder detects the message that clients treat as the end of a response, after which many send
// their next request without waiting for EOF. It uses constant memory.
type Finder struct {
	rule   Rule
	events bool // server-sent events rather than JSON values
	left   int  // final messages still expected

	column  int // bytes matching dataPrefix, or -1 for other lines
	afterCR bool
	message message
}

// A Rule selects the messages that end a response.
type Rule uint8

// The rules.
const (
	AtDone     Rule = iota // the event [DONE]
	AtModel                // the final event of any LLM API
	AtObject               // the first JSON object
	AtResponse             // a JSON-RPC response
)

const (
	dataPrefix = "data:"
	doneMark   = "[DONE]"
)

// New returns a Finder for a body with n final messages. events selects server-sent events.
func New(rule Rule, events bool, n int) *Finder { return &Finder{rule: rule, events: events, left: n} }

// Feed reads a chunk and reports whether the last message is complete.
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

func lineLength(text []byte) int {
	if i := bytes.IndexByte(text, '\n'); i >= 0 {
		text = text[:i]
	}
	if i := bytes.IndexByte(text, '\r'); i >= 0 {
		return i
	}
	return len(text)
}

// readLine accepts partial lines.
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

// endLine ends the event at an empty line.
func (f *Finder) endLine(b byte) {
	if f.column == 0 && (b == '\r' || !f.afterCR) {
		f.message = message{}
	}
	f.column, f.afterCR = 0, b == '\r'
}

// A message is the jsonscan.Handler for one JSON object, top-level array element or event.
type message struct {
	rule      Rule
	isEvent   bool
	isSkipped bool // not final, so ignore the rest
	isLast    bool // ends the response once complete
	isOpen    bool // inside its object
	matched   int  // bytes that match doneMark

	text   [24]byte // prefix of the typeField's value
	length int      // bytes in text
	scan   jsonscan.Scanner[field]
}

// A field is a top-level field whose value may mark the last message.
type field uint8

const (
	otherField field = iota
	typeField        // a string that names the event
	doneField        // true in Ollama's last line
	errorField       // an object, at which SDKs raise an error
)

func (f *Finder) readData(text []byte) {
	m := &f.message
	for len(text) > 0 && !m.isSkipped {
		if !m.isOpen && (text[0] != '{' || f.rule == AtDone) {
			f.readOutside(text[0])
			text = text[1:]
			continue
		}
		if !m.isOpen {
			*m = message{
				rule: f.rule, isEvent: f.events, isOpen: true, isLast: f.rule == AtObject, scan: jsonscan.Scanner[field]{Lenient: true},
			}
		}
		text = m.scan.Feed(text, m)
		m.isSkipped = m.isOpen && m.scan.IsStopped()
		if !m.isOpen && m.isLast {
			f.left--
		}
	}
}

// readOutside reads a byte outside any object.
func (f *Finder) readOutside(b byte) {
	switch m := &f.message; {
	case b <= ' ':
	case f.rule == AtResponse: // the brackets and commas of a batch
	case f.events && b == doneMark[m.matched]:
		m.matched++
		if m.matched == len(doneMark) {
			f.left, m.isSkipped = 0, true
		}
	default:
		m.isSkipped = true
	}
}

// KeyOf recognizes only top-level fields.
func (m *message) KeyOf(name []byte) field {
	if m.scan.Level() > 1 {
		return otherField
	}
	if m.rule == AtResponse {
		m.isLast = m.isLast || string(name) == "result" || string(name) == "error"
		return otherField
	}
	switch string(name) {
	case "type", "event_type":
		return typeField
	case "done":
		return doneField
	case "error":
		return errorField
	case "choices", "candidates": // the common events of OpenAI and Google
		m.skipUnlessLast()
	}
	return otherField
}

func (m *message) skipUnlessLast() {
	if m.isEvent && !m.isLast {
		m.scan.Stop()
	}
}

// isAt reports whether the current value belongs directly to f.
func (m *message) isAt(f field) bool { return m.scan.Depth() == 1 && m.scan.LeafKey() == f }

func (m *message) OnValue(_ *jsonscan.Scanner[field], first byte) {
	m.isLast = m.isLast || first == 't' && m.isAt(doneField) || first == '{' && m.isAt(errorField)
}

func (m *message) OnText(_ *jsonscan.Scanner[field], letters []byte) {
	if m.isAt(typeField) {
		m.length += copy(m.text[m.length:], letters)
	}
}

func (m *message) OnStringEnd(*jsonscan.Scanner[field]) {
	if m.isAt(typeField) {
		m.isLast, m.length = m.isLast || isLastType(m.text[:m.length]), 0
		m.skipUnlessLast()
	}
}

func (m *message) OnClose(s *jsonscan.Scanner[field])           { m.isOpen = s.Level() > 1 }
func (*message) OnOpen(*jsonscan.Scanner[field])                {}
func (*message) OnNumber(*jsonscan.Scanner[field], int64, bool) {}
func (*message) EndEvent(*jsonscan.Scanner[field])              {}

func isLastType(name []byte) bool {
	switch string(name) {
	case "message_stop", "error", // Anthropic
		"response.completed", "response.incomplete", "response.failed", // OpenAI's Responses API
		"message-end", "stream-end": // Cohere
		return true
	}
	return false
}
