package llm

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/noriahq/noria/internal/gateway/jsonscan"
)

// A referenceMeter is a slow, simple model of stream splitting and JSON scanning. It normalizes
// each event with encoding/json and feeds it to the real response type, which TestUsage and
// TestResults cover.
type referenceMeter struct {
	remove      Endpoint
	out         []byte
	response    response
	invalidUTF8 bool // encoding/json lengthens such text
}

// runReference meters a complete stream. known is false for invalid JSON or UTF-8.
func runReference(c Call, text []byte) (out []byte, u Usage, known bool) {
	m := referenceMeter{response: response{events: true, charsPerToken: c.CharsPerToken}}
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
	r := m.response.result(&Request{Call: c}, endState{})
	return m.out, r.Usage(), !m.invalidUTF8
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
func (m *referenceMeter) readEvent(lines [][]byte) bool {
	var data [][]byte
	for _, line := range lines {
		if value, ok := bytes.CutPrefix(line, []byte("data:")); ok {
			data = append(data, bytes.TrimRight(bytes.TrimPrefix(value, []byte(" ")), "\r\n"))
		}
		if name := bytes.TrimRight(line, "\r\n"); len(name) < len(line) && isErrorLine(name) {
			m.response.isError = true
		}
	}
	text, all := bytes.Join(data, []byte("\n")), bytes.Join(lines, nil)
	var s jsonscan.Scanner[key]
	if data != nil && string(text) != doneMarker {
		if !json.Valid(text) {
			return false
		}
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		m.response.feed(&s, m.appendPlainJSON(nil, d))
	}
	held := len(all)
	if bytes.HasSuffix(all, []byte("\r\n")) {
		held-- // the event ends before the line feed
	}
	if m.remove != Other && m.response.hasOnlyUsage() && held <= maxHeld {
		m.out = appendWithoutUsage(m.out, all, m.remove)
	} else {
		m.out = append(m.out, all...)
	}
	if data != nil || len(lines) > 0 && len(bytes.TrimSpace(lines[len(lines)-1])) == 0 {
		m.response.EndEvent(&s)
	}
	return true
}

// appendPlainJSON appends the next value of d, without white space and without needless escapes.
func (m *referenceMeter) appendPlainJSON(out []byte, d *json.Decoder) []byte {
	token, _ := d.Token() // the text is valid
	open, ok := token.(json.Delim)
	if !ok {
		if text, ok := token.(string); ok {
			m.invalidUTF8 = m.invalidUTF8 || strings.ContainsRune(text, utf8.RuneError)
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

// A chunkedBody cycles through sizes, where n means n+1 bytes.
type chunkedBody struct {
	text  []byte
	sizes []byte
	next  int
	end   error // the error after text; nil means io.EOF
}

func (p *chunkedBody) Read(to []byte) (int, error) {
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

func (p *chunkedBody) Close() error { return nil }
