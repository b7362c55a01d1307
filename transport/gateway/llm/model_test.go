package llm

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/transport/gateway/internal/jsonscan"
)

// A model is a slow, simple reference for the way in which the meter splits a stream and reads JSON. It has the whole stream, splits it
// into lines, and rewrites each event by encoding/json into its plainest form. The product's answer gets these events one by one.
// TestUsage and TestResults check what an answer makes of them.
type model struct {
	remove  Endpoint
	out     []byte
	answer  answer
	strange bool // a text was not UTF-8; encoding/json makes such a text longer
}

// meterOf returns the model's output and usage for a complete stream. The result known is false if an event is not valid JSON
// or UTF-8, which the model does not support.
func meterOf(c Call, text []byte) (out []byte, u Usage, known bool) {
	m := model{answer: answer{events: true, charsPerToken: c.CharsPerToken}}
	if c.Stream && !c.IncludeUsage && (c.Endpoint == ChatCompletions || c.Endpoint == Completions) {
		m.remove = c.Endpoint
	}
	if rest, ok := bytes.CutPrefix(text, []byte(byteOrderMark)); ok {
		m.out = append(m.out, byteOrderMark...)
		text = rest
	}
	var event [][]byte
	for _, line := range linesOf(text) {
		content := bytes.TrimRight(line, "\r\n")
		if len(event) == 0 && len(content) > 0 && content[0] == ':' && len(content) < len(line) {
			m.out = append(m.out, line...) // a comment before its event
			continue
		}
		event = append(event, line)
		if len(content) == 0 {
			if !m.readEvent(event) {
				return nil, Usage{}, false
			}
			event = nil
		}
	}
	if !m.readEvent(event) {
		return nil, Usage{}, false
	}
	r := m.answer.result(&Request{Call: c}, ending{})
	return m.out, r.Usage(), !m.strange
}

// linesOf splits text after each line break: \n, \r, or \r\n.
func linesOf(text []byte) (lines [][]byte) {
	for len(text) > 0 {
		i := bytes.IndexAny(text, "\r\n")
		n := i + 1
		switch {
		case i < 0:
			n = len(text)
		case text[i] == '\r' && n < len(text) && text[n] == '\n':
			n++
		}
		lines, text = append(lines, text[:n]), text[n:]
	}
	return lines
}

// readEvent reads one event. It returns false if its data is not valid JSON.
func (m *model) readEvent(lines [][]byte) bool {
	var data [][]byte
	for _, line := range lines {
		if value, ok := bytes.CutPrefix(line, []byte("data:")); ok {
			data = append(data, bytes.TrimRight(bytes.TrimPrefix(value, []byte(" ")), "\r\n"))
		}
		if name := bytes.TrimRight(line, "\r\n"); len(name) < len(line) && isErrorLine(name) {
			m.answer.isError = true
		}
	}
	text, all := bytes.Join(data, []byte("\n")), bytes.Join(lines, nil)
	var s jsonscan.Scanner[key]
	if data != nil && string(text) != stopMark {
		if !json.Valid(text) {
			return false
		}
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		m.answer.feed(&s, m.appendPlainJSON(nil, d))
	}
	held := len(all)
	if bytes.HasSuffix(all, []byte("\r\n")) {
		held-- // the event ends before the line feed
	}
	if m.remove != Other && m.answer.hasOnlyUsage() && held <= mostHeld {
		m.out = appendRest(m.out, all, m.remove)
	} else {
		m.out = append(m.out, all...)
	}
	if data != nil || len(lines) > 0 && len(bytes.TrimSpace(lines[len(lines)-1])) == 0 {
		m.answer.EndEvent(&s)
	}
	return true
}

// appendPlainJSON appends the next value of d, without white space and without needless escapes.
func (m *model) appendPlainJSON(out []byte, d *json.Decoder) []byte {
	token, _ := d.Token() // the text is valid
	open, ok := token.(json.Delim)
	if !ok {
		if text, ok := token.(string); ok {
			m.strange = m.strange || strings.ContainsRune(text, utf8.RuneError)
		}
		text, _ := json.Marshal(token) // every token can be encoded
		return append(out, text...)
	}
	out = append(out, byte(open))
	for first := true; d.More(); first = false {
		if !first {
			out = append(out, ',')
		}
		if open == '{' {
			out = append(m.appendPlainJSON(out, d), ':')
		}
		out = m.appendPlainJSON(out, d)
	}
	_, _ = d.Token()
	return append(out, byte(open)+2) // ] and } follow [ and { at that distance
}

// pieces is a body that returns its text in pieces of the given sizes, in turn. A size of n stands for n+1 bytes.
type pieces struct {
	text  []byte
	sizes []byte
	next  int
	end   error // the error after text; nil means io.EOF
}

// Read implements io.Reader.
func (p *pieces) Read(to []byte) (int, error) {
	n := len(p.text)
	if len(p.sizes) > 0 {
		n = min(n, int(p.sizes[p.next%len(p.sizes)])+1)
		p.next++
	}
	n = copy(to, p.text[:n])
	p.text = p.text[n:]
	if len(p.text) > 0 {
		return n, nil
	}
	if p.end != nil {
		return n, p.end
	}
	return n, io.EOF
}

// Close implements io.Closer.
func (p *pieces) Close() error { return nil }
