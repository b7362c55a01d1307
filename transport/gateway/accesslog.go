package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf16"

	"github.com/noriahq/noria/transport/gateway/internal/plugin"
	"github.com/noriahq/noria/transport/internal/ratelog"
)

const (
	accessMost  = 4096        // lines that may wait to be written; further ones are dropped
	accessFlush = time.Second // time for writing the last lines when the gateway stops
)

// An accessLog writes a line for each completed request. Requests do not wait for it.
type accessLog struct {
	to      io.Writer
	lines   chan []byte
	dropped atomic.Uint64
	warn    *ratelog.Warner
}

// queueLine queues line, or drops it if the queue is full.
func (l *accessLog) queueLine(line *plugin.LogLine) {
	text, err := json.Marshal(line)
	if err != nil { // cannot happen: all fields can be encoded
		return
	}
	select {
	case l.lines <- append(escapeHidden(text), '\n'):
	default:
		l.dropped.Add(1)
		l.warn.Log("access log lines dropped", "its writer is too slow")
	}
}

// escapeHidden escapes the unprintable characters in text, which is JSON. Some of them move the cursor of a terminal or
// reverse the text after them.
func escapeHidden(text []byte) []byte {
	if !bytes.ContainsFunc(text, isHidden) {
		return text
	}
	var b bytes.Buffer
	for _, r := range string(text) {
		if !isHidden(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.Bytes()
}

// isHidden reports whether r is unprintable.
func isHidden(r rune) bool { return !unicode.IsPrint(r) }

// run writes lines until ctx ends. It then flushes the queued lines for up to accessFlush. If the writer blocks for longer,
// run returns anyway, and leaves a goroutine behind that ends when the writer returns.
func (l *accessLog) run(ctx context.Context) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		l.writeQueued(ctx)
	}()
	<-ctx.Done()
	timer := time.NewTimer(accessFlush)
	defer timer.Stop()
	select {
	case <-ended:
	case <-timer.C:
		l.warn.Log("access log not fully flushed", "its writer is too slow")
	}
}

// writeQueued writes the queued lines until ctx has ended and the queue is empty.
func (l *accessLog) writeQueued(ctx context.Context) {
	to := &lineWriter{to: l.to}
	b, pending := bufio.NewWriterSize(to, 64<<10), uint64(0)
	done := func(err error) {
		if err != nil { // drops the failed lines; later ones may succeed, for example when the disk has room again
			l.dropped.Add(pending)
			l.warn.Log("cannot write the access log", err.Error())
			b.Reset(to)
		}
		pending = 0
	}
	for {
		select {
		case line := <-l.lines:
			pending++
			if _, err := b.Write(line); err != nil {
				done(err)
			}
			continue
		default:
		}
		done(b.Flush())
		select {
		case line := <-l.lines:
			pending++
			_, _ = b.Write(line) // the line fits, or Flush returns the error
		case <-ctx.Done():
			if len(l.lines) == 0 {
				return
			}
		}
	}
}

// A lineWriter starts a new line if the last write ended within a line, as happens when a disk is full.
type lineWriter struct {
	to   io.Writer
	torn bool
}

// Write implements io.Writer.
func (w *lineWriter) Write(b []byte) (int, error) {
	if w.torn {
		if _, err := w.to.Write([]byte{'\n'}); err != nil {
			return 0, err
		}
		w.torn = false
	}
	n, err := w.to.Write(b)
	w.torn = err != nil && n > 0 && b[n-1] != '\n'
	return n, err
}

// A statusRecorder is the ResponseWriter of an answer, and records its status for the access log.
type statusRecorder struct {
	http.ResponseWriter
	began  time.Time
	status int // 0 until the header is written
}

// WriteHeader implements http.ResponseWriter.
func (n *statusRecorder) WriteHeader(status int) {
	if n.status < 200 { // a status of 1xx precedes the final one
		n.status = status
	}
	n.ResponseWriter.WriteHeader(status)
}

// Hijack implements http.Hijacker, for connections that change to another protocol.
func (n *statusRecorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	n.status = http.StatusSwitchingProtocols
	return http.NewResponseController(n.ResponseWriter).Hijack()
}

// Unwrap supports http.ResponseController.
func (n *statusRecorder) Unwrap() http.ResponseWriter { return n.ResponseWriter }

// complete adds r, which has ended, to line and returns line. It leaves out the fields that only an exchange knows.
func (n *statusRecorder) complete(line *plugin.LogLine, r *http.Request) *plugin.LogLine {
	line.Time, line.Method, line.Path = n.began.UTC(), plugin.Clip(r.Method), plugin.Clip(r.URL.Path)
	line.Status, line.Took = cmp.Or(n.status, http.StatusOK), milliseconds(time.Since(n.began))
	line.Left = r.Context().Err() != nil && n.status != http.StatusSwitchingProtocols
	return line
}

// logAccess writes the line of x, which has ended, to the access log.
func (x *exchange) logAccess(n *statusRecorder, r *http.Request) {
	line := n.complete(&x.shared.Log, r)
	line.ID, line.Route, line.In = x.shared.Reservations.ID, x.site.route.Name, x.upload.BytesRead()
	if c := x.shared.Caller(); c != nil {
		line.Identity, line.Tier, line.Org = plugin.Clip(c.ID), plugin.Clip(c.Tier), plugin.Clip(c.Org)
		line.Namesake = c.Namesake
	}
	line.Shadow, line.Out, line.Queued = x.shared.Verdict().Shadowed, x.shared.Received, milliseconds(x.shared.Verdict().Queued+x.shared.Waited)
	if x.progress != nil && x.progress.client.isCut() {
		line.Stalled, line.Left = true, true
	}
	if client := x.shared.Admission.Attributes.ClientIP; client.IsValid() {
		line.Client = &client
	}
	if !x.answerBegan.IsZero() {
		line.Answer = milliseconds(x.answerBegan.Sub(n.began))
	}
	x.gateway.access.queueLine(line)
}

// milliseconds returns d in milliseconds, rounded to three decimal places.
func milliseconds(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }
