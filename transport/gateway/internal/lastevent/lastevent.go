// Package lastevent finds the last message of a response before its body ends. It only reads the bytes that it is given.
package lastevent

import (
	"bytes"

	"github.com/noriahq/noria/transport/gateway/internal/jsonscan"
)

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

// A message is the state of reading one JSON object, or the data of one event. Each object in a
// top-level array is a message. It implements jsonscan.Handler.
type message struct {
	rule      Rule
	isEvent   bool
	isSkipped bool // the message is not the last one, so the rest of its event is not read
	isLast    bool // the message ends the answer once it is complete
	isOpen    bool // its object has begun and not ended
	matched   int  // bytes that match doneMark

	text   [24]byte // the beginning of the value of a typeField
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

// readData reads JSON text, or a part of an event's data.
func (f *Finder) readData(text []byte) {
	m := &f.message
	for len(text) > 0 && !m.isSkipped {
		if !m.isOpen && (text[0] != '{' || f.rule == AtDone) {
			f.readOutside(text[0])
			text = text[1:]
			continue
		}
		if !m.isOpen {
			*m = message{rule: f.rule, isEvent: f.events, isOpen: true, isLast: f.rule == AtObject, scan: jsonscan.Scanner[field]{Lenient: true}}
		}
		text = m.scan.Feed(text, m)
		m.isSkipped = m.isOpen && m.scan.IsStopped()
		if !m.isOpen && m.isLast {
			f.left--
		}
	}
}

// readOutside reads a byte that is in no object.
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

// KeyOf handles the name of a field. Only top-level fields matter.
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

// skipUnlessLast skips the rest of an event, unless it is known to be the last one.
func (m *message) skipUnlessLast() {
	if m.isEvent && !m.isLast {
		m.scan.Stop()
	}
}

// isAt reports whether the current value is that of f itself, and not nested in it.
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
