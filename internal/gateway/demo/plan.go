package demo

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/internal/gateway/llm"
)

// Maximum values that a request may set.
const (
	maxTokens = 1 << 40
	maxText   = 1 << 20 // bytes; further tokens add no text
	maxPieces = 1 << 16
	maxPace   = time.Minute
)

// A plan describes one response.
type plan struct {
	call        llm.Call
	requestBody []byte

	in, out, cached int64
	noUsage         bool
	truncated       bool // at the request's maximum

	pieces int
	pace   time.Duration

	status     int // the status to fail with, or 0
	breakAfter int // chunks before the connection breaks, or -1
}

// planOf prefers the headers to c.
func planOf(h http.Header, call llm.Call, c Config) (plan, error) {
	p := plan{call: call, in: c.InputTokens, out: c.OutputTokens, cached: c.CachedTokens, pace: c.Pace, breakAfter: -1}
	if p.in == 0 {
		p.in = call.Prompt
	}
	if call.Stated && p.out >= call.MaxOutput {
		p.out, p.truncated = call.MaxOutput, true
	}
	f := headerReader{header: h}
	p.out = f.number("X-Demo-Output-Tokens", p.out, maxTokens)
	p.in = f.number("X-Demo-Input-Tokens", p.in, maxTokens)
	p.cached = min(f.number("X-Demo-Cached-Tokens", p.cached, maxTokens), p.in)
	p.pieces = int(f.number("X-Demo-Pieces", min(p.out, 64), maxPieces))
	p.breakAfter = int(f.number("X-Demo-Break", -1, maxPieces))
	p.status = int(f.number("X-Demo-Status", 0, 599))
	p.pace = f.duration("X-Demo-Pace", p.pace, maxPace)
	switch h.Get("X-Demo-Usage") {
	case "":
	case "none":
		p.noUsage = true
	default:
		f.fail("X-Demo-Usage", "none")
	}
	if p.status != 0 && p.status < 400 {
		f.fail("X-Demo-Status", "a status from 400 to 599")
	}
	return p, f.err
}

// text has 4 bytes per token, as estimates assume.
func (p plan) text() string {
	const sentence = "The wheel turns, its buckets fill, the water climbs and runs away. "
	n := int(min(p.out, maxText/4)) * 4
	return strings.Repeat(sentence, n/len(sentence)+1)[:n]
}

func (p plan) parts() []string {
	text := p.text()
	parts := make([]string, p.pieces)
	for i := range parts {
		n := len(text) / (len(parts) - i)
		parts[i], text = text[:n], text[n:]
	}
	return parts
}

type headerReader struct {
	header http.Header
	err    error // the first error
}

func (f *headerReader) fail(name, want string) {
	if f.err == nil {
		f.err = fmt.Errorf("%s is %q, expected %s", name, f.header.Get(name), want)
	}
}

func (f *headerReader) number(name string, otherwise, most int64) int64 {
	text := f.header.Get(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || n < 0 || n > most {
		f.fail(name, fmt.Sprintf("an integer from 0 to %d", most))
		return otherwise
	}
	return n
}

func (f *headerReader) duration(name string, otherwise, most time.Duration) time.Duration {
	text := f.header.Get(name)
	if text == "" {
		return otherwise
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 || d > most {
		f.fail(name, fmt.Sprintf("a duration such as 50ms, at most %v", most))
		return otherwise
	}
	return d
}
