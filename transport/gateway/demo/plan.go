package demo

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/noriahq/noria/transport/gateway/llm"
)

// Maximum values that a request may set.
const (
	mostTokens = 1 << 40
	mostText   = 1 << 20 // bytes; an answer with more tokens has no more text
	mostPieces = 1 << 16
	mostPace   = time.Minute
)

// A plan describes one answer.
type plan struct {
	call  llm.Call
	asked []byte // the body of the request

	in, out, cached int64
	noUsage         bool // leave out usage
	cut             bool // the answer was cut at the request's maximum

	pieces int
	pace   time.Duration

	status int // the status to fail with, or 0
	broken int // number of pieces after which the connection breaks, or -1
}

// planOf returns the plan for call. The headers h take precedence over c.
func planOf(h http.Header, call llm.Call, c Config) (plan, error) {
	p := plan{call: call, in: c.InputTokens, out: c.OutputTokens, cached: c.CachedTokens, pace: c.Pace, broken: -1}
	if p.in == 0 {
		p.in = call.Prompt
	}
	if call.Stated && p.out >= call.MaxOutput {
		p.out, p.cut = call.MaxOutput, true
	}
	f := headerReader{header: h}
	p.out = f.number("X-Demo-Output-Tokens", p.out, mostTokens)
	p.in = f.number("X-Demo-Input-Tokens", p.in, mostTokens)
	p.cached = min(f.number("X-Demo-Cached-Tokens", p.cached, mostTokens), p.in)
	p.pieces = int(f.number("X-Demo-Pieces", min(p.out, 64), mostPieces))
	p.broken = int(f.number("X-Demo-Break", -1, mostPieces))
	p.status = int(f.number("X-Demo-Status", 0, 599))
	p.pace = f.duration("X-Demo-Pace", p.pace, mostPace)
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

// text returns the text of the answer, with 4 bytes for each token. Estimates assume the same length.
func (p plan) text() string {
	const turn = "The wheel turns, its buckets fill, the water climbs and runs away. "
	n := int(min(p.out, mostText/4)) * 4
	return strings.Repeat(turn, n/len(turn)+1)[:n]
}

// parts returns the text in pieces.
func (p plan) parts() []string {
	text := p.text()
	parts := make([]string, p.pieces)
	for i := range parts {
		n := len(text) / (len(parts) - i)
		parts[i], text = text[:n], text[n:]
	}
	return parts
}

// headerReader reads headers of a request.
type headerReader struct {
	header http.Header
	err    error // the first error
}

// fail records that the header called name is invalid.
func (f *headerReader) fail(name, want string) {
	if f.err == nil {
		f.err = fmt.Errorf("%s is %q, expected %s", name, f.header.Get(name), want)
	}
}

// number returns the value of a header, which must be a number between 0 and the given maximum. If the header is missing, it
// returns the given default.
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

// duration returns the value of a header, which must be a duration between 0 and the given maximum. If the header is missing,
// it returns the given default.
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
