package llm

import (
	"bytes"
	"errors"
	"io"
	"net/url"
)

// errEndless is returned by an EarlyEnder if the current event does not end.
var errEndless = errors.New("the stream cannot be ended cleanly: its current event is too long")

// maxRestOfEvent is the number of bytes that an EarlyEnder reads at most to complete the current event.
const maxRestOfEvent = mostFrame

// CanEndEarly reports whether q, a request to u, asks for a stream that an EarlyEnder can end. That excludes work that goes on
// without its client, and Google's streams without alt=sse, which are one JSON array.
func (q *Request) CanEndEarly(u *url.URL) bool {
	f := q.streamEnding()
	return f != nil && (!f.needsAlt || u.Query().Get("alt") == "sse")
}

// An EarlyEnder reads a stream through a Meter, and can end it between two events with an error in the form of its API. Only
// one goroutine may use it, but any may call Close.
type EarlyEnder struct {
	meter  *Meter
	ending *streamEnding
	place  place
	tail   [3]byte // the last bytes that Read has returned, or line feeds

	interrupt *func() *Refusal // the argument of EndWhen; a pointer keeps the type comparable

	cause *Refusal      // nil before End
	extra int           // bytes that were read since End
	rest  *bytes.Reader // the unread part of the ending; nil while the upstream is read
}

// NewEarlyEnder returns a reader to use in place of m, which has not been read. It returns nil if the answer is compressed, or
// is not the kind of stream that the request asked for.
func (m *Meter) NewEarlyEnder() *EarlyEnder {
	f := m.request.streamEnding()
	if f == nil || f.form != m.form || m.packed != nil {
		return nil
	}
	return &EarlyEnder{meter: m, ending: f, tail: [3]byte{'\n', '\n', '\n'}, interrupt: new(func() *Refusal { return nil })}
}

// Progress returns an estimate of the output tokens in the text that was read. isOver is true if the upstream has marked the
// end of the output, so that only the usage and the last events are left.
func (e *EarlyEnder) Progress() (tokens int64, isOver bool) {
	e.meter.mu.Lock()
	defer e.meter.mu.Unlock()
	a := &e.meter.answer
	return a.output.tokensSince(output{}, a.charsPerToken), a.isQuiet && (a.final || a.finishes > 0 && a.finishes >= a.choicesSeen)
}

// HasPromptUsage reports whether the upstream has reported the input tokens.
func (e *EarlyEnder) HasPromptUsage() bool {
	e.meter.mu.Lock()
	defer e.meter.mu.Unlock()
	reported := sumOf(e.meter.answer.reportedParts(e.meter.request.Prompt))
	return reported.InputTokens() > 0
}

// End makes Read complete the current event, close the meter, and return the error d as the last event.
func (e *EarlyEnder) End(d Refusal) { e.cause = &d }

// EndWhen makes Read poll cause, and call End with its first result other than nil, unless only the last events are left. From
// then on, a read error between two events ends the stream in the same way, so the caller may cancel a silent upstream.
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
			return n, errEndless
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

// readMeter reads the next piece of the stream.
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
		e.place.read(p[:n])
	}
	return n, err
}

// canEndWithout reports whether the bytes before piece, which the meter has returned with an error, are whole events.
func (e *EarlyEnder) canEndWithout(piece []byte) bool {
	if e.ending.form != formStream {
		return len(piece) == 0 && e.isBetweenEvents()
	}
	tail := string(e.tail[:])
	return tail[1:] == "\n\n" || tail[1:] == "\r\r" || tail == "\n\r\n"
}

// isBetweenEvents reports whether the bytes that Read has returned are whole events.
func (e *EarlyEnder) isBetweenEvents() bool {
	m := e.meter
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.form {
	case formStream:
		return m.events.part == lineBegin && !m.events.fields && (m.events.remove == Other || m.at == len(m.out))
	case formFramed:
		return len(m.frames.held) == 0 && m.frames.skip == 0 || m.frames.lost
	default:
		return e.tail[2] == '\n'
	}
}

// closeMeter stops the upstream, and prepares the ending.
func (e *EarlyEnder) closeMeter() {
	_ = e.meter.Close() // nothing more is read in any case
	var text []byte
	if e.tail[2] == '\r' && e.ending.form == formStream {
		text = append(text, '\n') // some clients know only CRLF and LF
	}
	e.rest = bytes.NewReader(e.ending.appendError(text, *e.cause, e.place))
}
