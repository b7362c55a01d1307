package gateway

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/noriahq/noria/bucket/money"
	"github.com/noriahq/noria/bucket/usage"
	"github.com/noriahq/noria/transport/gateway/internal/ratelog"
	"github.com/noriahq/noria/transport/gateway/llm"
)

const (
	accessMost  = 4096        // lines that may wait to be written; further ones are dropped
	accessText  = 256         // maximum length of a text from a client, in bytes; the rest is left out
	accessFlush = time.Second // time for writing the last lines when the gateway stops
)

// accessLine is the line of a request in the access log. Fields whose value is unknown are omitted.
type accessLine struct {
	Time       time.Time        `json:"time"` // when the request arrived
	ID         string           `json:"id,omitempty"`
	Route      string           `json:"route,omitempty"`
	Method     string           `json:"method"`
	Path       string           `json:"path"` // without the query, which may contain credentials
	Status     int              `json:"status"`
	Left       bool             `json:"client_left,omitempty"`    // the client disconnected before the answer ended
	Stalled    bool             `json:"client_stalled,omitempty"` // the client read nothing of the answer, and was cut off
	Client     *netip.Addr      `json:"client_ip,omitempty"`      // cut to its network, as for limits
	Identity   string           `json:"identity,omitempty"`
	Namesake   bool             `json:"namesake,omitempty"` // see policy.Caller
	Tier       string           `json:"tier,omitempty"`
	Org        string           `json:"org,omitempty"`
	Model      string           `json:"model,omitempty"`
	Tool       string           `json:"tool,omitempty"` // for a batch, the first tool that it calls
	Tokens     *accessSums      `json:"tokens,omitempty"`
	Usage      map[string]int64 `json:"usage,omitempty"`    // by kind
	Replaces   map[string]int64 `json:"replaces,omitempty"` // the estimate of an earlier call that Usage replaces
	Service    string           `json:"service_tier,omitempty"`
	Cost       string           `json:"cost_usd,omitempty"` // what the request adds to its budgets
	Reserved   string           `json:"reserved_usd,omitempty"`
	Maximum    int64            `json:"added_max_tokens,omitempty"` // the maximum that the gateway wrote into the request
	Reason     string           `json:"reason,omitempty"`           // why the gateway answered the request itself
	DeniedBy   string           `json:"denied_by,omitempty"`        // name of the limit that refused the request
	Needed     *int64           `json:"needed,omitempty"`           // cost of the request under that limit
	Remains    *int64           `json:"left,omitempty"`             // tokens that it had left
	NeededUSD  string           `json:"needed_usd,omitempty"`       // in place of Needed, for a limit of money
	RemainsUSD string           `json:"left_usd,omitempty"`
	Shadow     []string         `json:"shadow,omitempty"` // shadow limits that would have refused the request
	In         int64            `json:"bytes_in,omitempty"`
	Out        int64            `json:"bytes_out,omitempty"` // bytes that the upstream sent
	Queued     float64          `json:"queued_ms,omitempty"` // time that the request waited in the queue
	Answer     float64          `json:"answer_ms,omitempty"` // time until the upstream's answer began
	Took       float64          `json:"took_ms"`
}

// accessSums are the tokens that a call to a language model used.
type accessSums struct {
	Input     int64 `json:"input"` // including cached tokens
	Cached    int64 `json:"cached"`
	Output    int64 `json:"output"`
	Estimated bool  `json:"estimated,omitempty"` // the upstream did not report them
}

// An accessLog writes a line for each completed request. Requests do not wait for it.
type accessLog struct {
	to      io.Writer
	lines   chan []byte
	dropped atomic.Uint64
	warn    *ratelog.Warner
}

// queueLine queues line, or drops it if the queue is full.
func (l *accessLog) queueLine(line *accessLine) {
	text, err := json.Marshal(line)
	if err != nil { // cannot happen: all fields can be encoded
		return
	}
	select {
	case l.lines <- append(escapeHidden(text), '\n'):
	default:
		l.dropped.Add(1)
		l.warn.Log("lines of the access log are dropped", "its writer is too slow")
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
		l.warn.Log("the end of the access log is not written", "its writer is too slow")
	}
}

