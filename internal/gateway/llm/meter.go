package llm

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// NewMeter wraps body, the response to q. It calls done once with the result, when body ends, fails
// or is closed.
//
// Bytes pass through as they arrive, even if compressed. The only exception is the final usage
// event of an uncompressed OpenAI stream, which is stripped unless the client requested it. Its
// other fields, such as llama.cpp's timings, are kept.
//
// The meter prefers reported usage, in any provider's format. If that is missing or zero, it counts
// the text read, up to the client's maximum. It falls back to q's estimate for a response that is
// truncated and non-streaming, precedes its work, is not text or cannot be decompressed. An error
// without output is free.
//
// The caller must read to the end or call Close, which may be concurrent with Read. done runs in
// the calling goroutine, before Read returns its error or any Close returns. It must be non-nil and
// fast, and must not use the reader.
func (q *Request) NewMeter(header http.Header, body io.ReadCloser, done func(Result)) *Meter {
	m := &Meter{body: body, done: done, request: *q, format: formatOf(q.Call, header), header: countsOfHeader(header)}
	isUnknown := q.cost == unknown
	m.response = response{
		events: m.format == formatSSE, isUnknownAPI: isUnknown && m.format != formatJSON, multiChoice: q.multiChoice,
		wantsModel: q.Model == "" && len(q.Models) == 0, isList: !q.Stream,
		charsPerToken: Options{CharsPerToken: q.CharsPerToken}.withDefaults().CharsPerToken,
		declaredHTML:  hasPrefixFold(header.Get("Content-Type"), "text/html"), tier: strings.ToLower(header.Get(tierHeader)),
	}
	if q.path != "" && (q.watchesObjects() || q.Hidden.Continues) {
		m.response.tracker = &objectTracker{segments: Segments(q.path), isPost: !q.isRead}
	}
	m.response.finder.objects, m.response.finder.labels = m.objects[:0], m.labels[:0]
	m.response.imageModel = cmp.Or(q.imageModel, defaultImageModel)
	m.scan.AllowMultiple = true
	m.events.response = &m.response
	if q.Stream && !q.IncludeUsage && q.Endpoint.hasStreamOptions() {
		m.events.stripUsage = q.Endpoint
	}
	if encoding := header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "identity") {
		m.events.stripUsage = Other
		if decoder := decoderOf(encoding); decoder != nil && m.format != formatOpaque {
			m.decompressor = newDecompressor(decoder, func(text []byte) { m.readText(text, nil) })
		} else {
			m.format = formatOpaque
		}
	}
	return m
}

// A Meter extracts usage from a response body. It is safe for concurrent use with a single reader.
type Meter struct {
	// Per-event fields come first for locality: they leave the CPU cache between events.
	body   io.ReadCloser
	format format

	// Owned by the reading goroutine.
	at  int
	out []byte // out[at:] is pending
	err error  // returned after out

	mu           sync.Mutex
	finished     bool          // m.done was called; guarded by mu
	decompressor *decompressor // guarded by mu; nil if uncompressed
	events       sseParser     // of a stream; guarded by mu
	objects      [4]openObject // initial storage for response.finder
	labels       [64]byte
	response     response              // guarded by mu
	scan         jsonscan.Scanner[key] // guarded by mu; for formatJSON and formatJSONLines
	frames       frameParser           // guarded by mu

	done    func(Result)
	request Request
	header  *counts // usage in the headers, or nil
	result  Result  // the argument of done; guarded by mu
}

// maxEmptyReads counts consecutive reads.
const maxEmptyReads = 100

// Read implements io.Reader.
func (m *Meter) Read(p []byte) (int, error) {
	if m.events.stripUsage == Other || m.format != formatSSE {
		n, err := m.body.Read(p)
		_, err = m.onRead(p[:n], err)
		return n, err
	}
	kept := 0 // bytes at the start of p that are returned in place
	for idle := 0; kept == 0 && m.at == len(m.out) && m.err == nil && len(p) > 0; idle++ {
		n, err := m.body.Read(p)
		switch {
		case n > 0:
			idle = 0
		case idle == maxEmptyReads && err == nil:
			err = io.ErrNoProgress
		}
		kept, m.err = m.onRead(p[:n], err)
	}
	n := copy(p[kept:], m.out[m.at:])
	m.at += n
	if m.at == len(m.out) && m.err != nil {
		return kept + n, m.err
	}
	return kept + n, nil
}

// Close implements io.Closer.
func (m *Meter) Close() error {
	m.mu.Lock()
	m.finish(false, nil)
	m.mu.Unlock()
	return m.body.Close()
}

// onRead processes one read. When stripping events, the caller gets text[:kept], then m.out, then the error.
func (m *Meter) onRead(text []byte, err error) (kept int, _ error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.out, m.at = m.out[:0], 0
	switch {
	case m.finished:
		m.out = append(m.out, text...)
	case m.decompressor != nil:
		m.decompressor.write(text)
	case m.format == formatSSE:
		on, off := m.events.readWhole(text)
		kept, m.out = on, m.events.read(text[on+off:], appendWithoutUsage(m.out, text[on:on+off], m.events.stripUsage))
	default:
		m.out = m.readText(text, m.out)
	}
	if m.response.ignoreRest {
		err = context.Canceled
	}
	if err != nil {
		m.out = m.finish(err == io.EOF, m.out) //nolint:errorlint // readers return it as it is
	}
	return kept, err
}

