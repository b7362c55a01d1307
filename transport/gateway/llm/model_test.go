package llm

import (
	"bytes"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

// A model is a slow, simple reference implementation of the meter. It has the whole stream, splits it into lines, and decodes
// each event by encoding/json. It uses the product's keyOf and counts, which TestUsage checks.
type model struct {
	call   Call
	remove bool

	out []byte

	in, cached, output int64
	final              bool
	text, counted      int64
	strange            bool // a text was not UTF-8; encoding/json makes such a text longer
}

// meterOf returns the model's output and usage for a complete stream. The result known is false if an event is not valid JSON
// or UTF-8, which the model does not support.
func meterOf(c Call, text []byte) (out []byte, u Usage, known bool) {
	m := model{call: c}
	m.remove = c.Stream && !c.IncludeUsage && (c.Endpoint == ChatCompletions || c.Endpoint == Completions)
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
	return m.out, m.toUsage(), !m.strange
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
	}
	text, all := bytes.Join(data, []byte("\n")), bytes.Join(lines, nil)
	if data == nil || string(text) == stopMark {
		m.out = append(m.out, all...)
		return true
	}
	if !json.Valid(text) {
		return false
	}
	e := eventContent{begin: m.text}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	m.walk(d, &e, nil, 0)
	m.commit(&e)
	held := len(all)
	if bytes.HasSuffix(all, []byte("\r\n")) {
		held-- // the event ends before the line feed
	}
	if !m.remove || !e.usage || !e.choices || e.filled || held > mostHeld {
		m.out = append(m.out, all...)
	}
	return true
}

// eventContent is the content of one event.
type eventContent struct {
	begin                         int64
	plain, spare, steps           counts
	usage, whole, choices, filled bool
}

// commit adds the usage of e to the totals.
func (m *model) commit(e *eventContent) {
	if !e.usage {
		return
	}
	r := reported{plain: e.plain, spare: e.spare, steps: e.steps}
	u, total := r.toUsage()
	in, out := max(m.in, u.Input), max(m.output, u.Output)
	if total > in+out {
		switch {
		case in > 0:
			out = total - in
		case out > 0 || m.text == 0:
			in = total - out
		default:
			in = min(m.call.Prompt, total)
			out = total - in
		}
	}
	if out > m.output || out > 0 && (u.Output > 0 || total > 0) && m.text == e.begin {
		m.counted = m.text
	}
	m.in, m.output, m.cached, m.final = in, out, max(m.cached, u.Cached), m.final || e.whole
}

// walk reads the next value of d. path has the keys around it, without arrays.
func (m *model) walk(d *json.Decoder, e *eventContent, path []key, depth int) {
	token, err := d.Token()
	if err != nil {
		return
	}
	if len(path) > 0 && path[0] == choicesKey && depth <= 2 {
		if depth == 1 && token == json.Delim('[') {
			e.choices = true
		} else {
			e.filled = true
		}
	}
	switch v := token.(type) {
	case json.Delim:
		for d.More() {
			under := path
			if v == '{' {
				name, err := d.Token()
				if err != nil {
					return
				}
				text, _ := name.(string)
				k := noKey
				if len(text) <= nameLen && len(path)+1 < keyDepth {
					k = keyOf([]byte(text))
				}
				under = append(slices.Clone(path), k)
			}
			m.walk(d, e, under, depth+1)
			if v == '[' && depth == 0 && d.More() {
				m.commit(e) // each element of a top-level list is an event
				*e = eventContent{begin: m.text}
			}
		}
		_, _ = d.Token()
	case json.Number:
		m.onNumber(e, path, v.String())
	case string:
		m.onString(path, v)
	}
}

// onNumber reads a number.
func (m *model) onNumber(e *eventContent, path []key, text string) {
	if len(path) == 0 || strings.ContainsAny(text, "eE") && !strings.Contains(text, ".") {
		return
	}
	whole, _, _ := strings.Cut(text, ".")
	var n int64
	for _, digit := range strings.TrimPrefix(whole, "-") {
		n = min(n*10+int64(digit-'0'), mostCounted)
	}
	if strings.HasPrefix(text, "-") {
		n = 0
	}
	leaf := path[len(path)-1]
	under := path[:len(path)-1]
	for len(under) > 0 && slices.Contains([]key{choicesKey, deltaKey, messageKey, responseKey, envelopeKey}, under[0]) {
		under = under[1:]
	}
	top := leaf == topInKey || leaf == topOutKey
	switch is := func(keys ...key) bool { return slices.Equal(under, keys) }; {
	case leaf < firstCount:
		return
	case top && is(), !top && is(usageKey), !top && is(usageKey, billedKey), is(usageKey, detailsKey) && (leaf == cachedKey || leaf == reasoningKey):
		e.plain.set(leaf, n)
	case !top && is(usageKey, tokensKey):
		e.spare.set(leaf, n)
	case !top && is(usageKey, stepsKey), is(statsKey):
		e.steps.add(leaf, n)
	default:
		return
	}
	e.usage = true
	e.whole = e.whole || path[0] != messageKey
}

// onString reads a string.
func (m *model) onString(path []key, text string) {
	m.strange = m.strange || strings.ContainsRune(text, utf8.RuneError)
	if len(path) == 0 {
		return
	}
	isOutput := false
	switch leaf := path[len(path)-1]; {
	case len(path) == 1:
		isOutput = slices.Contains([]key{deltaKey, contentKey, responseKey, writtenKey}, leaf)
	case slices.Contains([]key{choicesKey, deltaKey, messageKey, outputKey, candidateKey, contentKey}, path[0]):
		isOutput = slices.Contains([]key{contentKey, textKey, writtenKey, repeatedKey}, leaf) || slices.Contains(path[1:], argumentsKey)
	}
	if isOutput {
		m.text += int64(utf8.RuneCountInString(text))
	}
}

// toUsage returns the usage of the call.
func (m *model) toUsage() Usage {
	per, rest := max(m.call.CharsPerToken, 1), m.text-m.counted
	u := Usage{Input: m.call.Prompt, Output: m.output + (rest+per-1)/per, Exact: m.in > 0 && m.final && rest == 0}
	if m.in > 0 {
		u.Input, u.Cached = m.in, min(m.cached, m.in)
	}
	if !u.Exact && m.call.Stated {
		u.Output = min(u.Output, max(m.call.MaxOutput, m.output))
	}
	return u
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
