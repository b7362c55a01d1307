package llm

import (
	"bytes"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// maxHeld limits a buffered event, in bytes. Usage-only events have a few hundred.
const maxHeld = 64 << 10

const (
	dataField     = "data"
	byteOrderMark = "\xef\xbb\xbf"
	doneMarker    = "[DONE]" // the data of the last event of OpenAI's streams
)

// A linePart is the parser's position in a line.
type linePart uint8

const (
	lineBegin  linePart = iota // before the first byte
	inName                     // in a name that may become dataField
	beforeData                 // after the colon, where one space is not part of the data
	inData
	inOther // in a comment, or in another field
)

// A destination routes stream bytes.
type destination uint8

const (
	withEvent destination = iota // with the rest of their event
	toClient                     // even while their event is buffered
	dropped
)

// An sseParser incrementally parses and forwards server-sent events
// (https://html.spec.whatwg.org/multipage/server-sent-events.html).
type sseParser struct {
	response *response

	part       linePart
	matched    int  // bytes matching dataField
	mark       int  // bytes matching byteOrderMark
	begun      bool // past any byteOrderMark
	afterCR    bool // a following LF goes to lineFeedTo
	lineFeedTo destination

	fields bool // the event has a line that is not a comment
	data   bool // the event has data
	stop   int  // bytes matching doneMarker, or -1

	line   [lineLen]byte // prefix of a non-data line
	length int           // bytes in line

	stripUsage Endpoint // whose usage-only events to strip; Other disables it
	passing    bool     // the current event is forwarded as it arrives
	held       []byte   // the event so far, unless passing; at most maxHeld bytes

	scan    jsonscan.Scanner[key] // reads the current event
	newline [1]byte               // a local would escape to the heap
}

// read parses text. When stripping usage it appends the bytes to forward to out; otherwise the
// caller forwards text itself.
func (e *sseParser) read(text, out []byte) []byte {
	for len(text) > 0 {
		if keep, drop := e.readWhole(text); keep+drop > 0 {
			if e.stripUsage != Other {
				out = appendWithoutUsage(append(out, text[:keep]...), text[keep:keep+drop], e.stripUsage)
			}
			text = text[keep+drop:]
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

// readWhole is the fast path for complete events. It returns the bytes to forward, and those of a
// usage-only event after them. Both are 0 mid-event or if jsonEvent rejects the first.
func (e *sseParser) readWhole(text []byte) (keep, drop int) {
	if !e.begun || e.afterCR || e.part != lineBegin || e.fields || len(e.held) > 0 {
		return 0, 0
	}
	for {
		data, size := jsonEvent(text[keep:])
		if size == 0 {
			return keep, 0
		}
		e.response.isError = text[keep] == 'e' && isErrorLine(text[keep:keep+bytes.IndexByte(text[keep:], '\n')])
		e.response.feed(&e.scan, data)
		removed := e.stripUsage != Other && e.scan.IsComplete() && e.response.hasOnlyUsage() && size <= maxHeld
		e.response.EndEvent(&e.scan)
		e.scan = jsonscan.Scanner[key]{}
		if removed {
			return keep, size
		}
		keep += size
	}
}

// lineLen bytes suffice for isErrorLine.
const lineLen = 24

// isErrorLine matches an error event name, or a JSON error outside any event.
func isErrorLine(line []byte) bool {
	line = line[:min(len(line), lineLen)]
	return string(line) == "event: error" || string(line) == "event:error" ||
		bytes.HasPrefix(bytes.TrimLeft(line, "[{ \t"), []byte(`"error":`))
}

// jsonEvent matches a leading event with an optional name and one data line holding an object, with
// LF endings. Otherwise size is 0.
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

// endStream flushes the remaining bytes to out.
func (e *sseParser) endStream(out []byte) []byte {
	if e.data && (e.scan.IsComplete() || e.stop == len(doneMarker)) {
		return e.endEvent(out)
	}
	if e.stop > 0 {
		e.response.output.weight, e.response.hasLateOutput = e.response.begin, false // a partial doneMarker, not text
	}
	return append(out, e.held...)
}

// forward appends piece to out or to e.held.
func (e *sseParser) forward(piece []byte, to destination, out []byte) []byte {
	switch {
	case e.stripUsage == Other, to == dropped:
		return out
	case to == toClient:
		out = append(out, e.held...)
		e.held = e.held[:0]
		return append(out, piece...)
	case e.passing:
		return append(out, piece...)
	}
	e.held = append(e.held, piece...)
	if e.response.hasChoice || len(e.held) > maxHeld {
		out = append(out, e.held...)
		e.held, e.passing = e.held[:0], true
	}
	return out
}

// endEvent drops or forwards the buffered bytes.
func (e *sseParser) endEvent(out []byte) []byte {
	removed := e.stripUsage != Other && !e.passing && e.data && e.scan.IsComplete() && e.response.hasOnlyUsage()
	if removed {
		out = appendWithoutUsage(out, e.held, e.stripUsage)
	} else {
		out = append(out, e.held...)
	}
	if e.stop == len(doneMarker) {
		e.response.output.weight, e.response.hasLateOutput = e.response.begin, false
	}
	if e.fields {
		e.response.EndEvent(&e.scan)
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

// readPiece consumes n bytes of nonempty text. over means that they end an event.
func (e *sseParser) readPiece(text []byte) (n int, to destination, over bool) {
	b := text[0]
	if e.afterCR {
		e.afterCR = false
		if b == '\n' {
			return 1, e.lineFeedTo, false
		}
	}
	if !e.begun && e.readBOM(b) {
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

// readBOM reports whether b belongs to a leading byte order mark.
func (e *sseParser) readBOM(b byte) bool {
	if b == byteOrderMark[e.mark] {
		e.mark++
		return true
	}
	e.begun = true
	if e.mark > 0 {
		e.part, e.fields = inOther, true // a partial mark starts a line
	}
	return false
}

func (e *sseParser) endLine(b byte) (to destination, over bool) {
	over = e.part == lineBegin
	if !over && !e.fields {
		to = toClient // keep-alive comments are not buffered
	}
	e.afterCR, e.lineFeedTo = b == '\r', to
	e.response.isError = e.response.isError || isErrorLine(e.line[:e.length])
	e.part, e.matched, e.length = lineBegin, 0, 0
	return to, over
}

// readLine returns the bytes consumed.
func (e *sseParser) readLine(text []byte) int {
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

// readNameByte consumes one byte of a field name or its colon.
func (e *sseParser) readNameByte(b byte) int {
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

// beginData joins data lines with line feeds.
func (e *sseParser) beginData() {
	if e.data {
		e.readData(append(e.newline[:0], '\n'))
	}
	e.part, e.data = inData, true
}

func (e *sseParser) readData(data []byte) {
	if e.stop >= 0 {
		to := e.stop + len(data)
		if to > len(doneMarker) || doneMarker[e.stop:to] != string(data) {
			to = -1
		}
		e.stop = to
	}
	e.response.feed(&e.scan, data)
}