// writeQueued writes the queued lines until ctx has ended and the queue is empty.
func (l *accessLog) writeQueued(ctx context.Context) {
	to := &lineWriter{to: l.to}
	b, pending := bufio.NewWriterSize(to, 64<<10), uint64(0)
	done := func(err error) {
		if err != nil { // drops the failed lines; later ones may succeed, for example when the disk has room again
			l.dropped.Add(pending)
			l.warn.Log("the access log cannot be written", err.Error())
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

// newLine returns the access log's line for r, which has ended. It lacks the fields that only an exchange knows.
func (n *statusRecorder) newLine(r *http.Request) *accessLine {
	line := &accessLine{
		Time: n.began.UTC(), Method: clipText(r.Method), Path: clipText(r.URL.Path), Status: n.status, Took: milliseconds(time.Since(n.began)),
		Left: r.Context().Err() != nil && n.status != http.StatusSwitchingProtocols,
	}
	if line.Status == 0 {
		line.Status = http.StatusOK
	}
	return line
}

// logAccess writes the line of x, which has ended, to the access log.
func (x *exchange) logAccess(n *statusRecorder, r *http.Request) {
	line := n.newLine(r)
	line.ID, line.Route, line.Model, line.DeniedBy = x.id, x.site.route.Name, clipText(x.model()), x.deniedBy
	if c := x.caller(); c != nil {
		line.Identity, line.Tier, line.Org = clipText(c.ID), clipText(c.Tier), clipText(c.Org)
		line.Namesake = c.Namesake
	}
	line.Tool, line.Reason, line.Needed, line.Remains = clipText(x.carried.Tool()), x.reason, x.needed, x.left
	line.Shadow, line.Out, line.Queued = x.verdict().Shadowed, x.outcome.bytes, milliseconds(x.verdict().Queued+x.waited)
	if x.progress != nil && x.progress.client.isCut() {
		line.Stalled, line.Left = true, true
	}
	if client := x.request.Attributes.ClientIP; client.IsValid() {
		line.Client = &client
	}
	if x.body != nil {
		line.In = x.body.read.Load()
	}
	if !x.answerBegan.IsZero() {
		line.Answer = milliseconds(x.answerBegan.Sub(n.began))
	}
	result := &x.outcome.result
	c := result.Counts()
	if c.Add(&x.booking.charged); c != (usage.Counts{}) || x.outcome.metered && x.call.Endpoint != llm.Other {
		line.Tokens = &accessSums{Input: c.InputTokens(), Cached: c[usage.Cached], Output: c.OutputTokens(), Estimated: len(result.Parts) > 0 && !result.Exact}
		line.Service = clipText(result.ServiceTier)
	}
	line.Usage, line.Replaces = byName(&c), byName(&x.booking.replaced)
	line.Maximum = x.bound.maximum
	x.logMoney(line)
	x.gateway.access.queueLine(line)
}

// logMoney sets the fields of line that are dollars.
func (x *exchange) logMoney(line *accessLine) {
	if amount, isKnown := x.spending(); isKnown {
		line.Cost = money.Format(amount)
	}
	if amount := x.reservedMoney(); amount > 0 {
		line.Reserved = money.Format(amount)
	}
	if x.isMoneyDenial {
		if line.NeededUSD, line.Needed, line.Remains = money.Format(*x.needed), nil, nil; x.left != nil {
			line.RemainsUSD = money.Format(*x.left)
		}
	}
}

// byName returns the counts in c that are not 0, by the names of their kinds.
func byName(c *usage.Counts) (named map[string]int64) {
	for k := range usage.Kinds {
		if c[k] > 0 {
			if named == nil {
				named = map[string]int64{}
			}
			named[k.String()] = c[k]
		}
	}
	return named
}

// clipText truncates s and adds an ellipsis if s is too long for a log.
func clipText(s string) string {
	if len(s) <= accessText {
		return s
	}
	end := accessText
	for end > accessText-utf8.UTFMax && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

// milliseconds returns d in milliseconds, rounded to three decimal places.
func milliseconds(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }
