package llm

import (
	"bytes"
	"encoding/json"
)

// An Edit changes a request body before forwarding. The zero value changes nothing.
type Edit struct {
	Skip     int // leading bytes to drop: a byte order mark
	At, Over int // Text replaces [At, At+Over), counted after Skip
	Text     string
}

// Apply returns the edited body without modifying the original, which it aliases if Text is empty.
func (e Edit) Apply(body []byte) []byte {
	body = body[e.Skip:]
	if e.Text == "" {
		return body
	}
	edited := make([]byte, 0, len(body)-e.Over+len(e.Text))
	edited = append(edited, body[:e.At]...)
	edited = append(edited, e.Text...)
	return append(edited, body[e.At+e.Over:]...)
}

// readStreamOptions records the edit that enables usage reports.
func (r *requestParser) readStreamOptions() {
	const param = "stream_options"
	first := r.peekByte()
	begin := r.at
	switch first {
	case '{':
		r.readIncludeUsage()
	case 'n':
		r.readRaw()
		r.usageEdit = Edit{At: begin, Over: r.at - begin, Text: `{"include_usage":true}`}
	default:
		r.readRaw()
		r.setError(param, "field %s must be an object", param)
	}
}

func (r *requestParser) readIncludeUsage() {
	const param = "stream_options.include_usage"
	begin, seen, empty := r.at, false, true
	r.readObject(func(key string) {
		empty = false
		if key != "include_usage" {
			r.readRaw()
			return
		}
		if seen {
			r.setError(param, "field %s appears twice in the body", param)
		}
		seen = true
		r.peekByte()
		at := r.at
		value := r.readRaw()
		switch {
		case bytes.Equal(value, []byte("true")):
			r.call.IncludeUsage = true
		case bytes.Equal(value, []byte("false")), bytes.Equal(value, []byte("null")):
			r.usageEdit = Edit{At: at, Over: len(value), Text: "true"}
		default:
			r.setError(param, "field %s must be true or false", param)
		}
	})
	switch {
	case seen:
	case empty:
		r.usageEdit = Edit{At: begin + 1, Text: `"include_usage":true`}
	default:
		r.usageEdit = Edit{At: begin + 1, Text: `"include_usage":true,`}
	}
}

func (r *requestParser) bodyEdit() Edit {
	switch {
	case !r.call.Stream || r.call.IncludeUsage || !r.call.Endpoint.hasStreamOptions():
		return Edit{}
	case !r.endpoint.needsUsageOption || r.options.KeepStreamOptions:
		r.call.IncludeUsage = true // the gateway did not request usage, so it must not strip it
		return Edit{}
	case r.usageEdit.Text != "":
		return r.usageEdit
	}
	// The comma is valid because at least one field follows: stream.
	return Edit{At: bytes.IndexByte(r.text, '{') + 1, Text: `"stream_options":{"include_usage":true},`}
}

// appendWithoutUsage forwards a usage-only event just if it has other fields that upstreams always
// send. It adds an empty choice, which clients that did not request usage expect in every event.
func appendWithoutUsage(out, event []byte, e Endpoint) []byte {
	var data []byte
	for _, line := range bytes.FieldsFunc(event, func(r rune) bool { return r == '\r' || r == '\n' }) {
		if value, ok := bytes.CutPrefix(line, []byte(dataField+":")); ok {
			data = append(data, value...)
		}
	}
	if !startsObject(data) || !json.Valid(data) {
		return out
	}
	rest, hasMore := []byte(dataField+`: {"choices":[{"index":0,"delta":{},"finish_reason":null}]`), false
	if e == Completions {
		rest = []byte(dataField + `: {"choices":[{"index":0,"text":"","finish_reason":null}]`)
	}
	c := cursor{text: data}
	c.readObject(func(name string) {
		value := c.readRaw()
		switch name {
		case "choices", "usage":
			return
		case "id", "object", "created", "model", "system_fingerprint", "service_tier", "obfuscation":
		default:
			hasMore = hasMore || string(value) != "null"
		}
		rest = append(append(append(append(rest, ','), quoteJSON(name)...), ':'), value...)
	})
	if !hasMore {
		return out
	}
	return append(append(out, rest...), "}\n\n"...)
}