// readText parses decompressed text. When stripping events, it appends the bytes to forward to out.
// It requires mu.
func (m *Meter) readText(text, out []byte) []byte {
	switch m.format {
	case formatJSON, formatJSONLines:
		m.response.feed(&m.scan, text)
		if m.request.media.kind == transcript {
			m.response.timeline.read(text)
		}
	case formatSSE:
		return m.events.read(text, out)
	case formatAWSFrames:
		m.frames.read(text, &m.response)
	case formatOpaque:
	}
	return out
}

// finish calls m.done at most once, and appends buffered bytes to out. ended means EOF. It requires
// mu, so done returns before any other Read or Close continues.
func (m *Meter) finish(ended bool, out []byte) []byte {
	if m.finished {
		return out
	}
	m.finished = true
	if m.decompressor != nil {
		m.decompressor.close()
	}
	if m.format == formatSSE {
		out = m.events.endStream(out)
	}
	m.result = m.finalResult(&m.response, ended)
	m.done(m.result)
	return out
}

// UsageSoFar returns the usage as if the body ended here.
func (m *Meter) UsageSoFar() Usage {
	r := m.ResultSoFar()
	return r.Usage()
}

// ResultSoFar returns the result as if the body ended here.
func (m *Meter) ResultSoFar() Result {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.finished {
		return m.result
	}
	a := m.response.clone()
	if m.format == formatSSE {
		events := m.events
		events.response = a
		events.endStream(nil)
	}
	return m.finalResult(a, true)
}

// Evidence is what a Meter has seen of a response, apart from the Result.
type Evidence struct {
	Output         int64 // estimated tokens in the visible output
	HasPromptUsage bool  // the upstream has reported the input tokens
	HasEnded       bool  // the body has ended, failed or been closed
}

// Evidence returns what m has seen so far.
func (m *Meter) Evidence() Evidence {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := &m.response
	reported := sumOf(a.reportedParts(m.request.Prompt))
	return Evidence{
		Output: a.output.tokensSince(output{}, a.charsPerToken), HasPromptUsage: reported.InputTokens() > 0, HasEnded: m.finished,
	}
}

// TakeSightings returns stored objects' usage seen since the last call, for non-POST requests,
// whose streams may never end. The Result omits what was taken.
func (m *Meter) TakeSightings() []Sighting {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.request.isRead || m.response.tracker == nil {
		return nil
	}
	if m.finished {
		all := m.result.Sightings
		m.result.Sightings = nil
		return all
	}
	if m.format <= formatJSONLines && m.scan.IsAtEnd() {
		m.response.EndEvent(&m.scan)
	}
	return m.response.tracker.takeSightings()
}

// How long to wait for usage after a disconnect. It immediately follows the output, but not every
// API marks the output's end.
const (
	markedWait   = 2 * time.Second
	unmarkedWait = 500 * time.Millisecond
)

// Leave records a client disconnect, and returns how long to keep reading for usage. If a stream
// produces more output instead, that is not counted and Read returns context.Canceled.
func (m *Meter) Leave() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := &m.response
	switch {
	case m.finished, m.format == formatOpaque, m.request.isRead, m.request.isError:
		return 0
	case m.format == formatJSON && !m.isSequence():
		return markedWait
	}
	a.clientGone = true
	switch {
	case m.request.Background, a.output.weight+a.guess.weight == 0:
		return 0
	case a.isQuiet:
		return markedWait
	}
	return unmarkedWait
}

// finalResult finishes a, which is m.response or a copy. ended means EOF.
func (m *Meter) finalResult(a *response, ended bool) Result {
	if (m.format == formatJSON || m.format == formatJSONLines) && (m.scan.IsComplete() || a.finder.hasCompleteUsage()) {
		a.EndEvent(&m.scan)
	}
	if m.header != nil && m.header.get(inputKey) > 0 {
		r := report{own: *m.header}
		if len(a.latest) > 0 && a.latest[0].index == 0 {
			r.own.raise(&a.latest[0].own) // the body may have more kinds
		}
		a.addReport(&r, false)
		a.final, a.isFailureCounted = true, true
	}
	return a.result(&m.request, endState{isEarly: !ended, isOpaque: m.isOpaque(ended)})
}

// isOpaque reports whether the text may not show how much was generated.
func (m *Meter) isOpaque(ended bool) bool {
	switch {
	case m.request.Background, m.decompressor != nil && m.decompressor.err != nil:
		return true
	case m.format == formatJSON && !m.isSequence():
		return !m.scan.IsComplete() && (!ended || !m.scan.IsStopped() && m.scan.Depth() > 0)
	}
	return m.format == formatOpaque || m.frames.invalid
}

// isSequence reports whether a formatJSON response is effectively a stream.
func (m *Meter) isSequence() bool {
	return m.request.Stream || m.scan.HasMultiple() || m.scan.IsList() && len(m.response.latest) > 0
}
