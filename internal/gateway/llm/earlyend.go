package llm

import (
	"bytes"
	"errors"
	"io"
	"net/url"
)

var errEventTooLong = errors.New("the stream cannot be ended cleanly: its current event is too long")

// maxRestOfEvent bounds the bytes read to complete the current event.
const maxRestOfEvent = maxFrame

// CanEndEarly reports whether an EarlyEnder can end the stream that q requests from u. It cannot
// for background work, or for Google streams without alt=sse, which are one JSON array.
func (q *Request) CanEndEarly(u *url.URL) bool {
	f := q.streamEnding()
	return f != nil && (!f.needsAlt || u.Query().Get("alt") == "sse")
}

// An EarlyEnder reads a stream through a Meter, and can abort it between events with an error in
// the API's format. Only Close is safe for concurrent use.
type EarlyEnder struct {
	meter    *Meter
	ending   *streamEnding
	position streamPosition
	tail     [3]byte // last bytes returned, initially line feeds

	interrupt *func() *Refusal // the argument of EndWhen; a pointer keeps the type comparable

	cause *Refusal      // nil before End
	extra int           // bytes read since End
	rest  *bytes.Reader // unread error event; nil while reading the upstream
}

// NewEarlyEnder wraps m, which must be unread. It returns nil if the response is compressed or not
// the requested kind of stream.
func (m *Meter) NewEarlyEnder() *EarlyEnder {
	f := m.request.streamEnding()
	if f == nil || f.format != m.format || m.decompressor != nil {
		return nil
	}
	return &EarlyEnder{meter: m, ending: f, tail: [3]byte{'\n', '\n', '\n'}, interrupt: new(func() *Refusal { return nil })}
}

// Progress estimates the output tokens read so far. isOver means that only usage and trailing events remain.
func (e *EarlyEnder) Progress() (tokens int64, isOver bool) {
	e.meter.mu.Lock()
	defer e.meter.mu.Unlock()
	a := &e.meter.response
	return a.output.tokensSince(output{}, a.charsPerToken), a.isQuiet && (a.final || a.finishes > 0 && a.finishes >= a.choicesSeen)
}

// HasPromptUsage reports whether the upstream has reported the input tokens.
func (e *EarlyEnder) HasPromptUsage() bool {
	e.meter.mu.Lock()
	defer e.meter.mu.Unlock()
	reported := sumOf(e.meter.response.reportedParts(e.meter.request.Prompt))
	return reported.InputTokens() > 0
}

// End makes Read complete the current event, close the meter, and return the error d as the last event.
func (e *EarlyEnder) End(d Refusal) { e.cause = &d }

// EndWhen makes Read poll cause and call End with its first non-nil result, unless the output is
// over. A read error between events then ends the stream the same way, so the caller may cancel a
// silent upstream.
func (e *EarlyEnder) EndWhen(cause func() *Refusal) { e.interrupt = &cause }

// Read implements io.Reader.
func (e *EarlyEnder) Read(p []byte) (n int, err error) {
	if d := (*e.interrupt)(); d != nil && e.cause == nil {
		if _, isOver := e.Progress(); !isOver {
			e.cause = d
		}
	}
	if e.cause == nil {
		return e.readMeter(p)
	}
	for ; e.rest == nil && !e.isBetweenEvents(); e.extra++ {
		switch {
		case n == len(p), err != nil:
			return n, err
		case e.extra == maxRestOfEvent:
			return n, errEventTooLong
		}
		var one int
		one, err = e.readMeter(p[n : n+1]) // a longer read could end within the next event
		n += one
	}
	if e.rest == nil {
		e.closeMeter()
	}
	more, _ := e.rest.Read(p[n:]) // its only error is io.EOF
	if e.rest.Len() == 0 {
		return n + more, io.EOF
	}
	return n + more, nil
}

// Close implements io.Closer.
func (e *EarlyEnder) Close() error { return e.meter.Close() }

func (e *EarlyEnder) readMeter(p []byte) (int, error) {
	n, err := e.meter.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		if d := (*e.interrupt)(); d != nil && e.canEndWithout(p[:n]) {
			e.cause = d
			e.closeMeter()
			return 0, nil
		}
	}
	for _, b := range p[max(0, n-len(e.tail)):n] {
		e.tail = [3]byte{e.tail[1], e.tail[2], b}
	}
	if e.meter.request.Endpoint == Responses {
		e.position.read(p[:n])
	}
	return n, err
}

// canEndWithout reports whether only whole events precede piece, which came with an error.
func (e *EarlyEnder) canEndWithout(piece []byte) bool {
	if e.ending.format != formatSSE {
		return len(piece) == 0 && e.isBetweenEvents()
	}
	tail := string(e.tail[:])
	return tail[1:] == "\n\n" || tail[1:] == "\r\r" || tail == "\n\r\n"
}

func (e *EarlyEnder) isBetweenEvents() bool {
	m := e.meter
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.format {
	case formatSSE:
		return m.events.part == lineBegin && !m.events.fields && (m.events.stripUsage == Other || m.at == len(m.out))
	case formatAWSFrames:
		return len(m.frames.buf) == 0 && m.frames.skip == 0 || m.frames.invalid
	default:
		return e.tail[2] == '\n'
	}
}

// closeMeter stops the upstream and prepares the error event.
func (e *EarlyEnder) closeMeter() {
	_ = e.meter.Close() // nothing more is read
	var text []byte
	if e.tail[2] == '\r' && e.ending.format == formatSSE {
		text = append(text, '\n') // some clients know only CRLF and LF
	}
	e.rest = bytes.NewReader(e.ending.appendError(text, *e.cause, e.position))
}
