package llm

import (
	"bytes"

	"github.com/noriahq/noria/transport/gateway/internal/jsonscan"
)

// mostHeld is the maximum size of an event that is held back, in bytes. An event that has only usage is some hundreds
// of bytes long.
const mostHeld = 64 << 10

// Constants of event streams.
const (
	dataField     = "data"
	byteOrderMark = "\xef\xbb\xbf"
	stopMark      = "[DONE]" // the data of the last event of OpenAI's streams
)

// A linePart is the part of a line that a reader is in.
type linePart uint8

const (
	lineBegin  linePart = iota // before the first byte
	inName                     // in a name that may become dataField
	beforeData                 // after the colon, where one space is not part of the data
	inData                     // in data
	inOther                    // in a comment, or in another field
)

// A destination is the place to which bytes of a stream go.
type destination uint8

const (
	withEvent destination = iota // the bytes go where the rest of their event goes
	toClient                     // the bytes go to the client, even while their event is held back
	dropped                      // the bytes are dropped
)

// events reads server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html) piece by piece, and
// forwards them.
type events struct {
	answer *answer

	part       linePart
	matched    int  // bytes of the line that match the beginning of dataField
	mark       int  // bytes of the stream that match the beginning of byteOrderMark
	begun      bool // the stream has a byte that is not part of byteOrderMark
	returned   bool // the last byte was a carriage return; a line feed after it goes to lineFeedTo
	lineFeedTo destination

	fields bool // the event has a line that is not a comment
	data   bool // the event has data
	stop   int  // bytes of data that match the beginning of stopMark, or -1

	line   [lineLen]byte // the beginning of the current line, if it has no data
	length int           // bytes in line

	remove  Endpoint // unless it is Other, the usage is removed from events of this endpoint that have no output
	passing bool     // the current event is forwarded as it arrives
	held    []byte   // if passing is not set: the beginning of the event, at most mostHeld bytes

	scan  jsonscan.Scanner[key] // reads the current event
	joint [1]byte               // the line feed between lines of data; a local variable would be allocated
}

// read parses text, and appends the bytes that are to be forwarded to the slice out. If no usage is removed it appends nothing,
// and the caller forwards all of text.
func (e *events) read(text, out []byte) []byte {
	for len(text) > 0 {
		if on, off := e.readWhole(text); on+off > 0 {
			if e.remove != Other {
				out = appendRest(append(out, text[:on]...), text[on:on+off], e.remove)
			}
			text = text[on+off:]
			continue
		}
		n, to, over := e.readPiece(text)
		out = e.forward(text[:n], to, out)
		text = text[n:]
		if over {
			out = e.endEvent(out)
		}
	}
	return out
}

// readWhole reads the complete events at the start of text, which is the common case. It returns the number of bytes to
// forward, and the number of bytes after them that belong to an event with only usage. Both are 0 if text begins in the middle of an
// event, or if jsonEvent does not accept the first event.
func (e *events) readWhole(text []byte) (on, off int) {
	if !e.begun || e.returned || e.part != lineBegin || e.fields || len(e.held) > 0 {
		return 0, 0
	}
	for {
		data, size := jsonEvent(text[on:])
		if size == 0 {
			return on, 0
		}
		e.answer.isError = text[on] == 'e' && isErrorLine(text[on:on+bytes.IndexByte(text[on:], '\n')])
		e.answer.feed(&e.scan, data)
		removed := e.remove != Other && e.scan.IsComplete() && e.answer.hasOnlyUsage() && size <= mostHeld
		e.answer.EndEvent(&e.scan)
		e.scan = jsonscan.Scanner[key]{}
		if removed {
			return on, size
		}
		on += size
	}
}

// lineLen is the number of bytes of a line that show whether it is that of an error.
const lineLen = 24

// isErrorLine reports whether line names its event an error, or is the beginning of an error in JSON that is not in an event.
func isErrorLine(line []byte) bool {
	line = line[:min(len(line), lineLen)]
	return string(line) == "event: error" || string(line) == "event:error" || bytes.HasPrefix(bytes.TrimLeft(line, "[{ \t"), []byte(`"error":`))
}

// jsonEvent returns the data and the size of the event at the start of text. It accepts an event with one line of data
// that is an object, and optionally its name before it. The lines must end with line feeds. For all other events size
// is 0.
func jsonEvent(text []byte) (data []byte, size int) {
	const name, begin = "event: ", dataField + ": "
	at := 0
	if bytes.HasPrefix(text, []byte(name)) {
		if at = bytes.IndexByte(text, '\n') + 1; bytes.IndexByte(text[:at], '\r') >= 0 {
			return nil, 0
		}
	}
	if rest := text[at:]; len(rest) <= len(begin) || string(rest[:len(begin)]) != begin || rest[len(begin)] != '{' {
		return nil, 0
	}
	at += len(begin)
	end := at + bytes.IndexByte(text[at:], '\n')
	if end < at || end+1 == len(text) || text[end+1] != '\n' || bytes.IndexByte(text[at:end], '\r') >= 0 {
		return nil, 0
	}
	return text[at:end], end + len("\n\n")
}

