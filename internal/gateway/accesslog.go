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

	"github.com/noriahq/noria/internal/gateway/plugin"
	"github.com/noriahq/noria/internal/ratelog"
)

const (
	accessLogQueueSize    = 4096        // in lines
	accessLogFlushTimeout = time.Second // at shutdown
)

// An accessLog asynchronously writes a line per completed request.
type accessLog struct {
	to      io.Writer
	lines   chan []byte
	dropped atomic.Uint64
	warn    *ratelog.Warner
}

// queueLine queues line, or drops it if the queue is full.
func (l *accessLog) queueLine(line *plugin.LogLine) {
	text, err := json.Marshal(line)
	if err != nil { // unreachable
		return
	}
	select {
	case l.lines <- append(escapeUnprintable(text), '\n'):
	default:
		l.dropped.Add(1)
		l.warn.Log("access log lines dropped", "its writer is too slow")
	}
}

// escapeUnprintable escapes characters in JSON text that could move a terminal's cursor or reverse
// its output.
func escapeUnprintable(text []byte) []byte {
	if !bytes.ContainsFunc(text, isUnprintable) {
		return text
	}
	var b bytes.Buffer
	for _, r := range string(text) {
		if !isUnprintable(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.Bytes()
}

func isUnprintable(r rune) bool { return !unicode.IsPrint(r) }

// run writes lines until ctx ends, then flushes for up to accessLogFlushTimeout. If the writer is
// still blocked, its goroutine outlives run.
func (l *accessLog) run(ctx context.Context) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		l.writeQueued(ctx)
	}()
	<-ctx.Done()
	timer := time.NewTimer(accessLogFlushTimeout)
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
		if err != nil { // drop the failed lines; later writes may succeed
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

// A lineWriter starts a new line after a partial write, as on a full disk.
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

// A statusRecorder records the response status for the access log.
type statusRecorder struct {
	http.ResponseWriter
	began  time.Time
	status int // 0 until the header is written
}

// WriteHeader implements http.ResponseWriter.
func (n *statusRecorder) WriteHeader(status int) {
	if n.status < 200 { // 1xx precedes the final status
		n.status = status
	}
	n.ResponseWriter.WriteHeader(status)
}

// Hijack implements http.Hijacker.
func (n *statusRecorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	n.status = http.StatusSwitchingProtocols
	return http.NewResponseController(n.ResponseWriter).Hijack()
}

// Unwrap supports http.ResponseController.
func (n *statusRecorder) Unwrap() http.ResponseWriter { return n.ResponseWriter }

// complete fills in the fields of line that need no exchange.
func (n *statusRecorder) complete(line *plugin.LogLine, r *http.Request) *plugin.LogLine {
	line.Time, line.Method, line.Path = n.began.UTC(), plugin.Clip(r.Method), plugin.Clip(r.URL.Path)
	line.Status, line.Took = cmp.Or(n.status, http.StatusOK), milliseconds(time.Since(n.began))
	line.ClientGone = r.Context().Err() != nil && n.status != http.StatusSwitchingProtocols
	return line
}

// logAccess queues the line of x, a completed request. Namesake marks a token or proxy identity
// whose ID an API key also has.
func (x *exchange) logAccess(n *statusRecorder, r *http.Request) {
	line := n.complete(&x.shared.Log, r)
	line.ID, line.Route, line.In = x.shared.Reservations.ID, x.backend.route.Name, x.upload.BytesRead()
	if to := x.shared.Upstream.Server(); to != nil {
		line.Upstream = to.Name
	}
	if c := x.shared.Caller(); c != nil {
		line.Identity, line.Tier, line.Org = plugin.Clip(c.ID), plugin.Clip(c.Tier), plugin.Clip(c.Org)
		line.Namesake = c.Namesake
	}
	line.Shadow, line.Out, line.Queued = x.shared.Verdict().Shadowed, x.shared.Received, milliseconds(x.shared.Verdict().Queued+
		x.shared.Waited)
	if x.progress != nil && x.progress.client.isDisconnected() {
		line.Stalled, line.ClientGone = true, true
	}
	if client := x.shared.Admission.Attributes.ClientIP; client.IsValid() {
		line.Client = &client
	}
	if !x.responseStart.IsZero() {
		line.FirstByte = milliseconds(x.responseStart.Sub(n.began))
	}
	x.gateway.access.queueLine(line)
}

func milliseconds(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }
