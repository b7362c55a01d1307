package feedback

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/noriahq/noria/cluster/schedule"
)

// maxHeld is in bytes. Each opening event of the Responses API echoes the instructions and tools.
const maxHeld = 1 << 20

// HoldStream detects a rejection inside an uncompressed event stream with status 200. It leaves other
// responses alone.
//
// It blocks while the stream has only opening events, which carry no output, for at most wait and
// 1 MiB. If a rate limit, overload or server error comes next, it returns what ReadResponse would for
// the equivalent status. As there, a permanent error is not Rejected.
//
// It replaces res.Body with one that starts over, which the caller must close. The original body must
// allow Close during a Read. If the first such error comes after the hold, Read calls onLate once,
// unless that is nil. The headers are stale by then, so that feedback has no levels and is not Certain.
func HoldStream(
	res *http.Response, wait time.Duration, learn []string, onLate func(schedule.Feedback),
) (f schedule.Feedback, found bool) {
	if !isPlainStream(res) {
		return f, false
	}
	s := &eventScanner{isOpening: true}
	held := peek(res.Body, maxHeld, wait, func(chunk []byte) bool {
		s.scan(chunk)
		return s.isOpening
	})
	res.Body = held
	if held.err != nil {
		s.flush()
	}
	if s.rejection.status != 0 && !s.isLate {
		return s.rejection.feedback(res.Header, learn), true
	}
	if onLate != nil {
		res.Body = &watchedBody{
			ReadCloser: held, scanner: s, scanned: len(held.start), header: res.Header.Clone(), onLate: onLate, beganOutput: s.hasOutput(),
		}
		s.isOpening = false
	}
	return f, false
}

func isPlainStream(res *http.Response) bool {
	mediaType, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
	if res.StatusCode != http.StatusOK || res.Body == nil || !strings.EqualFold(strings.TrimSpace(mediaType), "text/event-stream") {
		return false
	}
	encoding := res.Header.Get("Content-Encoding")
	return encoding == "" || strings.EqualFold(encoding, "identity")
}

// A watchedBody reports a rejection in the stream that passes through it.
type watchedBody struct {
	io.ReadCloser
	scanner *eventScanner // nil after the report
	scanned int           // upcoming bytes that the scanner saw during the hold
	header  http.Header   // a copy, because a proxy adds its own rate limit headers
	onLate  func(schedule.Feedback)

	beganOutput bool // during the hold
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	s := b.scanner
	if s == nil {
		return n, err
	}
	skip := min(n, b.scanned)
	b.scanned -= skip
	s.scan(p[skip:n])
	if err != nil {
		s.flush()
	}
	if s.rejection.status != 0 {
		b.scanner = nil
		f := s.rejection.feedback(b.header, nil)
		f.Certain = false
		b.onLate(f)
	}
	return n, err
}

// An eventScanner finds the first rejection in server-sent events.
type eventScanner struct {
	isOpening bool // all events so far were opening events
	rejection rejection
	isLate    bool // the rejection followed other events

	event  []byte // the start of the current event
	inLine bool   // the current line is not empty
}

func (s *eventScanner) hasOutput() bool { return !s.isOpening && (s.rejection.status == 0 || s.isLate) }

func (s *eventScanner) scan(chunk []byte) {
	for line := range bytes.Lines(chunk) {
		s.keep(line)
		s.inLine = s.inLine || line[0] != '\r' && line[0] != '\n'
		if line[len(line)-1] == '\n' {
			if !s.inLine {
				s.flush()
			}
			s.inLine = false
		}
	}
}

// keep adds text to the current event. It truncates long events, except for a failed response, which
// has its error among the echoed input.
func (s *eventScanner) keep(text []byte) {
	const maxEvent = 8 << 10
	n := min(len(text), max(maxEvent-len(s.event), 0))
	s.event = append(s.event, text[:n]...)
	if rest := text[n:]; len(rest) > 0 && eventType(s.event[:maxEvent]) == failedResponse {
		s.event = append(s.event, rest[:min(len(rest), maxHeld-len(s.event))]...)
	}
}

// flush ends the current event.
func (s *eventScanner) flush() {
	if s.rejection.status == 0 {
		s.rejection, s.isLate = rejectionIn(s.event), !s.isOpening
		s.isOpening = s.isOpening && s.rejection.status == 0 && isOpeningEvent(s.event)
	}
	s.event = s.event[:0]
}