// endStream ends the stream, and appends the remaining bytes for the client to the slice out.
func (e *events) endStream(out []byte) []byte {
	if e.data && (e.scan.IsComplete() || e.stop == len(stopMark)) {
		return e.endEvent(out)
	}
	if e.stop > 0 {
		e.answer.output.weight, e.answer.isBeyond = e.answer.begin, false // the data was the beginning of stopMark, not text
	}
	return append(out, e.held...)
}

// forward appends piece to out or to e.held.
func (e *events) forward(piece []byte, to destination, out []byte) []byte {
	switch {
	case e.remove == Other, to == dropped:
		return out
	case to == toClient:
		out = append(out, e.held...)
		e.held = e.held[:0]
		return append(out, piece...)
	case e.passing:
		return append(out, piece...)
	}
	e.held = append(e.held, piece...)
	if e.answer.filled || len(e.held) > mostHeld {
		out = append(out, e.held...)
		e.held, e.passing = e.held[:0], true
	}
	return out
}

// endEvent ends the current event. It drops or forwards the bytes that are held back.
func (e *events) endEvent(out []byte) []byte {
	removed := e.remove != Other && !e.passing && e.data && e.scan.IsComplete() && e.answer.hasOnlyUsage()
	if removed {
		out = appendRest(out, e.held, e.remove)
	} else {
		out = append(out, e.held...)
	}
	if e.stop == len(stopMark) {
		e.answer.output.weight, e.answer.isBeyond = e.answer.begin, false
	}
	if e.fields {
		e.answer.EndEvent(&e.scan)
	}
	e.held = e.held[:0]
	e.scan = jsonscan.Scanner[key]{}
	e.fields, e.data, e.passing, e.stop = false, false, false, 0
	e.lineFeedTo = toClient
	if removed {
		e.lineFeedTo = dropped
	}
	return out
}

// readPiece reads the beginning of text, which is not empty. It returns the number of bytes read, their destination, and
// whether they end an event.
func (e *events) readPiece(text []byte) (n int, to destination, over bool) {
	b := text[0]
	if e.returned {
		e.returned = false
		if b == '\n' {
			return 1, e.lineFeedTo, false
		}
	}
	if !e.begun && e.readMark(b) {
		if e.mark == len(byteOrderMark) {
			e.begun = true
			return 1, toClient, false
		}
		return 1, withEvent, false
	}
	if b == '\r' || b == '\n' {
		to, over = e.endLine(b)
		return 1, to, over
	}
	isData := e.part == inData
	n = e.readLine(text)
	if !isData {
		e.length += copy(e.line[e.length:], text[:n])
	}
	return n, withEvent, false
}

// readMark reports whether b belongs to a byte order mark at the start of the stream.
func (e *events) readMark(b byte) bool {
	if b == byteOrderMark[e.mark] {
		e.mark++
		return true
	}
	e.begun = true
	if e.mark > 0 {
		e.part, e.fields = inOther, true // the bytes that looked like the mark are the beginning of a line
	}
	return false
}

// endLine reads the end of a line. It returns its destination, and reports whether it ends an event.
func (e *events) endLine(b byte) (to destination, over bool) {
	over = e.part == lineBegin
	if !over && !e.fields {
		to = toClient // comments keep a connection alive, so they are not held back with the next event
	}
	e.returned, e.lineFeedTo = b == '\r', to
	e.answer.isError = e.answer.isError || isErrorLine(e.line[:e.length])
	e.part, e.matched, e.length = lineBegin, 0, 0
	return to, over
}

// readLine reads bytes of one line at the start of text, and returns their number.
func (e *events) readLine(text []byte) int {
	switch b := text[0]; e.part {
	case lineBegin:
		e.part = inName
		if b == ':' {
			e.part = inOther
			return 1
		}
		e.fields = true
		return e.readNameByte(b)
	case inName:
		return e.readNameByte(b)
	case beforeData:
		e.beginData()
		if b == ' ' {
			return 1
		}
	default:
	}
	n := bytes.IndexAny(text, "\r\n")
	if n < 0 {
		n = len(text)
	}
	if e.part == inData {
		e.readData(text[:n])
	}
	return n
}

// readNameByte reads a byte of a field's name, or the colon after it. It returns 1, the number of bytes read.
func (e *events) readNameByte(b byte) int {
	switch {
	case e.matched < len(dataField) && b == dataField[e.matched]:
		e.matched++
	case e.matched == len(dataField) && b == ':':
		e.part = beforeData
	default:
		e.part = inOther
	}
	return 1
}

// beginData begins the data of a line. The data of several lines in one event are joined by line feeds.
func (e *events) beginData() {
	if e.data {
		e.readData(append(e.joint[:0], '\n'))
	}
	e.part, e.data = inData, true
}

// readData reads a piece of data.
func (e *events) readData(data []byte) {
	if e.stop >= 0 {
		to := e.stop + len(data)
		if to > len(stopMark) || stopMark[e.stop:to] != string(data) {
			to = -1
		}
		e.stop = to
	}
	e.answer.feed(&e.scan, data)
}
